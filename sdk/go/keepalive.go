package ringfort

import (
	"bytes"
	"context"
	"sync"
	"time"
)

// KeptKey is a key whose time to live the client renews. It is safe for concurrent use.
type KeptKey struct {
	holder *holder
	cancel context.CancelFunc
	done   chan struct{}

	mu  sync.Mutex
	err error
}

// KeepAlive puts a key, and renews its time to live after each third of that time, for example to register a service. The time to live
// is 1 s to 1 day. The context limits only the first put.
//
// If the key has expired in an outage or was deleted, the client puts it again. If another client has stored a different value, that
// value stays, and [KeptKey.Err] has [ErrPreconditionFailed]. If the client is closed first, the key is left to expire.
func (c *Client) KeepAlive(ctx context.Context, key string, value []byte, ttl time.Duration) (*KeptKey, error) {
	if ttl < lockTTLMin || ttl > lockTTLMax {
		return nil, invalid("the time to live of a key that is kept alive must be 1s to 1d").withOutcome(true, false).withKey(key)
	}
	sent := stampNow()
	if _, err := c.Put(ctx, key, value, TTL(ttl)); err != nil {
		return nil, err
	}
	if !c.enter() {
		return nil, interruption(nil, errClosed).err.withOutcome(true, true).withKey(key)
	}
	life, cancel := c.bind(context.WithoutCancel(ctx))
	k := &KeptKey{holder: &holder{client: c, key: key, value: bytes.Clone(value), ttl: ttl}, cancel: cancel, done: make(chan struct{})}
	go func() {
		defer c.tasks.Done()
		defer close(k.done)
		k.renew(life, sent)
	}()
	return k, nil
}

// Err returns the error of the latest renewal, or nil if that has succeeded. It has [ErrCancelled] once the renewals have ended.
func (k *KeptKey) Err() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.err
}

// Close ends the renewals, and deletes the key unless it has another value. After an error, call it again, or let the key expire.
func (k *KeptKey) Close() error {
	k.cancel()
	<-k.done
	h := k.holder
	if err := h.client.doUngathered(context.Background(), OpDelete(h.key, IfValue(h.value))).Err; codeOf(err) != ErrPreconditionFailed {
		return err
	}
	return nil
}

func (k *KeptKey) renew(ctx context.Context, sent stamp) {
	h := k.holder
	for pause := h.ttl / 3; nap(ctx, func() time.Duration { return pause - sent.age() }); {
		sent = stampNow()
		// Unlike with a lock, a late renewal still counts, so the call has the whole timeout.
		err := h.client.doUngathered(ctx, OpExpire(h.key, h.ttl, IfValue(h.value))).Err
		if code := codeOf(err); (code == ErrPreconditionFailed || code == ErrKeyNotFound) && ctx.Err() == nil {
			// Close waits for this put, which could otherwise arrive after the delete.
			err = h.client.doUngathered(context.WithoutCancel(ctx), OpPut(h.key, h.value, TTL(h.ttl), IfExists(false))).Err
		}
		if pause = h.ttl / 3; codeOf(err).isTransient() {
			pause = min(pause, jittered(outagePause))
		}
		k.setErr(err)
	}
	k.setErr(ended(ctx).withKey(h.key))
}

func (k *KeptKey) setErr(err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.err = err
}
