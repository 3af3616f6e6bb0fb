package ringfort

import (
	"context"
	"errors"
	"iter"
	"maps"
	"slices"
)

// GetMany reads any number of keys, in as many batches as they need. Absent keys are not in the map. It is not a snapshot. Each batch
// has its own timeout, and the call fails if any get fails.
func (c *Client) GetMany(ctx context.Context, keys ...string) (map[string]Item, error) {
	ops := make([]Op, len(keys))
	for i, key := range keys {
		if ops[i] = OpGet(key); ops[i].err != nil {
			return nil, ops[i].err.withKey(key)
		}
	}
	items := make(map[string]Item, len(keys))
	for part := range c.split(ops) {
		results, err := c.Batch(ctx, part)
		if results == nil {
			return nil, err
		}
		for i, result := range results {
			if codeOf(result.Err) == ErrTooLarge {
				// The values of a batch share one limit.
				result = c.doUngathered(ctx, part[i])
			}
			if result.Err != nil {
				return nil, result.Err
			}
			if result.Found {
				items[result.Key] = result.Item
			}
		}
	}
	return items, nil
}

// PutMany sets any number of keys, in as many batches as they need. It takes [TTL], or [KeepTTL] if all keys exist. Each batch has its
// own timeout.
//
// It is not atomic, and ends with the first batch in which a put fails. The outcome is then unknown if any key may have been written.
func (c *Client) PutMany(ctx context.Context, values map[string][]byte, options ...Option) error {
	if _, refused := choose(options, takesTTL|takesKeepTTL); refused != nil {
		return refused.withOutcome(true, false)
	}
	ops := make([]Op, len(values))
	for i, key := range slices.Sorted(maps.Keys(values)) {
		if ops[i] = OpPut(key, values[key], options...); ops[i].err != nil {
			return ops[i].err.withOutcome(true, false).withKey(key)
		}
	}
	mayHaveWritten := false
	for part := range c.split(ops) {
		results, err := c.Batch(ctx, part)
		for _, result := range results {
			mayHaveWritten = mayHaveWritten || result.Err == nil || errors.Is(result.Err, ErrUnknownOutcome)
			if err == nil {
				err = result.Err
			}
		}
		if own := new(Error); errors.As(err, &own) {
			return own.amongWrites(mayHaveWritten)
		}
	}
	return nil
}

// split returns parts of the size of a gathered batch. A larger operation is a part of its own.
func (c *Client) split(ops []Op) iter.Seq[[]Op] {
	return func(yield func([]Op) bool) {
		for rest := ops; len(rest) > 0; {
			count, size := 1, c.opBytes(rest[0])
			for ; count < min(len(rest), gatherOpsMax); count++ {
				if size += c.opBytes(rest[count]); size > gatherBytesMax {
					break
				}
			}
			if !yield(rest[:count]) {
				return
			}
			rest = rest[count:]
		}
	}
}
