package featuregrid.client;

import featuregrid.client.FeatureGridException.Aborted;
import featuregrid.client.FeatureGridException.Damaged;
import featuregrid.client.FeatureGridException.DeadlineExceeded;
import featuregrid.client.FeatureGridException.Internal;
import featuregrid.client.FeatureGridException.InvalidRequest;
import featuregrid.client.FeatureGridException.LimitExceeded;
import featuregrid.client.FeatureGridException.NotFound;
import featuregrid.client.FeatureGridException.Overloaded;
import featuregrid.client.FeatureGridException.PermissionDenied;
import featuregrid.client.FeatureGridException.RateLimited;
import featuregrid.client.FeatureGridException.Refused;
import featuregrid.client.FeatureGridException.Unauthenticated;
import featuregrid.client.FeatureGridException.Unavailable;
import featuregrid.client.FeatureGridException.UnsupportedNode;
import io.grpc.Metadata;
import io.grpc.Status;
import java.time.Duration;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.stream.Collectors;

/** How a call to one node has failed, and what that means for the caller. */
record CallFailure(String address, Status status, Metadata trailers) {
    private static final Metadata.Key<String> OUTCOME = CallHeaders.key("featuregrid-outcome");
    private static final Metadata.Key<String> OVERLOADED = CallHeaders.key("featuregrid-overloaded");
    private static final Metadata.Key<String> RETRY_AFTER = CallHeaders.key("retry-after");
    // If nodes fail in several ways, the call has the first of these errors.
    private static final List<Class<?>> PRECEDENCE =
            List.of(DeadlineExceeded.class, Overloaded.class, Unavailable.class, Aborted.class, UnsupportedNode.class);

    FeatureGridException error() {
        return error(message());
    }

    /** Whether the fault is with this node, so that another one may succeed. */
    boolean isOfNode() {
        return rank() >= 0;
    }

    /** One error for failures that are all {@link #isOfNode}. */
    static FeatureGridException combine(List<CallFailure> failures) {
        String message = failures.stream().map(CallFailure::message).collect(Collectors.joining("; "));
        return Collections.min(failures, Comparator.comparingInt(CallFailure::rank))
                .error(message);
    }

    /** The outcome of a push that was sent. */
    PushOutcome outcome() {
        String stated = trailers.get(OUTCOME);
        if (stated != null) {
            return switch (stated) {
                case "not_appended" -> PushOutcome.NOT_APPENDED;
                case "appended" -> PushOutcome.APPENDED;
                default -> PushOutcome.UNKNOWN;
            };
        }
        return switch (status.getCode()) {
            case INVALID_ARGUMENT, NOT_FOUND, FAILED_PRECONDITION, PERMISSION_DENIED, UNAUTHENTICATED, UNIMPLEMENTED ->
                PushOutcome.NOT_APPENDED;
            // gRPC has the same code for a reply that is too large, when the push has had its effect.
            case RESOURCE_EXHAUSTED -> retryAfter().isPresent() ? PushOutcome.NOT_APPENDED : PushOutcome.UNKNOWN;
            default -> PushOutcome.UNKNOWN;
        };
    }

    private int rank() {
        return PRECEDENCE.indexOf(error("").getClass());
    }

    private FeatureGridException error(String message) {
        FeatureGridException error = switch (status.getCode()) {
            case INVALID_ARGUMENT -> new InvalidRequest(message);
            case NOT_FOUND -> new NotFound(message);
            case FAILED_PRECONDITION -> new Refused(message);
            case DATA_LOSS -> new Damaged(message);
            case DEADLINE_EXCEEDED -> new DeadlineExceeded(message);
            case UNAVAILABLE, CANCELLED ->
                trailers.containsKey(OVERLOADED) ? new Overloaded(message) : new Unavailable(message);
            case ABORTED -> new Aborted(message);
            case UNAUTHENTICATED -> new Unauthenticated(message);
            case PERMISSION_DENIED -> new PermissionDenied(message);
            case OUT_OF_RANGE -> new LimitExceeded(message);
            case RESOURCE_EXHAUSTED ->
                retryAfter().isPresent() ? new RateLimited(message, retryAfter().get()) : new LimitExceeded(message);
            // gRPC reports the answer of a plain HTTP server with this code too. A node sends it without a
            // message.
            case UNIMPLEMENTED -> details().isEmpty() ? new UnsupportedNode(message) : new Unavailable(message);
            default -> new Internal(message);
        };
        return error.causedBy(status.getCause());
    }

    private String message() {
        String advice = switch (status.getCode()) {
            case UNIMPLEMENTED ->
                details().isEmpty()
                        ? "unknown method; upgrade the node to the client's release"
                        : "; this port serves HTTP or another service; use the client port (default: 7450)";
            case DEADLINE_EXCEEDED -> "; check `featuregrid status`, or raise `timeout`";
            default -> "";
        };
        return address + ": " + details() + advice;
    }

    private String details() {
        return Objects.requireNonNullElse(status.getDescription(), "");
    }

    private Optional<Duration> retryAfter() {
        return Optional.ofNullable(trailers.get(RETRY_AFTER))
                .filter(it -> it.matches("\\d{1,18}"))
                .map(it -> Duration.ofSeconds(Long.parseLong(it)));
    }
}
