package ringfort

import (
	"context"
	"net/http"
)

// Retention says which messages a stream keeps.
type Retention string

// The kinds of retention.
const (
	RetainAll            Retention = "all"            // the default: messages stay until they expire or are trimmed
	RetainUnacknowledged Retention = "unacknowledged" // a message is removed once every group has finished it
)

// Trimmed is the result of a trim.
type Trimmed struct {
	// Count is the number of messages that the last attempt of the call has removed.
	Count uint64
	// No message is left before FirstID.
	FirstID uint64
	_       struct{}
}

// SetRetention sets the retention of the stream, and creates the stream if there is none. On a long stream it can time out; then call
// it again.
func (s *Stream) SetRetention(ctx context.Context, retain Retention) error {
	var answer struct{ Retain Retention }
	decode := decodeInto(&answer, func() bool { return answer.Retain != "" })
	return s.write(ctx, &request{operation: "set_retention", method: http.MethodPut, target: "/settings", decode: decode}, map[string]any{"retain": retain})
}

// TrimBefore removes the messages with a lower id. A group that has not finished such a message counts it as missed. On a long stream
// the call can time out; then call it again.
func (s *Stream) TrimBefore(ctx context.Context, id uint64) (Trimmed, error) {
	return s.trim(ctx, map[string]any{"before": id})
}

// TrimToLength keeps only this many of the newest messages, which must be at least 1. Otherwise it is like [Stream.TrimBefore].
func (s *Stream) TrimToLength(ctx context.Context, length uint64) (Trimmed, error) {
	if length == 0 {
		return Trimmed{}, s.refuse("a length of 0 would remove all messages; call TrimAll if you mean that")
	}
	return s.trim(ctx, map[string]any{"keep": length})
}

// TrimAll removes all messages, and keeps the stream and its groups. Otherwise it is like [Stream.TrimBefore].
func (s *Stream) TrimAll(ctx context.Context) (Trimmed, error) {
	return s.trim(ctx, map[string]any{"keep": 0})
}

func (s *Stream) trim(ctx context.Context, body map[string]any) (Trimmed, error) {
	var answer struct {
		Trimmed *uint64
		FirstID uint64 `json:"first_id"`
	}
	decode := decodeInto(&answer, func() bool { return answer.Trimmed != nil })
	if err := s.write(ctx, &request{operation: "trim", method: http.MethodPost, target: "/trim", decode: decode}, body); err != nil {
		return Trimmed{}, err
	}
	return Trimmed{Count: *answer.Trimmed, FirstID: answer.FirstID}, nil
}
