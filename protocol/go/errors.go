package featuregrid

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// ErrorKind classifies an [Error]. Test for one with [errors.Is].
type ErrorKind string

const (
	// ErrInvalidRequest means that a key, request value, event, setting or accessor is wrong.
	ErrInvalidRequest ErrorKind = "invalid_request"
	// ErrNotFound means that a view, feature, service or source does not exist. An unknown entity is no error.
	ErrNotFound ErrorKind = "not_found"
	// ErrDeadlineExceeded means that no node answered in time. It also matches [context.DeadlineExceeded].
	ErrDeadlineExceeded ErrorKind = "deadline_exceeded"
	// ErrCanceled means that the caller canceled the context. It also matches [context.Canceled].
	ErrCanceled ErrorKind = "canceled"
	// ErrUnavailable means that no node could serve the call. A read can be retried.
	ErrUnavailable ErrorKind = "unavailable"
	// ErrOverloaded means that nodes are shedding load. It also matches ErrUnavailable.
	ErrOverloaded ErrorKind = "overloaded"
	// ErrAborted means that the definitions changed during the call. It also matches ErrUnavailable.
	ErrAborted ErrorKind = "aborted"
	// ErrRefused means that the request is not possible in the present state of the cluster.
	ErrRefused ErrorKind = "refused"
	// ErrDamaged means that stored data is damaged or gone, or a partition is halted.
	ErrDamaged ErrorKind = "damaged"
	// ErrUnauthenticated means that the credential is missing or invalid.
	ErrUnauthenticated ErrorKind = "unauthenticated"
	// ErrPermissionDenied means that the credential does not allow the call.
	ErrPermissionDenied ErrorKind = "permission_denied"
	// ErrLimitExceeded means that a request, reply or value is too large.
	ErrLimitExceeded ErrorKind = "limit_exceeded"
	// ErrRateLimited means that the caller has reached a limit of its grant. It also matches ErrLimitExceeded.
	ErrRateLimited ErrorKind = "rate_limited"
	// ErrUnsupportedNode means that a node lacks the call, or sent a reply that this client cannot read.
	ErrUnsupportedNode ErrorKind = "unsupported_node"
	// ErrMissingValue means that an accessor of [Value] found a null, or that [Batch.Require] or
	// [Batch.RequireExact] failed.
	ErrMissingValue ErrorKind = "missing_value"
	// ErrInternal means a bug, or an error of unknown cause.
	ErrInternal ErrorKind = "internal"
)

var errorKinds = map[ErrorKind]struct {
	code   codes.Code
	parent error
}{
	ErrInvalidRequest:   {code: codes.InvalidArgument},
	ErrNotFound:         {code: codes.NotFound},
	ErrDeadlineExceeded: {code: codes.DeadlineExceeded, parent: context.DeadlineExceeded},
	ErrCanceled:         {code: codes.Canceled, parent: context.Canceled},
	ErrUnavailable:      {code: codes.Unavailable},
	ErrOverloaded:       {code: codes.Unavailable, parent: ErrUnavailable},
	ErrAborted:          {code: codes.Aborted, parent: ErrUnavailable},
	ErrRefused:          {code: codes.FailedPrecondition},
	ErrDamaged:          {code: codes.DataLoss},
	ErrUnauthenticated:  {code: codes.Unauthenticated},
	ErrPermissionDenied: {code: codes.PermissionDenied},
	ErrLimitExceeded:    {code: codes.ResourceExhausted},
	ErrRateLimited:      {code: codes.ResourceExhausted, parent: ErrLimitExceeded},
	ErrUnsupportedNode:  {code: codes.Unimplemented},
	ErrInternal:         {code: codes.Internal},
}

func (k ErrorKind) Error() string { return string(k) }

// Unwrap returns the more general error that the kind also matches, if there is one.
func (k ErrorKind) Unwrap() error { return errorKinds[k].parent }

// Error is the type of all errors of this package.
type Error struct {
	Kind ErrorKind
	// Message says what is wrong. Its wording may change.
	Message string
	// Outcome says what happened to the event of a push. It has no meaning for other calls.
	Outcome Outcome
	// RetryAfter is the time to wait after [ErrRateLimited].
	RetryAfter time.Duration

	cause error
}

func (e *Error) Error() string { return "featuregrid: " + cmp.Or(e.Message, string(e.Kind)) }

// Is reports whether the kind of the error matches target.
func (e *Error) Is(target error) bool { return errors.Is(e.Kind, target) }

// Unwrap returns the local cause, such as the error of a [BearerFunc], if there is one.
func (e *Error) Unwrap() error { return e.cause }

// GRPCStatus makes [status.Code] return the code of the error's kind.
func (e *Error) GRPCStatus() *status.Status {
	return status.New(cmp.Or(errorKinds[e.Kind].code, codes.Unknown), e.Error())
}

// errorf creates an error with the outcome of a call that was not sent.
func errorf(kind ErrorKind, format string, args ...any) *Error {
	err := fmt.Errorf(format, args...)
	return &Error{Kind: kind, Message: err.Error(), Outcome: OutcomeNotAppended, cause: errors.Unwrap(err)}
}

// unreadableReply has the outcome of a success, because only a call that succeeds has a reply.
func unreadableReply(sender string, cause error) *Error {
	err := errorf(ErrUnsupportedNode, "cannot read the reply of %s: %w; use the client of its release", sender, cause)
	err.Outcome = OutcomeAppended
	return err
}

// contextError returns nil until ctx ends. It reads the clock, because the timer of a context can be late.
func contextError(ctx context.Context, summary string) *Error {
	if errors.Is(ctx.Err(), context.Canceled) {
		return errorf(ErrCanceled, "%s: %w", summary, context.Cause(ctx))
	}
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) <= 0 {
		return errorf(ErrDeadlineExceeded, "%s in time; check `featuregrid status`, or set a later deadline", summary)
	}
	return nil
}
