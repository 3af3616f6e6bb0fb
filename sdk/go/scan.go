package ringfort

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"net/url"
	"strconv"
)

// ScanOptions select the items of [Client.Scan]. The zero value selects all.
type ScanOptions struct {
	Prefix string
	// Start is the lowest key, and End the first one that is left out, also with Reverse. An empty one is no bound.
	Start, End string
	Reverse    bool
	KeysOnly   bool
	// PageSize is the most items of a request: up to 10,000. Zero means 100.
	PageSize int
}

// Scan lists keys in byte order. It is not a snapshot. Each page has its own timeout. An error is the last element.
// It takes [Stale] and [MaxStaleness].
func (c *Client) Scan(ctx context.Context, options ScanOptions, staleness ...Option) iter.Seq2[Item, error] {
	return func(yield func(Item, error) bool) {
		query, refused := consistency(staleness)
		if refused != nil {
			yield(Item{}, refused)
			return
		}
		query.Set("encoding", "base64")
		setUnlessZero(query, "prefix", options.Prefix)
		setUnlessZero(query, "start", options.Start)
		setUnlessZero(query, "end", options.End)
		setUnlessZero(query, "reverse", options.Reverse)
		setUnlessZero(query, "keys_only", options.KeysOnly)
		setUnlessZero(query, "limit", options.PageSize)
		for {
			var page struct {
				Items  []wireItem
				Cursor string `json:"next_cursor"`
			}
			decode := decodeInto(&page, func() bool { return page.Items != nil })
			if err := c.execute(ctx, &request{method: http.MethodGet, target: "/v1/kv?" + query.Encode(), decode: decode}); err != nil {
				yield(Item{}, err)
				return
			}
			for _, item := range page.Items {
				if !yield(item.item(string(item.Key)), nil) {
					return
				}
			}
			if page.Cursor == "" {
				return
			}
			query.Set("cursor", page.Cursor)
		}
	}
}

// Count returns the number of keys with a prefix. It is not a snapshot. Each page has its own timeout. It takes [Stale] and
// [MaxStaleness].
func (c *Client) Count(ctx context.Context, prefix string, options ...Option) (int64, error) {
	query, refused := consistency(options)
	if refused != nil {
		return 0, refused
	}
	query.Set("prefix", prefix)
	for sum := int64(0); ; {
		var page struct {
			Count  *int64
			Cursor string `json:"next_cursor"`
		}
		decode := decodeInto(&page, func() bool { return page.Count != nil })
		if err := c.execute(ctx, &request{method: http.MethodGet, target: "/v1/count?" + query.Encode(), decode: decode}); err != nil {
			return 0, err
		}
		if sum += *page.Count; page.Cursor == "" {
			return sum, nil
		}
		query.Set("cursor", page.Cursor)
	}
}

// DeletePrefix deletes the keys with a prefix, which cannot be empty, and returns their number. It takes [IdempotencyKey].
//
// It is not atomic: a key that is written meanwhile may stay. Each page has its own timeout. If a page fails after keys were deleted,
// their number is returned too, and the outcome is unknown.
func (c *Client) DeletePrefix(ctx context.Context, prefix string, options ...Option) (int64, error) {
	chosen, refused := choose(options, takesIdempotencyKey)
	if refused == nil && prefix == "" {
		refused = invalid("an empty prefix would delete all keys")
	}
	if refused != nil {
		return 0, refused.withOutcome(true, false)
	}
	key, cursor, sum := chosen.idempotencyKey, "null", int64(0)
	for {
		var page struct {
			Deleted *int64
			Cursor  string `json:"next_cursor"`
		}
		err := c.execute(ctx, &request{
			method: http.MethodPost, target: "/v1/delete", effect: numbered, idempotencyKey: key,
			body:   fmt.Appendf(nil, `{"prefix_b64":"%s","cursor":%s}`, base64.StdEncoding.EncodeToString([]byte(prefix)), cursor),
			decode: decodeInto(&page, func() bool { return page.Deleted != nil }),
		})
		if own := new(Error); errors.As(err, &own) {
			return sum, own.withOutcome(true, sum > 0 || own.Outcome == Unknown)
		}
		if sum += *page.Deleted; page.Cursor == "" {
			return sum, nil
		}
		cursor = strconv.Quote(page.Cursor)
		if key != "" {
			// Each page needs a key of its own, and the same one when the program repeats the call.
			key = fmt.Sprintf("%x", sha256.Sum256([]byte(key)))
		}
	}
}

func setUnlessZero[T comparable](query url.Values, name string, value T) {
	var zero T
	if value != zero {
		query.Set(name, fmt.Sprint(value))
	}
}
