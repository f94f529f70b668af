// Package featuregridtest has a fake of the client, for unit tests of code that takes a [featuregrid.Store].
package featuregridtest

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"featuregrid.local/featuregrid"
	pb "featuregrid.local/featuregrid/featuregridpb"
	"featuregrid.local/featuregrid/internal/encode"
)

// A node has this limit.
const rowsMax = 4096

// Fake returns canned values and records pushes. It computes nothing, and ignores request values and times.
// The zero value has no features. It is safe for concurrent use.
type Fake struct {
	mu       sync.Mutex
	features []*cannedFeature
	services map[string][]string
	pushes   []featuregrid.PushRequest
	failures []error
	answers  []featuregrid.PushResult
}

var _ featuregrid.Store = (*Fake)(nil)

// Set defines the feature VIEW:FEATURE, and sets its value for these join keys. Other entities are NOT_FOUND.
//
// The value determines the type. It is nil, an int, int64, float64, [featuregrid.Decimal], bool, string or [time.Time],
// a slice of those for a list, a []float32 for a vector, a [Counts], or a [Value] with one of them.
// Set panics for any other, and if the values of a feature differ in their types or join keys.
func (f *Fake) Set(feature string, keys map[string]any, value any) {
	f.mu.Lock()
	defer f.mu.Unlock()
	index := slices.IndexFunc(f.features, func(c *cannedFeature) bool { return c.fullName() == feature })
	if index < 0 {
		index = len(f.features)
		f.features = append(f.features, newCannedFeature(feature, keys))
	}
	f.features[index].set(keys, value)
}

// SetService defines a feature service. Each feature is VIEW:FEATURE or VIEW.
func (f *Fake) SetService(name string, features ...string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.services == nil {
		f.services = map[string][]string{}
	}
	f.services[name] = slices.Clone(features)
}

// FailNext makes one read or push return err, which is usually a [*featuregrid.Error]. Several errors form a queue.
func (f *Fake) FailNext(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.failures = append(f.failures, err)
}

// AnswerNextPush sets the result of one push. Its batches can come from [Fake.Read]. Several results form a queue.
func (f *Fake) AnswerNextPush(result featuregrid.PushResult) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.answers = append(f.answers, result)
}

// Pushes returns the pushes that have succeeded, in their order.
func (f *Fake) Pushes() []featuregrid.PushRequest {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.pushes)
}

// Read returns canned values. As at a node, an unknown feature or a missing join key is an error.
func (f *Fake) Read(ctx context.Context, request featuregrid.ReadRequest) (*featuregrid.Batch, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.nextFailure(ctx); err != nil {
		return nil, err
	}
	features, err := f.resolve(request.Features, request.Service)
	if err != nil {
		return nil, err
	}
	if len(features) == 0 {
		return nil, errorf(featuregrid.ErrInvalidRequest, "the read has no features; set Features or Service")
	}
	return read(features, request)
}

// Push records the request. The values of Before and After are NOT_FOUND, unless [Fake.AnswerNextPush] has set them.
// The fake has no definitions, so it returns all requested views, as a node does with AllFeatures.
func (f *Fake) Push(ctx context.Context, request featuregrid.PushRequest) (*featuregrid.PushResult, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.nextFailure(ctx); err != nil {
		return nil, err
	}
	for _, view := range request.Views {
		if strings.Contains(view, ":") {
			return nil, errorf(featuregrid.ErrNotFound, "%q is no view; a push returns whole views", view)
		}
	}
	features, err := f.resolve(request.Views, request.Service)
	if err != nil {
		return nil, err
	}
	for i, feature := range features {
		features[i] = feature.withoutValues()
	}
	batch, err := read(features, featuregrid.ReadRequest{Request: request.Request})
	if err != nil {
		return nil, err
	}
	// Callers may reuse their buffers.
	request.Payload = bytes.Clone(request.Payload)
	request.Key = bytes.Clone(request.Key)
	f.pushes = append(f.pushes, request)
	token := featuregrid.Token{0: uint64(len(f.pushes))}
	result := featuregrid.PushResult{Offset: token[0] - 1, Token: token}
	if len(f.answers) > 0 {
		result = f.answers[0]
		f.answers = f.answers[1:]
	}
	result.Before = cmp.Or(result.Before, batch)
	result.After = cmp.Or(result.After, batch)
	return &result, nil
}

func (f *Fake) nextFailure(ctx context.Context) error {
	switch err := ctx.Err(); {
	case errors.Is(err, context.Canceled):
		return errorf(featuregrid.ErrCanceled, "%v", err)
	case err != nil:
		return errorf(featuregrid.ErrDeadlineExceeded, "%v", err)
	case len(f.failures) == 0:
		return nil
	}
	next := f.failures[0]
	f.failures = f.failures[1:]
	return next
}

func (f *Fake) resolve(names []string, service string) ([]*cannedFeature, error) {
	if service != "" {
		if len(names) > 0 {
			return nil, errorf(featuregrid.ErrInvalidRequest, "the call has features and a service; set only one")
		}
		if names = f.services[service]; names == nil {
			return nil, errorf(featuregrid.ErrNotFound, "the fake has no service %q; call SetService", service)
		}
	}
	var features []*cannedFeature
	for _, name := range names {
		before := len(features)
		for _, feature := range f.features {
			if name == feature.view || name == feature.fullName() {
				features = append(features, feature)
			}
		}
		if len(features) == before {
			return nil, errorf(featuregrid.ErrNotFound, "the fake has no view or feature %q; call Set", name)
		}
	}
	return features, nil
}

func read(features []*cannedFeature, request featuregrid.ReadRequest) (*featuregrid.Batch, error) {
	columns, err := encode.Rows(request.Keys, request.Request, request.RequestByRow)
	if err != nil {
		return nil, errorf(featuregrid.ErrInvalidRequest, "%v", err)
	}
	if columns.Rows > rowsMax {
		return nil, errorf(featuregrid.ErrInvalidRequest, "the read has more than %d rows; split it", rowsMax)
	}
	reply := new(pb.GetFeaturesResponse)
	for _, feature := range features {
		column, err := feature.column(columns)
		if err != nil {
			return nil, err
		}
		reply.Features = append(reply.Features, column)
	}
	return featuregrid.NewBatch(reply, columns.Rows)
}

func errorf(kind featuregrid.ErrorKind, format string, args ...any) error {
	message := fmt.Sprintf(format, args...)
	return &featuregrid.Error{Kind: kind, Message: message, Outcome: featuregrid.OutcomeNotAppended}
}
