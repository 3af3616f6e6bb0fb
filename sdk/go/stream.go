package ringfort

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"time"
)

const streamWaitMax = time.Minute

// Stream keeps its messages, and shares them among the consumers of a group. It is safe for concurrent use.
type Stream struct {
	client *Client
	name   string
}

// Message is a message of a stream.
type Message struct {
	ID    uint64 `json:"id"`
	Value []byte `json:"value_b64"`
}

// Page is the result of [Stream.Read].
type Page struct {
	Messages []Message `json:"items"`
	// No message is left before FirstID, and LastID is that of the latest append.
	FirstID uint64 `json:"first_id"`
	LastID  uint64 `json:"last_id"`
	// Generation changes when a stream is deleted and created again. Its ids then begin at 1.
	Generation uint64 `json:"generation"`
}

// Delivery is a message that a consumer has claimed.
type Delivery struct {
	Message
	// Receipt acknowledges it. It is valid until the next claim of this message.
	Receipt string `json:"receipt"`
	// Deliveries counts its claims, from 1.
	Deliveries uint64 `json:"deliveries"`
}

// Claimed is the result of [Stream.Claim].
type Claimed struct {
	Deliveries []Delivery `json:"items"`
	// Expired has the ids of messages that have expired without an acknowledgement.
	Expired []uint64 `json:"expired"`
}

// StreamInfo describes a stream.
type StreamInfo struct {
	Messages uint64      `json:"messages"`
	Bytes    uint64      `json:"bytes"`
	FirstID  uint64      `json:"first_id"`
	LastID   uint64      `json:"last_id"`
	Groups   []GroupInfo `json:"groups"`
}

// GroupInfo describes a group of a stream.
type GroupInfo struct {
	Name string `json:"name"`
	// Pending counts the messages that are claimed and not acknowledged, and Backlog those that were never claimed.
	Pending uint64 `json:"pending"`
	Backlog uint64 `json:"backlog"`
}

// ReadOptions are the options of [Stream.Read].
type ReadOptions struct {
	// After is the id behind which the messages begin.
	After uint64
	// Limit is the most messages: up to 1,000. Zero means 100.
	Limit int
	// Wait is how long to wait if there is no message: up to a minute. It is added to the timeout.
	Wait time.Duration
}

// ClaimOptions are the options of [Stream.Claim].
type ClaimOptions struct {
	// Limit is the most messages: up to 1,000. Zero means 1.
	Limit int
	// Lease is the time after which a message is delivered again. Zero means 30 s. It cannot be extended.
	Lease time.Duration
	// Wait is as in [ReadOptions].
	Wait time.Duration
}

// Stream returns the stream with this name. It sends no request; the first append creates a stream.
func (c *Client) Stream(name string) *Stream {
	return &Stream{c, name}
}

// Append adds a message, and returns its id. It takes [TTL] and [IdempotencyKey].
func (s *Stream) Append(ctx context.Context, value []byte, options ...Option) (id uint64, err error) {
	result := s.client.do(ctx, OpAppend(s.name, value, options...))
	return result.ID, result.Err
}

// Read returns messages in the order of their ids. A stream that does not exist is empty.
func (s *Stream) Read(ctx context.Context, options ReadOptions) (Page, error) {
	var page Page
	query := url.Values{"encoding": {"base64"}}
	setUnlessZero(query, "after", options.After)
	setUnlessZero(query, "limit", options.Limit)
	r := &request{method: http.MethodGet, target: "?" + query.Encode(), decode: decodeInto(&page, func() bool { return page.Messages != nil })}
	err := s.execute(ctx, r, options.Wait)
	return page, err
}

// Claim hands messages to one consumer of a group, for a lease. The first claim creates the group.
func (s *Stream) Claim(ctx context.Context, group string, options ClaimOptions) (Claimed, error) {
	var claimed Claimed
	query := url.Values{"encoding": {"base64"}}
	setUnlessZero(query, "limit", options.Limit)
	if options.Lease < 0 {
		return claimed, invalid("a lease cannot be negative").withOutcome(true, false)
	} else if options.Lease > 0 {
		query.Set("lease", milliseconds(options.Lease))
	}
	decode := decodeInto(&claimed, func() bool { return claimed.Deliveries != nil })
	r := &request{method: http.MethodPost, target: "/claim?" + query.Encode(), effect: repeatable, decode: decode}
	err := s.execute(ctx, r, options.Wait, group)
	return claimed, err
}

// Ack ends deliveries, and reports for each receipt whether it was valid. It is not if its message was claimed again, or if an earlier
// attempt has acknowledged it.
func (s *Stream) Ack(ctx context.Context, group string, receipts ...string) ([]bool, error) {
	if len(receipts) == 0 {
		return nil, nil
	}
	body, err := json.Marshal(map[string][]string{"receipts": receipts})
	if err != nil {
		return nil, err
	}
	var acked struct{ Results []wireResult }
	decode := decodeInto(&acked, func() bool { return len(acked.Results) == len(receipts) })
	if err := s.execute(ctx, &request{method: http.MethodPost, target: "/ack", body: body, effect: repeatable, decode: decode}, 0, group); err != nil {
		return nil, err
	}
	valid := make([]bool, len(receipts))
	for i, result := range acked.Results {
		if valid[i] = result.Status == http.StatusOK; !valid[i] && result.Code != ErrPreconditionFailed {
			return nil, result.failure(nil).err.withOutcome(true, true)
		}
	}
	return valid, nil
}

// Info describes the stream. One that does not exist is not an error.
func (s *Stream) Info(ctx context.Context) (info StreamInfo, found bool, err error) {
	err = s.execute(ctx, &request{method: http.MethodGet, target: "/info", decode: decodeInto(&info, func() bool { return info.Groups != nil })}, 0)
	if codeOf(err) == ErrKeyNotFound {
		return info, false, nil
	}
	return info, err == nil, err
}

// Delete deletes the stream with its groups, and reports whether it existed. It is not repeated after an unknown outcome, because that
// could hit a new stream.
func (s *Stream) Delete(ctx context.Context) (existed bool, err error) {
	return s.remove(ctx)
}

// DeleteGroup is like [Stream.Delete] for a group. Stop its consumers first: their next claim creates it again.
func (s *Stream) DeleteGroup(ctx context.Context, group string) (existed bool, err error) {
	return s.remove(ctx, group)
}

func (s *Stream) remove(ctx context.Context, group ...string) (bool, error) {
	var removed struct{ Deleted *bool }
	r := &request{method: http.MethodDelete, effect: unrepeatable, decode: decodeInto(&removed, func() bool { return removed.Deleted != nil })}
	err := s.execute(ctx, r, 0, group...)
	return err == nil && *removed.Deleted, err
}

// execute sends a request whose target is relative to the stream, or to its group if one is given.
func (s *Stream) execute(ctx context.Context, r *request, wait time.Duration, group ...string) error {
	var err *Error
	if wait < 0 || wait > streamWaitMax {
		err = invalid("a wait must be 0 to 60s")
	} else if wait > 0 {
		r.waitEnd = time.Now().Add(wait)
	}
	path := "/v1"
	for i, name := range append([]string{s.name}, group...) {
		if refused := checkKey(name); refused != nil {
			err = refused
		} else if changesInPath(name, s.client.hasPath) {
			// Through a proxy, the delete of the group ".." could delete the stream.
			err = invalid("a stream or group named %q cannot be a part of a path: a segment is empty, . or ..", name)
		}
		path += [...]string{"/streams/", "/groups/"}[i] + url.PathEscape(name)
	}
	if err != nil {
		return err.withOutcome(r.effect != reads, false)
	}
	r.target = path + r.target
	return s.client.execute(ctx, r)
}
