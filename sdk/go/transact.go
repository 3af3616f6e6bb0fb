package ringfort

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// No further run of a function begins after rerunTime. Tests shorten it.
var rerunTime = 30 * time.Second

const (
	rerunPauseFirst = 2 * time.Millisecond
	rerunPauseMax   = 200 * time.Millisecond
)

// Tx records the reads of one run of [Client.Transact], and keeps its writes until the commit. It is safe for concurrent use during that run.
type Tx struct {
	client   *Client
	mu       sync.Mutex
	reads    map[string]Result
	writes   map[string]txWrite
	messages []Op
	required []Check
}

type txWrite struct {
	op      Op
	value   []byte // nil for a delete
	options []Option
}

// Transact runs a function, and commits its writes if no key that it has read has changed. Otherwise it runs the function again, for up
// to 30 s. So the function should have no other effects.
//
// The function may see reads from different moments. Its error is returned only if they were consistent. After an unknown outcome it
// does not run again. After 30 s of conflicts, the error is that of the last conflict, and names its key.
func (c *Client) Transact(ctx context.Context, function func(tx *Tx) error) error {
	return c.rerun(ctx, func() (bool, error) {
		tx := &Tx{client: c, reads: map[string]Result{}, writes: map[string]txWrite{}}
		own := function(tx)
		if isConflict, err := tx.finish(ctx, own == nil); err != nil {
			return isConflict, err
		}
		return false, own
	})
}

// DeleteKey is returned, unwrapped, by the function of [Client.Update] to delete the key. No call fails with it.
var DeleteKey = errors.New("ringfort: delete the key of this update")

// Update replaces the value of a key by the result of a function, and returns that result. The time to live stays. If the key has
// changed meanwhile, the function runs again, as in [Client.Transact].
//
// If the function returns the error [DeleteKey], the key is deleted and the result is nil. Any other error leaves the key as it is, and
// is returned. A nil value without an error fails with [ErrInvalidArgument].
func (c *Client) Update(ctx context.Context, key string, function func(value []byte, found bool) (next []byte, err error)) ([]byte, error) {
	var written []byte
	err := c.rerun(ctx, func() (bool, error) {
		item, found, err := c.Get(ctx, key)
		if own := new(Error); errors.As(err, &own) {
			return false, own.withOutcome(true, false)
		}
		next, err := function(item.Value, found)
		switch {
		case err == DeleteKey && !found:
			return false, nil
		case err == DeleteKey:
			_, err = c.Delete(ctx, key, IfVersion(item.Version))
		case err != nil:
			return false, err
		case next == nil:
			return false, invalid("the function of Update has returned nil, nil; return the new value, []byte{} for an empty value, "+
				"or the error ringfort.DeleteKey to delete the key").withOutcome(true, false).withKey(key)
		default:
			if _, err = c.Put(ctx, key, next, KeepTTL(), IfVersion(item.Version)); err == nil {
				written = bytes.Clone(next)
			}
		}
		var own *Error
		if !errors.As(err, &own) || own.Code != ErrPreconditionFailed || own.Outcome == Unknown {
			return false, err
		}
		return true, err
	})
	return written, err
}

func (c *Client) rerun(ctx context.Context, run func() (isConflict bool, err error)) error {
	end := time.Now().Add(rerunTime)
	for runs, bound := 1, rerunPauseFirst; ; runs, bound = runs+1, min(2*bound, rerunPauseMax) {
		isConflict, err := run()
		var conflict *Error
		if !isConflict || !errors.As(err, &conflict) {
			return err
		}
		if time.Now().After(end) {
			last := *conflict
			last.Message += fmt.Sprintf("; gave up after %.0f s of conflicts with other clients, in run %d, on the key %q", rerunTime.Seconds(), runs, last.Key)
			return &last
		}
		if !sleep(ctx, rand.N(bound)) {
			return ended(ctx).withOutcome(true, false)
		}
	}
}

// Get returns the value that this run has written or read before, or else the present one.
func (tx *Tx) Get(ctx context.Context, key string) (value []byte, found bool, err error) {
	values, err := tx.GetMany(ctx, key)
	value, found = values[key]
	return value, found, err
}

// GetMany is [Tx.Get] for several keys in one request. Absent keys are not in the map.
func (tx *Tx) GetMany(ctx context.Context, keys ...string) (map[string][]byte, error) {
	results, err := tx.fetch(ctx, keys)
	if err != nil {
		return nil, err
	}
	tx.mu.Lock()
	defer tx.mu.Unlock()
	for _, result := range results {
		if _, wasRead := tx.reads[result.Key]; !wasRead {
			tx.reads[result.Key] = result
		}
	}
	values := map[string][]byte{}
	for _, key := range keys {
		value := tx.reads[key].Value
		if write, wasWritten := tx.writes[key]; wasWritten {
			value = write.value
		}
		if value != nil {
			values[key] = bytes.Clone(value)
		}
	}
	return values, nil
}

// fetch reads the keys that this run does not know yet.
func (tx *Tx) fetch(ctx context.Context, keys []string) ([]Result, error) {
	var ops []Op
	tx.mu.Lock()
	for _, key := range slices.Compact(slices.Sorted(slices.Values(keys))) {
		_, wasRead := tx.reads[key]
		if _, wasWritten := tx.writes[key]; !wasRead && !wasWritten {
			ops = append(ops, OpGet(key))
		}
	}
	tx.mu.Unlock()
	if len(ops) == 1 {
		result := tx.client.do(ctx, ops[0])
		return []Result{result}, result.Err
	}
	return tx.client.Txn(ctx, nil, ops)
}

// Put sets a key at the commit. It takes [TTL] or [KeepTTL]. With KeepTTL, the commit fails if the key is absent and this run has not
// read it. The function does not run again for that.
func (tx *Tx) Put(key string, value []byte, options ...Option) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	op := OpPut(key, value, options...)
	if earlier, wasWritten := tx.writes[key]; wasWritten && op.err == nil && op.options.kinds&takesKeepTTL != 0 {
		// Only the last write of a key is sent, so it takes over the time to live of the one before.
		isTTL := func(option Option) bool { return option.kind&takesTTL != 0 }
		options = slices.DeleteFunc(slices.Clone(options), isTTL)
		if at := slices.IndexFunc(earlier.options, isTTL); at >= 0 {
			options = append(options, earlier.options[at])
		}
		op = OpPut(key, value, options...)
	}
	tx.replaceWrite(key, txWrite{op, append([]byte{}, value...), slices.Clone(options)})
}

// Delete removes a key at the commit.
func (tx *Tx) Delete(key string) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	tx.replaceWrite(key, txWrite{op: OpDelete(key)})
}

// replaceWrite needs the mutex. The condition of an earlier write of the key stays as a check, and its refusal still fails the commit.
func (tx *Tx) replaceWrite(key string, write txWrite) {
	earlier := tx.writes[key]
	for _, option := range earlier.options {
		if option.kind == takesCondition {
			tx.required = append(tx.required, Check{key, option})
		}
	}
	write.op.err = cmp.Or(earlier.op.err, write.op.err)
	tx.writes[key] = write
}

// Publish sends a message to a channel at the commit.
func (tx *Tx) Publish(channel string, value []byte) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	tx.messages = append(tx.messages, OpPublish(channel, value))
}

// Append adds a message to a stream at the commit. It takes [TTL] and [Delay].
func (tx *Tx) Append(stream string, value []byte, options ...Option) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	tx.messages = append(tx.messages, OpAppend(stream, value, options...))
}

// Require lets the commit fail unless a check holds, such as [Lock.Check]. The function does not run again for that.
func (tx *Tx) Require(check Check) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	tx.required = append(tx.required, check)
}

// finish checks the reads, and applies the rest if commits is set. After a conflict, nothing was applied.
func (tx *Tx) finish(ctx context.Context, commits bool) (isConflict bool, err error) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	var checks []Check
	var ops []Op
	for _, key := range slices.Sorted(maps.Keys(tx.reads)) {
		checks = append(checks, Check{key, IfVersion(tx.reads[key].Version)})
	}
	if commits {
		for _, key := range slices.Sorted(maps.Keys(tx.writes)) {
			ops = append(ops, tx.writes[key].op)
		}
		checks, ops = append(checks, tx.required...), append(ops, tx.messages...)
	}
	if len(ops) == 0 && len(checks) == len(tx.reads) && len(checks) <= 1 {
		// One read is a snapshot.
		return false, nil
	}
	_, err = tx.client.Txn(ctx, checks, ops)
	var own *Error
	if !errors.As(err, &own) || own.Outcome == Unknown {
		return false, err
	}
	isOutdated := own.Code == ErrPreconditionFailed && own.FailedCheck != nil && *own.FailedCheck < len(tx.reads)
	isLocked := own.Code == ErrConflict && own.Key != ""
	return isOutdated || isLocked, err
}
