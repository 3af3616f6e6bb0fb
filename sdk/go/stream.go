package ringfort

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"
)

const streamWaitMax = time.Minute

// Stream keeps its messages, and shares them among the consumers of a group. It is safe for concurrent use.
type Stream struct {
	client *Client
	name   string
	// position is nil until the first read.
	position *atomic.Pointer[position]
}

// Message is a message of a stream.
type Message struct {
	ID    uint64 `json:"id"`
	Value []byte `json:"value_b64"`
}

// Delivery is a message that a consumer has claimed.
type Delivery struct {
	Message
	// Receipt acknowledges it. It is valid until the next claim of this message.
	Receipt string `json:"receipt"`
	// Deliveries counts its claims, from 1.
	Deliveries uint64 `json:"deliveries"`
}

// ClaimOptions are the options of [Stream.Claim].
type ClaimOptions struct {
	// Limit is the most messages: up to 1,000. Zero means 1.
	Limit int
	// Lease is the time after which a message is delivered again. Zero means 30 s. See [Stream.Extend].
	Lease time.Duration
	// Wait is as in [ReadOptions].
	Wait time.Duration
}

// Stream returns the stream with this name. It sends no request; the first append creates a stream.
func (c *Client) Stream(name string) *Stream {
	return &Stream{c, name, new(atomic.Pointer[position])}
}

// Append adds a message, and returns its id. It takes [TTL], [Delay] and [IdempotencyKey]. A nil value is refused.
func (s *Stream) Append(ctx context.Context, value []byte, options ...Option) (id uint64, err error) {
	result := s.client.do(ctx, OpAppend(s.name, value, options...))
	return result.ID, result.Err
}

// Delete deletes the stream with its groups, and reports whether it existed. It is not repeated after an unknown outcome, because that
// could hit a new stream.
func (s *Stream) Delete(ctx context.Context) (existed bool, err error) {
	return s.remove(ctx, "delete_stream")
}

// DeleteGroup is like [Stream.Delete] for a group. The group's consumers end with [ErrConflict]: see [Stream.Consume].
func (s *Stream) DeleteGroup(ctx context.Context, group string) (existed bool, err error) {
	return s.remove(ctx, "delete_group", group)
}

func (s *Stream) remove(ctx context.Context, operation string, group ...string) (bool, error) {
	var removed struct{ Deleted *bool }
	r := &request{operation: operation, method: http.MethodDelete, effect: unrepeatable, decode: decodeInto(&removed, func() bool { return removed.Deleted != nil })}
	err := s.execute(ctx, r, 0, group...)
	return err == nil && *removed.Deleted, err
}

// write sends a JSON object with a request that is safe to repeat.
func (s *Stream) write(ctx context.Context, r *request, body map[string]any, group ...string) (err error) {
	if r.body, err = json.Marshal(body); err != nil {
		return err
	}
	r.effect = repeatable
	return s.execute(ctx, r, 0, group...)
}

// refuse returns the error for an argument of a write.
func (s *Stream) refuse(format string, arguments ...any) error {
	return invalid(format, arguments...).withOutcome(true, false).withKey(s.name)
}

// errNegative refuses a duration of a write.
func (s *Stream) errNegative(what string) error { return s.refuse("a %s cannot be negative", what) }

// execute sends a request whose target is relative to the stream, or to its group if one is given.
func (s *Stream) execute(ctx context.Context, r *request, wait time.Duration, group ...string) error {
	var err *Error
	if wait < 0 || wait > streamWaitMax {
		err = invalid("a wait must be 0 to 60s")
	} else if wait > 0 {
		r.waitEnd = time.Now().Add(wait)
	}
	if refused := checkKey(s.name); refused != nil {
		err = refused
	}
	path := "/v1"
	for i, name := range append([]string{s.client.prefix + s.name}, group...) {
		if refused := checkKey(name); refused != nil {
			err = refused
		} else if changesInPath(name, s.client.hasPath) {
			// Through a proxy, the delete of the group ".." could delete the stream.
			err = invalid("a stream or group named %q cannot be a part of a path: a segment is empty, . or ..", name)
		}
		path += [...]string{"/streams/", "/groups/"}[i] + url.PathEscape(name)
	}
	if err != nil {
		return err.withOutcome(r.effect != reads, false).withKey(s.name)
	}
	r.target, r.key = path+r.target, s.name
	return s.client.execute(ctx, r)
}
