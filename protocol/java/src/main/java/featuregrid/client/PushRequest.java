package featuregrid.client;

import com.google.protobuf.ByteString;
import featuregrid.client.FeatureGridException.InvalidRequest;
import featuregrid.client.FeatureGridException.LimitExceeded;
import featuregrid.v1.Featuregrid;
import featuregrid.v1.Featuregrid.Header;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/** An event to append, and the features to return. It is immutable. */
public final class PushRequest {
    private static final int PAYLOAD_BYTES_MAX = 10 << 20;

    private final Featuregrid.PushRequest message;
    private final CallSettings settings;

    private PushRequest(Featuregrid.PushRequest message, CallSettings settings) {
        this.message = message;
        this.settings = settings;
    }

    /** Appends an event in the format of its source. */
    public static Builder event(String source, byte[] payload) {
        return new Builder(to(source).setPayload(ByteString.copyFrom(payload)));
    }

    /** Appends an event that is text, such as JSON. */
    public static Builder event(String source, String payload) {
        return event(source, utf8(payload));
    }

    /** Deletes the row of a table that has this record key. */
    public static Builder delete(String table, byte[] key) {
        return new Builder(to(table).setDelete(true)).key(key);
    }

    /** See {@link #delete(String, byte[])}. */
    public static Builder delete(String table, String key) {
        return delete(table, utf8(key));
    }

    public String source() {
        return message.getSource();
    }

    public byte[] payload() {
        return message.getPayload().toByteArray();
    }

    public String payloadText() {
        return message.getPayload().toStringUtf8();
    }

    public Optional<byte[]> key() {
        return message.hasKey() ? Optional.of(message.getKey().toByteArray()) : Optional.empty();
    }

    /** The values of the headers with this name. */
    public List<byte[]> headers(String name) {
        return message.getHeadersList().stream()
                .filter(it -> it.getName().equals(name))
                .map(it -> it.getValue().toByteArray())
                .toList();
    }

    public boolean isDelete() {
        return message.getDelete();
    }

    Featuregrid.PushRequest message() {
        return message;
    }

    CallSettings settings() {
        return settings;
    }

    private static Featuregrid.PushRequest.Builder to(String source) {
        return Featuregrid.PushRequest.newBuilder().setSource(source);
    }

    private static byte[] utf8(String text) {
        return text.getBytes(StandardCharsets.UTF_8);
    }

    /** Without {@link #views} or {@link #service}, the result has no features. */
    public static final class Builder {
        private final Featuregrid.PushRequest.Builder message;
        private final Map<String, Object> values = new LinkedHashMap<>();
        private Duration timeout;
        private String traceparent;

        private Builder(Featuregrid.PushRequest.Builder message) {
            this.message = message;
        }

        /** The record key, which determines the partition. The default is the join key of the event. */
        public Builder key(byte[] key) {
            message.setKey(ByteString.copyFrom(key));
            return this;
        }

        /** See {@link #key(byte[])}. */
        public Builder key(String key) {
            return key(utf8(key));
        }

        /** Adds a header to the record. */
        public Builder header(String name, byte[] value) {
            message.addHeaders(Header.newBuilder().setName(name).setValue(ByteString.copyFrom(value)));
            return this;
        }

        /** Adds a header to the record. */
        public Builder header(String name, String value) {
            return header(name, utf8(value));
        }

        /** Returns the features of these views. */
        public Builder views(String... names) {
            message.clearViews().addAllViews(List.of(names));
            return this;
        }

        /** Returns the features of this service. */
        public Builder service(String name) {
            message.setService(name);
            return this;
        }

        /**
         * Also returns the views that do not accept the event, as {@code push_returns: all} on the source does. Their
         * keys are the event's fields. A node of 0.3.0 ignores this option, which results in {@link
         * FeatureGridException.UnsupportedNode} after the append.
         */
        public Builder allFeatures() {
            message.setAllFeatures(true);
            return this;
        }

        /**
         * See {@link ReadRequest.Builder#requestValue}. A value that is not sent is the join key of its name, or else
         * the event's declared field of that name, or else null.
         */
        public Builder requestValue(String name, Object value) {
            values.put(name, value);
            return this;
        }

        /** The caller's id for this call in the decision log of its service. */
        public Builder decisionId(String id) {
            message.setDecisionId(id);
            return this;
        }

        /** Asks for {@link Batch#spine}. */
        public Builder withSpine() {
            message.setWithSpine(true);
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

        /** Throws {@link InvalidRequest} for a wrong request value, and {@link LimitExceeded} above 10 MiB. */
        public PushRequest build() {
            if (message.getPayload().size() > PAYLOAD_BYTES_MAX) {
                throw new LimitExceeded("the payload is larger than 10 MiB; push a smaller event")
                        .initOutcome(PushOutcome.NOT_APPENDED);
            }
            var whole = message.clone();
            if (whole.getViewsCount() == 0 && whole.getService().isEmpty()) {
                // Without features, there is nothing for the node to confirm.
                whole.clearAllFeatures();
            }
            try {
                values.forEach((name, value) -> whole.addRequest(InputColumns.shared(name, value, 1)));
            } catch (InvalidRequest error) {
                throw error.initOutcome(PushOutcome.NOT_APPENDED);
            }
            return new PushRequest(whole.build(), new CallSettings(timeout, traceparent));
        }
    }
}
