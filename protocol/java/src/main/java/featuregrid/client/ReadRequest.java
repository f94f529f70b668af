package featuregrid.client;

import featuregrid.client.FeatureGridException.InvalidRequest;
import featuregrid.v1.Featuregrid;
import featuregrid.v1.Featuregrid.EntityKey;
import featuregrid.v1.Featuregrid.GetFeaturesRequest;
import featuregrid.v1.Featuregrid.KeyColumn;
import featuregrid.v1.Featuregrid.RequestColumn;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;

/** What to read, and for which rows. It is immutable, and can be sent many times. */
public final class ReadRequest {
    private final Selection selection;
    private final int rows;
    private final GetFeaturesRequest message;
    private final CallSettings settings;

    private ReadRequest(Builder builder) {
        selection = builder.selection;
        rows = builder.rows();
        message = builder.message(rows);
        settings = new CallSettings(builder.timeout, builder.traceparent);
    }

    /** Reads each {@code VIEW:FEATURE}, and all features of each {@code VIEW}. */
    public static Builder features(String... names) {
        return features(List.of(names));
    }

    /** See {@link #features(String...)}. */
    public static Builder features(List<String> names) {
        return new Builder(Selection.ofNames(names));
    }

    /** Reads the features of a service. */
    public static Builder service(String name) {
        return new Builder(Selection.ofService(name));
    }

    Selection selection() {
        return selection;
    }

    int rows() {
        return rows;
    }

    GetFeaturesRequest message() {
        return message;
    }

    CallSettings settings() {
        return settings;
    }

    /** {@link #keys} and {@link #requestValues} take an item for each row. The default is one row. */
    public static final class Builder {
        private final Selection selection;
        private final GetFeaturesRequest.Builder options =
                GetFeaturesRequest.newBuilder().setPacked(true).setPackedVectors(true);
        private final Map<String, Input> keys = new LinkedHashMap<>();
        private final Map<String, Input> values = new LinkedHashMap<>();
        private Duration timeout;
        private String traceparent;

        /** {@code shared} applies if {@code perRow} is null. */
        private record Input(String name, Object shared, List<?> perRow) {
            KeyColumn asKeys(int rows) {
                return InputColumns.keys(name, perRow == null ? Collections.nCopies(rows, shared) : perRow);
            }

            RequestColumn asValues(int rows) {
                return perRow == null ? InputColumns.shared(name, shared, rows) : InputColumns.values(name, perRow);
            }
        }

        private Builder(Selection selection) {
            this.selection = selection;
        }

        /** A join key of all rows: text, an integer, a UUID, or null, for which its views are NOT_FOUND. */
        public Builder key(String name, Object key) {
            keys.put(name, new Input(name, key, null));
            return this;
        }

        /** A join key for each row. */
        public Builder keys(String name, List<?> perRow) {
            keys.put(name, new Input(name, null, new ArrayList<>(perRow)));
            return this;
        }

        /**
         * A request value of all rows: text, a number, a boolean, an Instant, null, or a list or an array of them. NaN
         * counts as null. A list of records is one list for each field, named {@code LIST_FIELD}.
         */
        public Builder requestValue(String name, Object value) {
            values.put(name, new Input(name, value, null));
            return this;
        }

        /** A request value for each row. */
        public Builder requestValues(String name, List<?> perRow) {
            values.put(name, new Input(name, null, new ArrayList<>(perRow)));
            return this;
        }

        /** The evaluation time, rounded down to microseconds. The default is the node's current time. */
        public Builder asOf(Instant time) {
            Duration sinceEpoch = Duration.between(Instant.EPOCH, time.truncatedTo(ChronoUnit.MICROS));
            options.setAsOfMicros(TimeUnit.MICROSECONDS.convert(sinceEpoch));
            return this;
        }

        /** Waits for state that includes this position. */
        public Builder atLeast(Token token) {
            options.setAtLeast(Featuregrid.Token.newBuilder().putAllOffsets(token.offsets()));
            return this;
        }

        /** Waits for state that is at most this stale. */
        public Builder maxStaleness(Duration staleness) {
            options.setMaxStalenessMicros(TimeUnit.MICROSECONDS.convert(staleness));
            return this;
        }

        /** The caller's id for this call in the decision log of its service. Such a read is not hedged. */
        public Builder decisionId(String id) {
            options.setDecisionId(id);
            return this;
        }

        /** Asks for {@link Batch#spine}. */
        public Builder withSpine() {
            options.setWithSpine(true);
            return this;
        }

        /** Replaces the timeout of the client. */
        public Builder timeout(Duration timeout) {
            this.timeout = timeout;
            return this;
        }

        /** The W3C trace context of the call. */
        public Builder traceparent(String traceparent) {
            this.traceparent = traceparent;
            return this;
        }

        /** Throws {@link InvalidRequest} if the lists differ in length, or if a key or a value has a wrong type. */
        public ReadRequest build() {
            return new ReadRequest(this);
        }

        private int rows() {
            List<Input> lists = Stream.concat(keys.values().stream(), values.values().stream())
                    .filter(it -> it.perRow != null)
                    .toList();
            int rows = lists.isEmpty() ? 1 : lists.get(0).perRow.size();
            for (Input list : lists) {
                if (list.perRow.size() != rows) {
                    throw new InvalidRequest("`%s` has %s rows, but `%s` has %s; pass lists of equal length"
                            .formatted(lists.get(0).name, rows, list.name, list.perRow.size()));
                }
            }
            return rows;
        }

        private GetFeaturesRequest message(int rows) {
            if (selection.service().isEmpty() && selection.names().isEmpty()) {
                throw new InvalidRequest("the read has no features; name a service, views or VIEW:FEATURE");
            }
            var message = options.clone().setService(selection.service()).addAllFeatures(selection.names());
            keys.values().forEach(it -> message.addKeys(it.asKeys(rows)));
            values.values().forEach(it -> message.addRequest(it.asValues(rows)));
            if (keys.isEmpty()) {
                message.addAllEntities(Collections.nCopies(rows, EntityKey.getDefaultInstance()));
            }
            return message.build();
        }
    }
}
