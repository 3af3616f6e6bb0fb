package ringfort

import (
	"context"
	"iter"
	"net/http"
	"net/url"
	"slices"
	"time"
)

// StreamDetails describes a stream.
type StreamDetails struct {
	Name            string
	Messages, Bytes uint64
	// FirstID, LastID and Generation are as in [Page].
	FirstID, LastID, Generation uint64
	Retain                      Retention
	// Delayed counts the messages whose [Delay] has not passed.
	Delayed uint64
	Groups  []GroupDetails
	_       struct{}
}

// GroupDetails describes a group of a stream.
type GroupDetails struct {
	Name string
	// Backlog counts the messages that were never delivered, Pending those that are leased, Waiting those that were given back, and
	// Dead those that have used up MaxDeliveries.
	Backlog, Pending, Waiting, Dead uint64
	// Delayed is the part of Backlog whose [Delay] has not passed.
	Delayed uint64
	// Missed counts the messages that expired or were trimmed before the group had finished them.
	Missed uint64
	// OldestWaiting says for how long the oldest deliverable message has been deliverable.
	OldestWaiting time.Duration
	// MaxDeliveries, Backoff and Jitter are as in [GroupSettings].
	MaxDeliveries uint64
	Backoff       time.Duration
	Jitter        bool
	_             struct{}
}

// Info returns all that the cluster knows about the stream and its groups. A stream that does not exist is not an error.
func (s *Stream) Info(ctx context.Context) (details StreamDetails, found bool, err error) {
	var wire wireStream
	decode := decodeInto(&wire, func() bool { return !wire.isIncomplete() })
	err = s.execute(ctx, &request{operation: "info", mayBeAbsent: true, method: http.MethodGet, target: "/info", decode: decode}, 0)
	switch {
	case err == nil:
		return wire.details(s.name), true, nil
	case codeOf(err) == ErrKeyNotFound:
		return StreamDetails{}, false, nil
	}
	return StreamDetails{}, false, err
}

// Describe is another name of [Stream.Info].
func (s *Stream) Describe(ctx context.Context) (details StreamDetails, found bool, err error) {
	return s.Info(ctx)
}

// Streams lists the streams with a prefix, in the order of their names. Each page has its own timeout. An error is the last element.
func (c *Client) Streams(ctx context.Context, prefix string) iter.Seq2[StreamDetails, error] {
	return paged(func(query url.Values) (streams []StreamDetails, cursor string, err error) {
		var page struct {
			Streams []wireStream
			Cursor  string `json:"next_cursor"`
		}
		query.Set("encoding", "base64")
		setUnlessZero(query, "prefix", c.prefix+prefix)
		decode := decodeInto(&page, func() bool {
			return page.Streams != nil && !slices.ContainsFunc(page.Streams, wireStream.isIncomplete)
		})
		err = c.execute(ctx, &request{operation: "streams", method: http.MethodGet, target: "/v1/streams?" + query.Encode(), decode: decode})
		for _, stream := range page.Streams {
			streams = append(streams, stream.details(c.unprefixed(stream.text())))
		}
		return streams, page.Cursor, err
	})
}

// wireName is a name in either of its encodings.
type wireName struct {
	Name      string
	NameBytes []byte `json:"name_b64"`
}

func (w wireName) text() string { return w.Name + string(w.NameBytes) }

// wireStream is a stream in JSON.
type wireStream struct {
	wireName
	Messages, Bytes, Generation, Delayed uint64
	FirstID                              uint64 `json:"first_id"`
	LastID                               uint64 `json:"last_id"`
	Retain                               Retention
	Groups                               []wireGroup
}

// wireGroup is a group in JSON.
type wireGroup struct {
	wireName
	Backlog, Pending, Waiting, Dead, Missed uint64
	Delayed                                 *uint64
	Jitter                                  bool
	OldestWaitingMs                         uint64 `json:"oldest_waiting_ms"`
	MaxDeliveries                           uint64 `json:"max_deliveries"`
	BackoffMs                               uint64 `json:"backoff_ms"`
}

// isIncomplete keeps a count that the answer lacks from being reported as zero.
func (w wireStream) isIncomplete() bool {
	return w.Retain == "" || w.Groups == nil || slices.ContainsFunc(w.Groups, func(g wireGroup) bool { return g.Delayed == nil })
}

func (w wireStream) details(name string) StreamDetails {
	details := StreamDetails{
		Name: name, Messages: w.Messages, Bytes: w.Bytes, FirstID: w.FirstID, LastID: w.LastID, Generation: w.Generation,
		Retain: w.Retain, Delayed: w.Delayed,
	}
	for _, g := range w.Groups {
		details.Groups = append(details.Groups, GroupDetails{
			Name: g.text(), Backlog: g.Backlog, Pending: g.Pending, Waiting: g.Waiting, Dead: g.Dead, Missed: g.Missed,
			OldestWaiting: durationOf(g.OldestWaitingMs), MaxDeliveries: g.MaxDeliveries, Backoff: durationOf(g.BackoffMs),
			Delayed: *g.Delayed, Jitter: g.Jitter,
		})
	}
	return details
}
