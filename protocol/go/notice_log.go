package featuregrid

import (
	"context"
	"log/slog"
	"sync"
)

const (
	deprecatedObject    = "featuregrid: a call uses a deprecated object"
	missingRequestValue = "featuregrid: nothing supplies a request value, so it is null"
	omittedView         = "featuregrid: a push omits a view that does not accept the event; set AllFeatures"
)

// noticeLog logs each notice of the nodes once.
type noticeLog struct {
	logger *slog.Logger
	logged sync.Map
}

func (n *noticeLog) logBatch(ctx context.Context, batch *Batch) {
	n.logDeprecations(ctx, batch.reply.GetDeprecations())
	for _, name := range batch.reply.GetMissingRequestValues() {
		if n.markLogged(missingRequestValue, name) {
			n.logger.WarnContext(ctx, missingRequestValue, "name", name)
		}
	}
}

func (n *noticeLog) logPush(ctx context.Context, source string, result *PushResult) {
	n.logDeprecations(ctx, result.Deprecations)
	n.logBatch(ctx, result.Before)
	n.logBatch(ctx, result.After)
	for _, view := range result.OmittedViews {
		if n.markLogged(omittedView, source+":"+view) {
			n.logger.WarnContext(ctx, omittedView, "source", source, "view", view)
		}
	}
}

func (n *noticeLog) logDeprecations(ctx context.Context, notices []string) {
	for _, notice := range notices {
		if n.markLogged(deprecatedObject, notice) {
			n.logger.WarnContext(ctx, deprecatedObject, "notice", notice)
		}
	}
}

// markLogged records a notice, and reports whether it is new.
func (n *noticeLog) markLogged(message, subject string) bool {
	_, logged := n.logged.LoadOrStore([2]string{message, subject}, nil)
	return !logged
}
