package featuregrid.client;

import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/** Logs each notice of the nodes once: deprecations, missing request values and omitted views. */
final class NoticeLog {
    private final Set<String> logged = ConcurrentHashMap.newKeySet();

    void log(Batch batch) {
        batch.deprecations().forEach(this::logOnce);
        for (String name : batch.missingRequestValues()) {
            logOnce("nothing supplies the request value `" + name + "`, so it is null");
        }
    }

    void log(String source, PushResult result) {
        result.deprecations().forEach(this::logOnce);
        log(result.before().batch());
        log(result.after().batch());
        for (String view : result.omittedViews()) {
            logOnce("the result of a push to `" + source + "` lacks the view `" + view
                    + "`, which does not accept the event; call allFeatures() to include it");
        }
    }

    private void logOnce(String notice) {
        if (logged.add(notice)) {
            FeatureGridClient.LOG.log(System.Logger.Level.WARNING, notice);
        }
    }
}
