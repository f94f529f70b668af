package featuregrid.client;

import java.util.List;
import java.util.Optional;

/**
 * The position of an appended event, and the features of its entity.
 *
 * @param before the features at the time of the event, without it
 * @param after the same features with the event
 * @param token a read with it as {@code atLeast} includes the event, unless that is pending
 * @param pending whether the source is a table, whose row is readable only after the table's next load
 * @param late whether the event is known to be late; it is then in the log, but in no feature
 * @param warning which of its values were rounded or could not be used, and whether it is late or pending
 * @param deprecations those of the source
 */
public record PushResult(
        Row before,
        Row after,
        Token token,
        int partition,
        long offset,
        boolean pending,
        boolean late,
        Optional<String> warning,
        List<String> deprecations) {

    /** The requested views that {@code before} and {@code after} lack, because they do not accept the event. */
    public List<String> omittedViews() {
        // A further component would break the callers of the constructor, and record patterns.
        return after.batch().omittedViews();
    }

    /** See {@link Batch#missingRequestValues}. */
    public List<String> missingRequestValues() {
        return after.batch().missingRequestValues();
    }
}
