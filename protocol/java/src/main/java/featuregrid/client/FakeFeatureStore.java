package featuregrid.client;

import featuregrid.client.FeatureGridException.InvalidRequest;
import featuregrid.client.FeatureGridException.NotFound;
import featuregrid.v1.Featuregrid.GetFeaturesResponse;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;

/**
 * A store for unit tests. It returns the values that were set, and records pushes. It computes nothing. It has no
 * definitions, so a push returns all requested views, as a node does with {@link PushRequest.Builder#allFeatures}.
 */
public final class FakeFeatureStore implements FeatureStore {
    private static final int ROWS_MAX = 4096;

    private final Map<String, FakeFeature> features = new LinkedHashMap<>();
    private final Map<String, List<String>> services = new HashMap<>();
    private final List<PushRequest> pushes = new ArrayList<>();
    private final Queue<FeatureGridException> errors = new ArrayDeque<>();
    private final Queue<PushResult> pushResults = new ArrayDeque<>();

    /** Defines {@code VIEW:FEATURE}. It is NOT_FOUND for each key until a value is set. */
    public synchronized FakeFeatureStore define(String feature, FeatureType type, String... joinKeys) {
        String[] parts = feature.split(":");
        if (parts.length != 2) {
            throw new InvalidRequest("`" + feature + "` is not a full name; write VIEW:FEATURE");
        }
        features.put(feature, new FakeFeature(new Feature(parts[0], parts[1], type), List.of(joinKeys)));
        return this;
    }

    /** Defines a service of views and features. */
    public synchronized FakeFeatureStore defineService(String name, String... features) {
        services.put(name, List.of(features));
        return this;
    }

    /** Sets a value that is PRESENT, or NULL_VALUE for null. */
    public FakeFeatureStore set(String feature, Object key, Object value) {
        return set(feature, key, value, value == null ? ValueStatus.NULL_VALUE : ValueStatus.PRESENT);
    }

    /**
     * Sets a value with its status and flags.
     *
     * @param key the join key, or a list with a value for each of them
     * @param value null, or by the type a Number, Boolean, String, Instant, float[], List or {@link Counts}
     */
    public synchronized FakeFeatureStore set(
            String feature, Object key, Object value, ValueStatus status, ValueFlag... flags) {
        List<?> parts = key instanceof List<?> list ? list : List.of(key);
        named(feature).forEach(it -> it.set(parts, value, status, flags));
        return this;
    }

    /** Makes one further call fail. For a push, the outcome is NOT_APPENDED unless the error has one. */
    public synchronized FakeFeatureStore failNext(FeatureGridException error) {
        errors.add(error);
        return this;
    }

    /** Sets the result of one further push. Without it, the features before and after an event are NOT_FOUND. */
    public synchronized FakeFeatureStore answerNextPush(PushResult result) {
        pushResults.add(result);
        return this;
    }

    /** The pushes so far, without those whose outcome was NOT_APPENDED. */
    public synchronized List<PushRequest> pushes() {
        return List.copyOf(pushes);
    }

    @Override
    public synchronized Batch read(ReadRequest request) {
        throwInjected();
        if (request.rows() > ROWS_MAX) {
            throw new InvalidRequest("the read has more than " + ROWS_MAX + " rows; split it");
        }
        return batch(request.selection(), request.rows(), it -> it.read(request));
    }

    @Override
    public synchronized PushResult push(PushRequest request) {
        try {
            throwInjected();
            var message = request.message();
            if (message.getViewsList().stream().anyMatch(view -> view.contains(":"))) {
                throw new NotFound("a push returns whole views; write VIEW instead of VIEW:FEATURE");
            }
            Selection selection = new Selection(message.getService(), message.getViewsList());
            Row row = batch(selection, 1, FakeFeature::notFound).row(0);
            long offset = pushes.size();
            pushes.add(request);
            Token token = new Token(Map.of(0, offset + 1));
            return pushResults.isEmpty()
                    ? new PushResult(row, row, token, 0, offset, false, false, Optional.empty(), List.of())
                    : pushResults.remove();
        } catch (FeatureGridException error) {
            PushOutcome outcome = error.outcome().orElse(PushOutcome.NOT_APPENDED);
            if (outcome != PushOutcome.NOT_APPENDED) {
                pushes.add(request);
            }
            throw error.initOutcome(outcome);
        }
    }

    @Override
    public CompletableFuture<Batch> readAsync(ReadRequest request) {
        return CompletableFuture.completedFuture(request).thenApply(this::read);
    }

    @Override
    public CompletableFuture<PushResult> pushAsync(PushRequest request) {
        return CompletableFuture.completedFuture(request).thenApply(this::push);
    }

    private void throwInjected() {
        if (!errors.isEmpty()) {
            throw errors.remove();
        }
    }

    private Batch batch(Selection selection, int rows, Function<FakeFeature, Column> read) {
        List<String> names = selection.service().isEmpty() ? selection.names() : services.get(selection.service());
        if (names == null) {
            throw new NotFound("the fake has no service `" + selection.service() + "`; call defineService()");
        }
        List<Column> columns = names.stream()
                .flatMap(name -> named(name).stream())
                .distinct()
                .map(read)
                .toList();
        Layout layout = new Layout(0, columns.stream().map(Column::feature).toList());
        return new Batch(rows, layout, columns, GetFeaturesResponse.getDefaultInstance(), List.of());
    }

    private List<FakeFeature> named(String name) {
        List<FakeFeature> found = features.values().stream()
                .filter(it -> name.equals(it.feature.view()) || name.equals(it.feature.fullName()))
                .toList();
        if (found.isEmpty()) {
            throw new NotFound("the fake has no view or feature `" + name + "`; call define()");
        }
        return found;
    }
}
