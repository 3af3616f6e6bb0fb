package ringfort

import (
	"context"
	"iter"
	"net/http"
	"net/url"
	"time"
)

// GroupStart is where a new group begins. The zero value is the beginning of the stream.
type GroupStart struct{ wire any }

// StartAtEnd lets a new group receive only the messages that are appended later.
func StartAtEnd() GroupStart { return GroupStart{"end"} }

// StartAt lets a new group begin with the message that has this id.
func StartAt(id uint64) GroupStart { return GroupStart{id} }

// GroupConfig has the settings of a group.
type GroupConfig struct {
	// Start applies only if the call creates the group.
	Start GroupStart
	// MaxDeliveries is the number of deliveries after which an unfinished message is dead. Zero means no limit.
	MaxDeliveries uint64
	// Backoff is the delay before the second delivery of a message. It doubles with each delivery, up to an hour.
	Backoff time.Duration
	_       struct{}
}

// GroupMessage is a pending or dead message of a group. To get its value, read the stream after ID-1.
type GroupMessage struct {
	ID         uint64
	Deliveries uint64
	// Lease is what is left of the lease of a pending message.
	Lease time.Duration
	_     struct{}
}

// ConfigureGroup creates a group, or replaces its MaxDeliveries and Backoff. It also creates the stream if there is none.
// After a lost answer, created can be false although this call has created the group.
func (s *Stream) ConfigureGroup(ctx context.Context, group string, config GroupConfig) (created bool, err error) {
	body := map[string]any{}
	if config.Start.wire != nil {
		body["start"] = config.Start.wire
	}
	if config.MaxDeliveries > 0 {
		body["max_deliveries"] = config.MaxDeliveries
	}
	if config.Backoff < 0 {
		return false, s.errNegative("backoff")
	} else if config.Backoff > 0 {
		body["backoff"] = milliseconds(config.Backoff)
	}
	var answer struct{ Created *bool }
	decode := decodeInto(&answer, func() bool { return answer.Created != nil })
	err = s.write(ctx, &request{operation: "configure_group", method: http.MethodPut, decode: decode}, body, group)
	return err == nil && *answer.Created, err
}

// Pending lists the leased messages of a group. An error is the last element; it has [ErrKeyNotFound] for an unknown stream or group.
func (s *Stream) Pending(ctx context.Context, group string) iter.Seq2[GroupMessage, error] {
	return s.list(ctx, group, "pending")
}

// Dead lists the messages that have used up the MaxDeliveries of a group. Otherwise it is like [Stream.Pending].
func (s *Stream) Dead(ctx context.Context, group string) iter.Seq2[GroupMessage, error] {
	return s.list(ctx, group, "dead")
}

// Retry delivers up to 1,000 dead messages again, and counts their deliveries from zero. It reports for each id whether the message was
// dead. After a lost answer, that can be false although this call has retried the message.
func (s *Stream) Retry(ctx context.Context, group string, ids ...uint64) ([]bool, error) {
	v := s.decide(ctx, group, "retry", map[string]any{"ids": ids}, len(ids), ErrKeyNotFound)
	return v.accepted, v.err
}

// Discard ends up to 1,000 pending, waiting or dead messages for a group, without handling them. The result is as in [Stream.Retry].
func (s *Stream) Discard(ctx context.Context, group string, ids ...uint64) ([]bool, error) {
	v := s.decide(ctx, group, "discard", map[string]any{"ids": ids}, len(ids), ErrKeyNotFound)
	return v.accepted, v.err
}

func (s *Stream) list(ctx context.Context, group, route string) iter.Seq2[GroupMessage, error] {
	return paged(func(query url.Values) (messages []GroupMessage, cursor string, err error) {
		var page struct {
			Items []struct {
				ID, Deliveries uint64
				LeaseMs        uint64 `json:"lease_ms"`
			}
			Cursor string `json:"next_cursor"`
		}
		query.Set("limit", "1000")
		decode := decodeInto(&page, func() bool { return page.Items != nil })
		err = s.execute(ctx, &request{operation: route, method: http.MethodGet, target: "/" + route + "?" + query.Encode(), decode: decode}, 0, group)
		for _, item := range page.Items {
			messages = append(messages, GroupMessage{ID: item.ID, Deliveries: item.Deliveries, Lease: durationOf(item.LeaseMs)})
		}
		return messages, page.Cursor, err
	})
}
