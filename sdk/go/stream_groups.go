package ringfort

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"math/rand/v2"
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

// These values of a [GroupConfig] remove a setting.
const (
	NoLimit   uint64        = math.MaxUint64 // as MaxDeliveries: a message is delivered until it is finished
	NoBackoff time.Duration = -1             // as Backoff: the group does not delay the next delivery
)

// GroupConfig has the changes of [Stream.ConfigureGroup]. A field with its zero value keeps the group's setting. A new group has no limit,
// no backoff and no jitter.
type GroupConfig struct {
	// Start applies only if the call creates the group.
	Start GroupStart
	// MaxDeliveries is the number of deliveries after which an unfinished message is dead. [NoLimit] removes the limit.
	MaxDeliveries uint64
	// Backoff is the delay before the second delivery of a message. It doubles with each delivery, up to an hour. [NoBackoff] removes it.
	Backoff time.Duration
	// Jitter spreads each backoff between half and all of its length, so that jobs that failed together do not return together.
	// NoJitter turns that off.
	Jitter, NoJitter bool
	_                struct{}
}

// GroupSettings are the settings of a group after [Stream.ConfigureGroup].
type GroupSettings struct {
	// Created says whether the call has created the group. After a lost answer, it can be false although the call did.
	Created bool
	// MaxDeliveries, Backoff and Jitter are as in [GroupConfig]. Each is zero if the group lacks that setting.
	MaxDeliveries uint64
	Backoff       time.Duration
	Jitter        bool
	_             struct{}
}

// GroupMessage is an unfinished message of a group. To get its value, read after ID-1 with [Stream.ReadGeneration] and the generation 0.
type GroupMessage struct {
	ID         uint64
	Deliveries uint64
	// Lease is what is left of the lease of a pending message.
	Lease time.Duration
	// Delay is what is left of the delay of a waiting or delayed message.
	Delay time.Duration
	// Error and FailedAt describe the last failure of a waiting or dead message. Each is zero if the cluster has not recorded it.
	Error    string
	FailedAt time.Time
	_        struct{}
}

// ConfigureGroup changes the settings that config names, keeps the others, and returns all of them. It creates the group and the stream
// if they do not exist. It needs Ringfort 0.5.0.
func (s *Stream) ConfigureGroup(ctx context.Context, group string, config GroupConfig) (GroupSettings, error) {
	body := map[string]any{}
	if config.Start.wire != nil {
		body["start"] = config.Start.wire
	}
	if config.MaxDeliveries == NoLimit {
		body["max_deliveries"] = "none"
	} else if config.MaxDeliveries > 0 {
		body["max_deliveries"] = config.MaxDeliveries
	}
	if config.Backoff < 0 && config.Backoff != NoBackoff {
		return GroupSettings{}, s.errNegative("backoff")
	} else if config.Backoff != 0 {
		body["backoff"] = milliseconds(max(config.Backoff, 0))
	}
	if config.Jitter && config.NoJitter {
		return GroupSettings{}, s.refuse("Jitter and NoJitter contradict each other")
	} else if config.Jitter || config.NoJitter {
		body["jitter"] = config.Jitter
	}
	var answer struct {
		Created       *bool
		MaxDeliveries uint64 `json:"max_deliveries"`
		BackoffMs     uint64 `json:"backoff_ms"`
		Jitter        bool
	}
	decode := decodeInto(&answer, func() bool { return answer.Created != nil })
	if err := s.write(ctx, &request{operation: "configure_group", method: http.MethodPatch, decode: decode}, body, group); err != nil {
		if own := new(Error); errors.As(err, &own) && own.Code == ErrMethodNotAllowed {
			own.Message += "; ConfigureGroup needs Ringfort 0.5.0, so upgrade the nodes and routers"
		}
		return GroupSettings{}, err
	}
	return GroupSettings{Created: *answer.Created, MaxDeliveries: answer.MaxDeliveries, Backoff: durationOf(answer.BackoffMs), Jitter: answer.Jitter}, nil
}

// Pending lists the leased messages of a group. An error is the last element; it has [ErrKeyNotFound] for an unknown stream or group.
func (s *Stream) Pending(ctx context.Context, group string) iter.Seq2[GroupMessage, error] {
	return s.list(ctx, group, "pending")
}

// Dead lists the messages that have used up the MaxDeliveries of a group. Otherwise it is like [Stream.Pending].
func (s *Stream) Dead(ctx context.Context, group string) iter.Seq2[GroupMessage, error] {
	return s.list(ctx, group, "dead")
}

// Waiting lists the messages that have failed and will be delivered again, the earliest first. Otherwise it is like [Stream.Pending].
func (s *Stream) Waiting(ctx context.Context, group string) iter.Seq2[GroupMessage, error] {
	return s.list(ctx, group, "waiting")
}

// Delayed lists the messages whose [Delay] has not passed, the earliest first. Otherwise it is like [Stream.Pending].
func (s *Stream) Delayed(ctx context.Context, group string) iter.Seq2[GroupMessage, error] {
	return s.list(ctx, group, "delayed")
}

// Backlog lists the messages that are ready and were never delivered. Otherwise it is like [Stream.Pending].
func (s *Stream) Backlog(ctx context.Context, group string) iter.Seq2[GroupMessage, error] {
	return s.list(ctx, group, "backlog")
}

// Retry delivers up to 1,000 dead messages again, and counts their deliveries from zero. It reports for each id whether the message was
// dead. After a lost answer, that can be false although this call has retried the message.
func (s *Stream) Retry(ctx context.Context, group string, ids ...uint64) ([]bool, error) {
	v := s.decide(ctx, group, "retry", map[string]any{"ids": ids}, len(ids), ErrKeyNotFound)
	return v.accepted, v.err
}

// Discard ends up to 1,000 pending, waiting, delayed or dead messages for a group, without handling them. The result is as in [Stream.Retry].
func (s *Stream) Discard(ctx context.Context, group string, ids ...uint64) ([]bool, error) {
	v := s.decide(ctx, group, "discard", map[string]any{"ids": ids}, len(ids), ErrKeyNotFound)
	return v.accepted, v.err
}

// RetryAll is [Stream.Retry] for all dead messages, and returns their number. It takes [IdempotencyKey]. On a very long list the call can
// time out after a part of its work; then call it again.
func (s *Stream) RetryAll(ctx context.Context, group string, options ...Option) (uint64, error) {
	return s.decideAll(ctx, group, "retry", options)
}

// DiscardAll is [Stream.Discard] for all dead messages. Otherwise it is like [Stream.RetryAll].
func (s *Stream) DiscardAll(ctx context.Context, group string, options ...Option) (uint64, error) {
	return s.decideAll(ctx, group, "discard", options)
}

func (s *Stream) decideAll(ctx context.Context, group, route string, options []Option) (uint64, error) {
	given, refused := choose(options, takesIdempotencyKey)
	if refused != nil {
		return 0, refused.withOutcome(true, false).withKey(s.name)
	}
	var answer struct{ Count *uint64 }
	decode := decodeInto(&answer, func() bool { return answer.Count != nil })
	// Without a key, the retry after a lost answer would not count the messages of the first attempt.
	key := cmp.Or(given.idempotencyKey, fmt.Sprintf("%016x%016x", rand.Uint64(), rand.Uint64()))
	r := &request{operation: route + "_all", method: http.MethodPost, target: "/" + route, idempotencyKey: key, decode: decode}
	if err := s.write(ctx, r, map[string]any{"all": true}, group); err != nil {
		return 0, err
	}
	return *answer.Count, nil
}

func (s *Stream) list(ctx context.Context, group, route string) iter.Seq2[GroupMessage, error] {
	return paged(func(query url.Values) (messages []GroupMessage, cursor string, err error) {
		var page struct {
			Items []struct {
				ID, Deliveries uint64
				LeaseMs        uint64 `json:"lease_ms"`
				DelayMs        uint64 `json:"delay_ms"`
				Error          string
				FailedAt       time.Time `json:"failed_at"`
			}
			Cursor string `json:"next_cursor"`
		}
		query.Set("limit", "1000")
		decode := decodeInto(&page, func() bool { return page.Items != nil })
		err = s.execute(ctx, &request{operation: route, method: http.MethodGet, target: "/" + route + "?" + query.Encode(), decode: decode}, 0, group)
		for _, item := range page.Items {
			messages = append(messages, GroupMessage{
				ID: item.ID, Deliveries: item.Deliveries, Lease: durationOf(item.LeaseMs), Delay: durationOf(item.DelayMs),
				Error: item.Error, FailedAt: item.FailedAt,
			})
		}
		return messages, page.Cursor, err
	})
}
