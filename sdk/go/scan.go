package ringfort

import (
	"cmp"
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

const (
	pageSizeDefault = 100
	pageSizeMax     = 10_000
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
	return paged(func(query url.Values) ([]Item, string, error) {
		page, err := c.scanOnce(ctx, options, query.Get("cursor"), staleness)
		return page.Items, page.Cursor, err
	})
}

// ItemPage is the result of [Client.ScanPage].
type ItemPage struct {
	Items []Item
	// Cursor continues the listing with the same options. It is empty on the last page.
	Cursor string
	_      struct{}
}

// ScanPage returns one page of [Client.Scan], for example for a web API. The cursor is empty for the first page. Each page except the
// last has PageSize items. A cursor is safe in a URL, reveals a key, and cannot lead outside the options.
func (c *Client) ScanPage(ctx context.Context, options ScanOptions, cursor string, staleness ...Option) (ItemPage, error) {
	// The cursor is a bound, because that of the server allows no other limit, and the server may end a page early.
	bound, err := base64.RawURLEncoding.DecodeString(cursor)
	limit := cmp.Or(options.PageSize, pageSizeDefault)
	switch {
	case err != nil || cursor != "" && len(bound) == 0:
		return ItemPage{}, invalid("the cursor is not one that ScanPage has returned")
	case limit < 0 || limit > pageSizeMax:
		return ItemPage{}, invalid("a page has 1 to %d items", pageSizeMax)
	case !options.Reverse:
		options.Start = max(options.Start, string(bound))
	case cursor != "":
		options.End = min(cmp.Or(options.End, string(bound)), string(bound))
	}
	// One more item shows whether another page follows.
	options.PageSize = min(limit+1, pageSizeMax)
	var page ItemPage
	for item, err := range c.Scan(ctx, options, staleness...) {
		if err != nil {
			return ItemPage{}, err
		}
		if len(page.Items) == limit {
			if options.Reverse {
				item = page.Items[limit-1]
			}
			page.Cursor = base64.RawURLEncoding.EncodeToString([]byte(item.Key))
			break
		}
		page.Items = append(page.Items, item)
	}
	return page, nil
}

func (c *Client) scanOnce(ctx context.Context, options ScanOptions, cursor string, staleness []Option) (ItemPage, error) {
	query, refused := consistency(staleness)
	if refused != nil {
		return ItemPage{}, refused
	}
	query.Set("encoding", "base64")
	c.setPrefix(query, options.Prefix)
	for name, bound := range map[string]string{"start": options.Start, "end": options.End} {
		if bound != "" {
			query.Set(name, c.prefix+bound)
		}
	}
	setUnlessZero(query, "reverse", options.Reverse)
	setUnlessZero(query, "keys_only", options.KeysOnly)
	setUnlessZero(query, "limit", options.PageSize)
	setUnlessZero(query, "cursor", cursor)
	var wire struct {
		Items  []wireItem
		Cursor string `json:"next_cursor"`
	}
	decode := decodeInto(&wire, func() bool { return wire.Items != nil })
	if err := c.execute(ctx, &request{operation: "scan", method: http.MethodGet, target: "/v1/kv?" + query.Encode(), decode: decode}); err != nil {
		return ItemPage{}, err
	}
	page := ItemPage{Items: make([]Item, len(wire.Items)), Cursor: wire.Cursor}
	for i, item := range wire.Items {
		page.Items[i] = item.item(c.unprefixed(string(item.Key)))
	}
	return page, nil
}

// setPrefix selects the keys with a prefix. It leaves out a key that equals the client's prefix, which has no name in this client.
func (c *Client) setPrefix(query url.Values, prefix string) {
	setUnlessZero(query, "prefix", c.prefix+prefix)
	if c.prefix != "" && prefix == "" {
		query.Set("start", c.prefix+"\x00")
	}
}

// Count returns the number of keys with a prefix. It is not a snapshot. Each page has its own timeout. It takes [Stale] and
// [MaxStaleness].
func (c *Client) Count(ctx context.Context, prefix string, options ...Option) (int64, error) {
	query, refused := consistency(options)
	if refused != nil {
		return 0, refused
	}
	c.setPrefix(query, prefix)
	for sum := int64(0); ; {
		var page struct {
			Count  *int64
			Cursor string `json:"next_cursor"`
		}
		decode := decodeInto(&page, func() bool { return page.Count != nil })
		if err := c.execute(ctx, &request{operation: "count", method: http.MethodGet, target: "/v1/count?" + query.Encode(), decode: decode}); err != nil {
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
			operation: "delete_prefix", method: http.MethodPost, target: "/v1/delete", effect: numbered, idempotencyKey: key,
			body:   fmt.Appendf(nil, `{"prefix_b64":"%s","cursor":%s}`, base64.StdEncoding.EncodeToString([]byte(c.prefix+prefix)), cursor),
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

// paged returns the elements of all pages of a listing. The query of fetch has the cursor. An error is the last element.
func paged[T any](fetch func(query url.Values) (elements []T, cursor string, err error)) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		for query := (url.Values{}); ; {
			elements, cursor, err := fetch(query)
			if err != nil {
				var none T
				yield(none, err)
				return
			}
			for _, element := range elements {
				if !yield(element, nil) {
					return
				}
			}
			if cursor == "" {
				return
			}
			query.Set("cursor", cursor)
		}
	}
}

func setUnlessZero[T comparable](query url.Values, name string, value T) {
	var zero T
	if value != zero {
		query.Set(name, fmt.Sprint(value))
	}
}
