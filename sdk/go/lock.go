package ringfort

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"
)

const (
	lockTTLDefault = 30 * time.Second
	lockTTLMin     = time.Second
	lockTTLMax     = 24 * time.Hour
	// NoWait as the Wait of [LockOptions] makes one attempt.
	NoWait time.Duration = -1

	releaseAttempts = 3
)

// evictionInterval is a variable for the tests.
var evictionInterval = 10 * time.Second

// LockOptions are the options of [Client.Lock] and [Client.Elect].
type LockOptions struct {
	// TTL is how long the lock outlives a holder that dies: 1 s to 1 day. Zero means 30 s. The lock is renewed after a third of it.
	TTL time.Duration
	// Wait limits the wait for a lock that is held. Zero means as long as the context lasts; see also [NoWait].
	Wait time.Duration
}

// Lock is an acquired lock, which is renewed until it is released or lost. It is safe for concurrent use.
//
// The holder gives up first: its time counts from before the latest confirmed put was sent, and ends a tenth of the time to live early.
// No renewal revives a lock that is lost.
type Lock struct {
	holder        *holder
	fencingNumber uint64
	ctx           context.Context
	cancel        context.CancelCauseFunc
	tasks         sync.WaitGroup

	releasing    sync.Mutex // guards the next three
	isReleased   bool       // releaseErr is final
	releaseErr   error
	mayBeDeleted bool

	mu      sync.Mutex
	tenure  tenure
	failure error // of the latest renewal
}

// Lock waits for a lock, and renews it in the background. The context limits only the wait. It needs read and write on the key.
//
// It fails with [ErrLockHeld] at the end of the wait, and with [ErrLockRefused] if a node evicts keys. Once the lock was found held,
// an outage does not end the wait. If the call fails or is cancelled after it may have taken the key, the client
// deletes the key in the background.
func (c *Client) Lock(ctx context.Context, key string, options LockOptions) (*Lock, error) {
	return c.lock(ctx, key, "", options)
}

// Elect waits to become the leader, and then shows a value, such as an address, to [Client.Leader]. The leader holds the lock of this key.
func (c *Client) Elect(ctx context.Context, key string, value []byte, options LockOptions) (*Lock, error) {
	return c.lock(ctx, key, " "+string(value), options)
}

// Leader returns the value of the present leader of an election. That of a plain lock is empty.
func (c *Client) Leader(ctx context.Context, key string) (value []byte, found bool, err error) {
	item, found, err := c.Get(ctx, key)
	if !found {
		return nil, false, err
	}
	return item.Value[min(len(item.Value), holderIDLength+1):], true, nil
}

func (c *Client) lock(ctx context.Context, key, suffix string, options LockOptions) (*Lock, error) {
	ttl := cmp.Or(options.TTL, lockTTLDefault)
	if ttl < lockTTLMin || ttl > lockTTLMax {
		return nil, invalid("the time to live of a lock must be 1s to 1d")
	}
	if err := checkKey(key); err != nil {
		return nil, err
	}
	contender := &contender{client: c, key: key, suffix: suffix, ttl: ttl}
	l, err := contender.acquire(ctx, options.Wait)
	if err != nil {
		if contender.unsettled != nil {
			contender.unsettled.abandon(ctx)
		}
		if own := new(Error); errors.As(err, &own) {
			err = own.withKey(key)
		}
		return nil, err
	}
	if !c.enter() {
		return nil, &interruption(nil, errClosed).err
	}
	l.ctx, l.cancel = context.WithCancelCause(context.WithoutCancel(ctx))
	for _, task := range []func(){l.renew, l.watchClock, l.watchEviction} {
		l.tasks.Add(1)
		go func() {
			defer l.tasks.Done()
			task()
		}()
	}
	go func() {
		defer c.tasks.Done()
		select {
		case <-c.life.Done():
			l.lose("the client is closed")
		case <-l.ctx.Done():
		}
		l.tasks.Wait()
	}()
	return l, nil
}

// ID returns the random id of this holder.
func (l *Lock) ID() string { return string(l.holder.value[:holderIDLength]) }

// FencingNumber returns the version of the acquiring put. Each later holder of this key has a higher one.
func (l *Lock) FencingNumber() uint64 { return l.fencingNumber }

// Context returns a context that ends when the lock is lost or released. After a loss, [context.Cause] is an error with [ErrLockLost].
// It has the values of the context that acquired the lock.
func (l *Lock) Context() context.Context {
	// Timers are late after a pause of the process or a suspension.
	l.Remaining()
	return l.ctx
}

// Check returns the check that keeps a transaction out unless the key still belongs to this holder.
func (l *Lock) Check() Check { return Check{l.holder.key, IfValue(l.holder.value)} }

// Remaining returns how long the lock lasts even if no further renewal succeeds. Zero means that it is lost or released.
func (l *Lock) Remaining() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.remaining()
}

// Release ends the renewal, and deletes the key if it still belongs to this holder. The context must not be that of the lock, which
// ends first.
//
// It fails with [ErrLockLost] if the lock was lost before. After another error or a cancellation, call it again, or let the key expire.
// Otherwise further calls return the same result.
func (l *Lock) Release(ctx context.Context) error {
	l.releasing.Lock()
	defer l.releasing.Unlock()
	if !l.isReleased {
		// This notices a deadline that has just passed.
		l.Remaining()
		l.cancel(nil)
		l.tasks.Wait()
		if l.releaseErr = context.Cause(l.ctx); l.releaseErr == context.Canceled {
			l.releaseErr = l.delete(ctx)
		}
		l.isReleased = l.releaseErr == nil || codeOf(l.releaseErr) == ErrLockLost
	}
	return l.releaseErr
}

// remaining needs the mutex. It ends a lock whose time is over, so that no reader sees it as lost and then as held.
func (l *Lock) remaining() time.Duration {
	left := l.tenure.left()
	if left <= 0 && l.failure != nil {
		l.lose("the lock was not renewed in time: " + l.failure.Error())
	} else if left <= 0 {
		l.lose("the lock was not renewed in time")
	}
	if l.ctx.Err() != nil {
		return 0
	}
	return left
}

func (l *Lock) lose(message string) {
	l.cancel(&Error{Code: ErrLockLost, Message: message, Key: l.holder.key})
}

func (l *Lock) watchClock() {
	nap(l.ctx, l.Remaining)
}

func (l *Lock) watchEviction() {
	for sleep(l.ctx, max(evictionInterval, l.holder.ttl/3)) {
		// A check without an answer ends no lock: renewals decide whether the cluster is reachable.
		if evicts, err := l.holder.client.checkEviction(l.ctx); evicts {
			l.lose(err.Error())
		}
	}
}

func (l *Lock) known() tenure {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.tenure
}

func (l *Lock) renew() {
	ttl := l.holder.ttl
	for nap(l.ctx, func() time.Duration { return ttl/3 - l.known().sent.age() }) && l.Remaining() > 0 {
		next, err := l.holder.put(l.ctx, l.known().version)
		if err != nil {
			next = l.known()
		}
		if codeOf(err) == ErrPreconditionFailed {
			// A renewal whose answer was lost may have raised the version.
			var version uint64
			if version, err = l.holder.ownVersion(l.ctx); version != 0 {
				next.version = version
			} else if err == nil && l.Remaining() > 0 {
				l.cancel(l.errRemoved())
			}
		}
		l.mu.Lock()
		if l.remaining() > 0 {
			l.tenure, l.failure = next, err
		}
		l.mu.Unlock()
		if err != nil {
			// Also after a refusal: the program may replace its credentials in time.
			sleep(l.ctx, jittered(min(ttl/30, time.Second)))
		}
	}
}

// delete compares the value, because a renewal that was cancelled may still raise the version.
func (l *Lock) delete(ctx context.Context) error {
	for attempt := 1; ; attempt++ {
		err := l.holder.do(ctx, OpDelete(l.holder.key, IfValue(l.holder.value))).Err
		l.mayBeDeleted = l.mayBeDeleted || errors.Is(err, ErrUnknownOutcome)
		isOver := l.known().left() <= 0
		var own *Error
		switch {
		case !errors.As(err, &own):
			return nil
		case own.Code == ErrPreconditionFailed && (l.mayBeDeleted || isOver):
			// After the deadline, the key may simply have expired.
			return nil
		case own.Code == ErrPreconditionFailed:
			return l.errRemoved()
		case attempt == releaseAttempts || isOver || !own.Code.isTransient():
			return own.withOutcome(true, l.mayBeDeleted)
		}
	}
}

func (l *Lock) errRemoved() *Error {
	return newError(ErrLockLost, "the key of the lock was deleted or overwritten").withKey(l.holder.key)
}
