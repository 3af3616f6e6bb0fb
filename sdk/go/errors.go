package ringfort

import (
	"context"
	"errors"
	"fmt"
	"strings"
)

// Code names the cause of an [Error]. Each code is also a sentinel for [errors.Is].
type Code string

// The codes of the servers. A later version may have more.
const (
	ErrInvalidArgument      Code = "invalid_argument"       // an argument or a setting is refused
	ErrCrossShard           Code = "cross_shard"            // the keys of an atomic batch have different hash tags
	ErrUnauthenticated      Code = "unauthenticated"        // credentials are missing, wrong or expired
	ErrPermissionDenied     Code = "permission_denied"      // the user lacks a grant
	ErrKeyNotFound          Code = "key_not_found"          // the key is absent; a get does not fail for that
	ErrRouteNotFound        Code = "route_not_found"        // the server does not know the path
	ErrMethodNotAllowed     Code = "method_not_allowed"     // the path has other methods
	ErrSessionExpired       Code = "session_expired"        // the servers have refused three sessions in a row
	ErrConflict             Code = "conflict"               // the state of the key or the cluster forbids the change
	ErrNotPrimary           Code = "not_primary"            // all endpoints belong to a mirror, which serves only stale reads
	ErrHistoryGone          Code = "history_gone"           // the changes behind a token are no longer kept, or a stream was replaced
	ErrPreconditionFailed   Code = "precondition_failed"    // a condition or a bound does not hold
	ErrTooLarge             Code = "too_large"              // a key, value or request exceeds its limit
	ErrUnsupportedMediaType Code = "unsupported_media_type" // the path takes another type of body
	ErrMisdirected          Code = "misdirected"            // the server does not answer to this host name
	ErrIdempotencyMismatch  Code = "idempotency_mismatch"   // the idempotency key belongs to another request
	ErrOverloaded           Code = "overloaded"             // the server cannot take the request now
	ErrInternal             Code = "internal"               // a fault of the server
	ErrUnavailable          Code = "unavailable"            // no server, or too few replicas, could be reached
	ErrTimeout              Code = "timeout"                // no answer has arrived in time
	ErrStorageFull          Code = "storage_full"           // a quota, or a node's memory or disk, is full
)

// The codes of the client.
const (
	ErrTLS             Code = "tls"              // a certificate was refused, or the server does not speak TLS
	ErrInvalidResponse Code = "invalid_response" // the answer is not one of Ringfort
	ErrCancelled       Code = "cancelled"        // the context was cancelled, or the client closed
	ErrLockHeld        Code = "lock_held"        // another holder has the lock, and the wait is over
	ErrLockLost        Code = "lock_lost"        // the lock was removed, or not renewed in time
	ErrLockRefused     Code = "lock_refused"     // a node evicts keys, or may do so
)

// Error returns the code.
func (c Code) Error() string { return string(c) }

// Outcome says whether a failed write has happened. It covers all attempts of one call.
type Outcome string

// The outcomes of a write. Other calls have none.
const (
	NotApplied Outcome = "not_applied" // it has not happened, and never will
	Unknown    Outcome = "unknown"     // it may have happened, or may still happen
)

// ErrUnknownOutcome matches each error whose outcome is [Unknown]. Read the key, or repeat the call with the same idempotency key.
var ErrUnknownOutcome = errors.New("ringfort: the outcome of the write is unknown")

var errClosed = errors.New("the client is closed")

// Error is the failure of a call.
//
// For [errors.Is] it matches its Code, and where they apply [ErrUnknownOutcome], [context.Canceled] and [context.DeadlineExceeded].
// A call that runs out of time has the code of its latest attempt.
type Error struct {
	Code    Code
	Message string
	Outcome Outcome
	// CurrentVersion is the version that a condition has found: 0 for an absent key. It is nil if no version was compared.
	CurrentVersion *uint64
	// FailedOp and FailedCheck are the position of the part that made a transaction or an atomic batch fail, or nil.
	FailedOp, FailedCheck *int
	// Key is the key of that part, or else the key, stream or channel of a call that has only one. It lacks the client's prefix.
	Key string
	// Primary is a URL of the primary, if a mirror has refused the call and knows one. The client goes only to its own endpoints.
	Primary string
	// RequestID identifies the request in the logs of the server.
	RequestID string
	// CauseName tells errors with the same code apart, such as "quota_exceeded" for [ErrStorageFull]. It is empty for most errors.
	CauseName string

	cause     error
	isOverdue bool
	// isAmongWrites means that the outcome is unknown only because of other writes of a batch.
	isAmongWrites bool
}

// Error returns the code, the message, the key and the outcome.
func (e *Error) Error() string {
	text := "ringfort: " + string(e.Code)
	if e.Message != "" {
		text += ": " + e.Message
	}
	if key := fmt.Sprintf("%.200q", e.Key); e.Key != "" && !strings.Contains(e.Message, key) {
		text += " (key " + key + ")"
	}
	if e.isAmongWrites {
		text += " (other writes of the batch were or may have been applied)"
	} else if e.Outcome == Unknown {
		text += " (the write may have happened)"
	}
	return text
}

// Is reports whether the error matches a sentinel.
func (e *Error) Is(target error) bool {
	switch target {
	case ErrUnknownOutcome:
		return e.Outcome == Unknown
	case context.Canceled:
		return e.Code == ErrCancelled
	case context.DeadlineExceeded:
		return e.Code == ErrTimeout || e.isOverdue
	}
	return target == e.Code
}

// Unwrap returns the error of the network, the context or the token function, if there is one.
func (e *Error) Unwrap() error { return e.cause }

func newError(code Code, format string, arguments ...any) *Error {
	return &Error{Code: code, Message: fmt.Sprintf(format, arguments...)}
}

func invalid(format string, arguments ...any) *Error {
	return newError(ErrInvalidArgument, format, arguments...)
}

// withOutcome returns a copy, because the calls of a batch can share one failure.
func (e Error) withOutcome(writes, inDoubt bool) *Error {
	switch {
	case !writes:
		e.Outcome = ""
	case inDoubt:
		e.Outcome = Unknown
	default:
		e.Outcome = NotApplied
	}
	return &e
}

// amongWrites returns a copy with the outcome of a whole batch.
func (e Error) amongWrites(mayHaveWritten bool) *Error {
	if mayHaveWritten && e.Outcome != Unknown {
		e.isAmongWrites = true
	}
	return e.withOutcome(true, mayHaveWritten || e.Outcome == Unknown)
}

// withKey returns a copy that names a key.
func (e Error) withKey(key string) *Error {
	e.Key = key
	return &e
}

// codeOf returns the code of the error itself. Unlike errors.Is, it does not look at causes.
func codeOf(err error) Code {
	var own *Error
	if errors.As(err, &own) {
		return own.Code
	}
	return ""
}

// isTransient reports whether another attempt may succeed without an action of the user.
func (c Code) isTransient() bool {
	return c == ErrUnavailable || c == ErrTimeout || c == ErrOverloaded || c == ErrInternal
}
