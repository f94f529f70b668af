package featuregrid.client;

import static featuregrid.client.ScriptedNode.PUSH;
import static featuregrid.client.ScriptedNode.READ;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import featuregrid.client.FeatureGridException.Aborted;
import featuregrid.client.FeatureGridException.InvalidRequest;
import featuregrid.client.FeatureGridException.LimitExceeded;
import featuregrid.client.FeatureGridException.MissingValue;
import featuregrid.client.FeatureGridException.NotFound;
import featuregrid.client.FeatureGridException.Unavailable;
import java.math.BigInteger;
import java.util.Collections;
import java.util.List;
import java.util.Optional;
import org.junit.jupiter.api.Test;

/** Tests the fake, and with it the results, whose classes it shares with the client. */
class FakeFeatureStoreTest {
    final FakeFeatureStore store = new FakeFeatureStore()
            .define("v:sum", FeatureType.decimal(2), "k")
            .define("v:taste", FeatureType.vector(2), "k")
            .define("v:new", FeatureType.BOOL, "k")
            .define("all:sum", FeatureType.INT)
            .define("all:name", FeatureType.TEXT)
            .defineService("s", "v", "all")
            .set("v:sum", "a", 12.5, ValueStatus.DEFAULTED, ValueFlag.ROUNDED)
            .set("v:taste", "a", new float[] {2, 3})
            .set("v:new", "a", true)
            .set("all:sum", List.of(), BigInteger.TEN.pow(20));
    final Batch service = store.read(ReadRequest.service("s").key("k", "a").build());

    @Test
    void valueHasItsStatusAndFlags() {
        assertEquals("12.50 DEFAULTED [ROUNDED]", service.row(0).get("v:sum").toString());
    }

    @Test
    void mistakesDifferFromNull() {
        Row row = service.row(0);
        assertEquals(Optional.empty(), row.get("name").asText());
        assertThrows(InvalidRequest.class, row.get("name")::asDouble);
        assertThrows(InvalidRequest.class, row.get("v:sum")::asLong);
        assertThrows(LimitExceeded.class, row.get("all:sum")::asLong);
        assertThrows(InvalidRequest.class, () -> row.get("sum"));
        assertThrows(NotFound.class, () -> row.get("other"));
    }

    @Test
    void requireAcceptsOnlyPresentAndDefaulted() {
        store.read(READ).require();
        assertThrows(MissingValue.class, service::require);
    }

    @Test
    void requireExactAlsoRefusesFlags() {
        assertTrue(assertThrows(MissingValue.class, store.read(READ)::requireExact)
                .getMessage()
                .contains("ROUNDED"));
        assertThrows(MissingValue.class, store.read(ReadRequest.features("all").build())::requireExact);
        store.read(ReadRequest.features("v:new").key("k", "a").build()).requireExact();
    }

    @Test
    void flagMatrixHasTheShapeOfTheMatrix() {
        store.set("v:taste", "a", new float[] {2, 3}, ValueStatus.PRESENT, ValueFlag.PARTIAL_COVERAGE);
        Batch batch = store.read(
                ReadRequest.features("v").keys("k", List.of("b", "a")).build());
        assertArrayEquals(new byte[] {0, 0, 0, 0, 1, 4, 4, 0}, batch.flagMatrix());
    }

    @Test
    void matrixIsRowMajorWithNanForNull() {
        Matrix matrix = store.read(
                        ReadRequest.features("v").keys("k", List.of("b", "a")).build())
                .matrix();
        float none = Float.NaN;
        assertEquals(List.of("v:sum", "v:taste[0]", "v:taste[1]", "v:new"), matrix.columnNames());
        assertArrayEquals(new double[] {none, none, none, none, 12.5, 2, 3, 1}, matrix.toDoubles());
        assertArrayEquals(new float[] {none, none, none, none, 12.5f, 2, 3, 1, 0}, matrix.copyTo(new float[9]));
        assertThrows(InvalidRequest.class, () -> matrix.copyTo(new float[7]));
        assertTrue(
                assertThrows(InvalidRequest.class, service::matrix).getMessage().contains("all:name"));
    }

    @Test
    void fakeRefusesWhatNodeWould() {
        var large = ReadRequest.features("v").keys("k", Collections.nCopies(4097, "a"));
        assertThrows(InvalidRequest.class, () -> store.read(large.build()));
        var push = PushRequest.event("s", "{}").views("v:sum");
        assertThrows(NotFound.class, () -> store.push(push.build()));
        assertThrows(
                NotFound.class, () -> store.read(ReadRequest.features("v:other").build()));
        assertThrows(
                NotFound.class, () -> store.read(ReadRequest.service("other").build()));
        assertThrows(
                InvalidRequest.class, () -> store.read(ReadRequest.features("v").build()));
        assertThrows(InvalidRequest.class, () -> store.set("v:sum", "a", 0.125));
    }

    @Test
    void pushesAreRecordedUnlessNotAppended() {
        store.failNext(new Unavailable("down")).failNext(new Aborted("late").initOutcome(PushOutcome.APPENDED));
        assertEquals(
                Optional.of(PushOutcome.NOT_APPENDED),
                assertThrows(Unavailable.class, () -> store.push(PUSH)).outcome());
        assertTrue(store.pushAsync(PUSH).isCompletedExceptionally());
        PushResult result = store.push(PUSH);
        assertEquals(List.of(PUSH, PUSH), store.pushes());
        assertSame(result, store.answerNextPush(result).push(PUSH));
    }
}
