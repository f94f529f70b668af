package featuregrid

import (
	"cmp"
	"context"
	"time"

	pb "featuregrid.local/featuregrid/featuregridpb"
	"featuregrid.local/featuregrid/internal/encode"
)

const payloadBytesMax = 10 << 20

// PushRequest is an event for the log of a source.
type PushRequest struct {
	Source string
	// Payload is the event in the format of the source.
	Payload []byte
	// Key determines the partition. Default: the join key of the source's oldest view.
	Key     []byte
	Headers []Header
	// Views selects the features of the result. Set at most one of Views and Service.
	Views   []string
	Service string
	// AllFeatures also returns the views that do not accept the event, as push_returns: all on the source does. Their
	// keys are the event's fields. A node of 0.3.0 ignores it, which results in [ErrUnsupportedNode] after the append.
	AllFeatures bool
	// Request has the request values for those features, as in [ReadRequest]. A value that is not sent is the join key
	// of its name, or else the event's declared field of that name, or else null.
	Request map[string]any
	// Delete appends a tombstone for Key to a table, in place of a payload.
	Delete bool
	// DecisionID is the caller's id for this push in the decision log of Service.
	DecisionID string
	// WithSpine asks for [Batch.Spine] of Before and After, with the keys and request values from the event.
	WithSpine bool
}

// Header is a header of a record. A nil Value is null.
type Header struct {
	Name  string
	Value []byte
}

// PushResult describes an appended event.
type PushResult struct {
	// Before and After have one row: the features of the event's entity without and with the event.
	Before, After *Batch
	// Token makes a read include the event, as its AtLeast. It is empty if Pending is set.
	Token     Token
	Partition uint32
	Offset    uint64
	// Pending reports that the source is a table, whose row is readable only after the table's next load.
	Pending bool
	// Late reports that the event is in the log, but in no feature.
	Late bool
	// Warning says which values of the event were rounded or could not be used, and whether it is late or pending.
	Warning string
	// Deprecations has a sentence if the source is deprecated.
	Deprecations []string
	// OmittedViews has the requested views that Before and After lack, because they do not accept the event.
	OmittedViews []string
}

// Push appends an event, and waits until it is visible, unless the source is a table. It tries another node only if
// the event was certainly not appended, or if it is JSON with an event_id by which the node would recognize a copy.
// After an error, [OutcomeOf] says whether it is safe to push the event again.
func (c *Client) Push(ctx context.Context, request PushRequest) (*PushResult, error) {
	message, err := request.message()
	if err != nil {
		return nil, err
	}
	ctx, cancel := c.withDeadline(ctx)
	defer cancel()
	ctx, failure := c.withHeaders(ctx)
	if failure != nil {
		return nil, failure
	}
	known := c.knownCatalog(ctx)
	result, failure := c.pushWithRetries(ctx, message, known)
	if failure != nil {
		failure.Message += " (outcome of the push: " + failure.Outcome.String() + ")"
		return nil, failure
	}
	// Outdated definitions would cost the next push its retry. A reply without a control index has 0.
	if index := result.After.ControlIndex(); index != 0 && index != known.controlIndex {
		c.catalog.CompareAndSwap(known, nil)
	}
	c.notices.logPush(ctx, request.Source, result)
	return result, nil
}

// pushToAny fails over while the event is certainly not appended. For a first attempt, retry is nil.
func (c *Client) pushToAny(ctx context.Context, message *pb.PushRequest, retry *pushRetry) (*PushResult, *Error) {
	c.budget.earn()
	var failures []*Error
	for untried := c.nodes.addresses(); ; untried = untried[1:] {
		result, err := c.pushToFirst(ctx, untried, message, retry)
		if err == nil {
			if len(failures) > 0 {
				c.nodes.markResponsive(untried[0])
			}
			return result, nil
		}
		if err.isNodeFailure() {
			c.nodes.markUnresponsive(untried[0])
		}
		failures = append(failures, err)
		mayRepeat := err.Outcome == OutcomeNotAppended && (err.Kind == ErrUnavailable || err.Kind == ErrOverloaded)
		if !mayRepeat || len(untried) == 1 || !c.budget.admitFailover(err) {
			return nil, err.withMessagesOf(failures)
		}
	}
}

func (c *Client) pushToFirst(
	ctx context.Context, untried []string, message *pb.PushRequest, retry *pushRetry,
) (*PushResult, *Error) {
	address := untried[0]
	// A host that does not answer must leave time for the others.
	deadline, _ := ctx.Deadline()
	connecting, cancel := context.WithTimeout(ctx, time.Until(deadline)/time.Duration(len(untried)))
	defer cancel()
	if err := c.nodes.awaitConnection(connecting, address); err != nil {
		return nil, cmp.Or(contextError(ctx, "no connection to "+address), err)
	}
	if retry != nil {
		ctx = retry.withHeader(ctx)
	}
	reply := new(pb.PushResponse)
	if err := c.nodes.invoke(ctx, address, pb.FeatureGrid_Push_FullMethodName, message, reply); err != nil {
		return nil, err
	}
	if message.AllFeatures && !reply.AllFeatures {
		err := errorf(ErrUnsupportedNode, "%s runs a release that ignores AllFeatures; upgrade the cluster", address)
		err.Outcome = OutcomeAppended
		return nil, err
	}
	return decodePush(address, reply)
}

func decodePush(address string, reply *pb.PushResponse) (*PushResult, *Error) {
	before, beforeErr := decodeBatch(reply.Before, 1, nil)
	after, afterErr := decodeBatch(reply.After, 1, nil)
	if err := cmp.Or(beforeErr, afterErr); err != nil {
		return nil, unreadableReply(address, err)
	}
	result := &PushResult{
		Before:       before,
		After:        after,
		Token:        reply.Token.GetOffsets(),
		Partition:    reply.Partition,
		Offset:       reply.Offset,
		Pending:      reply.Token == nil,
		Late:         reply.Late,
		Warning:      reply.Warning,
		Deprecations: reply.Deprecations,
		OmittedViews: reply.OmittedViews,
	}
	if result.Pending {
		if result.Warning != "" {
			result.Warning += "; "
		}
		result.Warning += "the row is readable after the table's next load"
	}
	return result, nil
}

func (r PushRequest) message() (*pb.PushRequest, error) {
	if len(r.Payload) > payloadBytesMax {
		return nil, errorf(ErrLimitExceeded, "the payload has %d bytes; send at most 10 MiB", len(r.Payload))
	}
	columns, err := encode.Rows(nil, r.Request, nil)
	if err != nil {
		return nil, errorf(ErrInvalidRequest, "%w", err)
	}
	message := &pb.PushRequest{
		Source:  r.Source,
		Payload: r.Payload,
		Key:     r.Key,
		Views:   r.Views,
		Service: r.Service,
		Request: columns.Request,
		Delete:  r.Delete,
		// Without features, there is nothing for the node to confirm.
		AllFeatures: r.AllFeatures && (len(r.Views) > 0 || r.Service != ""),
		DecisionId:  r.DecisionID,
		WithSpine:   r.WithSpine,
	}
	for _, header := range r.Headers {
		message.Headers = append(message.Headers, &pb.Header{Name: header.Name, Value: header.Value})
	}
	return message, nil
}
