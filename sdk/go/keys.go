package ringfort

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Get reads a key. An absent key is not an error. It takes [Stale] and [MaxStaleness].
func (c *Client) Get(ctx context.Context, key string, options ...Option) (item Item, found bool, err error) {
	query, refused := consistency(options)
	if refused != nil {
		return Item{}, false, refused
	}
	op := OpGet(key)
	if len(query) > 0 && op.err == nil && !changesInPath(c.prefix+key, c.hasPath) {
		return c.getStale(ctx, key, query)
	}
	result := c.do(ctx, op)
	return result.Item, result.Found, result.Err
}

// GetJSON reads a key like [Client.Get], and decodes its value with [json.Unmarshal]. For an absent key, into stays as it is.
// A value that is not valid UTF-8 is an error.
func (c *Client) GetJSON(ctx context.Context, key string, into any, options ...Option) (item Item, found bool, err error) {
	if item, found, err = c.Get(ctx, key, options...); found {
		err = unmarshal(item.Value, into)
	}
	return item, found, err
}

// Put sets a key, and returns its new version. It takes [TTL] or [KeepTTL], a condition, and [IdempotencyKey].
// A nil value is refused; the empty value is []byte{}.
func (c *Client) Put(ctx context.Context, key string, value []byte, options ...Option) (version uint64, err error) {
	result := c.do(ctx, OpPut(key, value, options...))
	return result.Version, result.Err
}

// PutJSON encodes a value with [json.Marshal], and puts it.
func (c *Client) PutJSON(ctx context.Context, key string, value any, options ...Option) (version uint64, err error) {
	encoded, err := json.Marshal(value)
	if err != nil {
		return 0, &Error{Code: ErrInvalidArgument, Message: err.Error(), Outcome: NotApplied, Key: key, cause: err}
	}
	return c.Put(ctx, key, encoded, options...)
}

// Delete removes a key, and reports whether it existed. It takes a condition and [IdempotencyKey].
func (c *Client) Delete(ctx context.Context, key string, options ...Option) (existed bool, err error) {
	result := c.do(ctx, OpDelete(key, options...))
	return result.Found, result.Err
}

// Increment adds to the decimal number in a key, and returns the sum. An absent key counts as 0. It takes [Min], [Max], [TTL],
// a condition, and [IdempotencyKey].
func (c *Client) Increment(ctx context.Context, key string, by int64, options ...Option) (int64, error) {
	result := c.do(ctx, OpIncrement(key, by, options...))
	return result.Number, result.Err
}

// Expire sets the time to live of a key, and returns its new version. It fails with [ErrKeyNotFound] if the key is absent. It takes
// a condition and [IdempotencyKey].
func (c *Client) Expire(ctx context.Context, key string, ttl time.Duration, options ...Option) (version uint64, err error) {
	result := c.do(ctx, OpExpire(key, ttl, options...))
	return result.Version, result.Err
}

// Persist removes the time to live of a key. Otherwise it is like [Client.Expire].
func (c *Client) Persist(ctx context.Context, key string, options ...Option) (version uint64, err error) {
	result := c.do(ctx, OpPersist(key, options...))
	return result.Version, result.Err
}

// Publish sends a message to all subscribers of a channel, and returns its version. It takes [IdempotencyKey].
func (c *Client) Publish(ctx context.Context, channel string, value []byte, options ...Option) (version uint64, err error) {
	result := c.do(ctx, OpPublish(channel, value, options...))
	return result.Version, result.Err
}

func (c *Client) getStale(ctx context.Context, key string, query url.Values) (Item, bool, error) {
	var found wireItem
	decode := func(a answer) (err error) {
		// A proxy may have made the tag weak.
		tag := strings.Trim(strings.TrimPrefix(a.header.Get("ETag"), "W/"), `"`)
		found.Value = a.body
		found.Version, err = strconv.ParseUint(tag, 10, 64)
		if ttl := a.header.Get("Ringfort-Ttl-Ms"); ttl != "" && err == nil {
			found.TTLMs = new(uint64)
			*found.TTLMs, err = strconv.ParseUint(ttl, 10, 64)
		}
		return err
	}
	err := c.execute(ctx, &request{
		operation: "get", key: key, mayBeAbsent: true,
		method: http.MethodGet, target: "/v1/kv/" + url.PathEscape(c.prefix+key) + "?" + query.Encode(), decode: decode,
	})
	switch {
	case err == nil:
		return found.item(key), true, nil
	case codeOf(err) == ErrKeyNotFound:
		return Item{Key: key}, false, nil
	}
	return Item{Key: key}, false, err
}

// changesInPath reports whether a proxy may change this name in a path. Any may remove "." and "..". One that strips its own path may
// also decode "/", and then remove such segments and empty ones.
func changesInPath(name string, hasPath bool) bool {
	isRemoved := func(segment string) bool { return segment == "" || segment == "." || segment == ".." }
	return isRemoved(name) || hasPath && slices.ContainsFunc(strings.Split(name, "/"), isRemoved)
}
