package ringfort

import (
	"cmp"
	"context"
	"math"
	"sync"
	"time"
)

const (
	consumeWait    = 10 * time.Second
	outagePause    = 500 * time.Millisecond
	leaseDefault   = 30 * time.Second
	timeoutLeases  = 30
	concurrencyMax = 1000
)

// ConsumeOptions are the options of [Stream.Consume]. [ConsumerConfig] describes them, and has more.
type ConsumeOptions struct {
	Lease   time.Duration
	OnError func(Delivery, error)
}

// ConsumerConfig has the settings of [Stream.ConsumeWith]. With a concurrency, its functions can be called concurrently.
type ConsumerConfig struct {
	// Lease is the time after which the message of a consumer that has died is delivered again. Zero means 30 s.
	Lease time.Duration
	// Concurrency is the most handlers that run at once: up to 1,000. Zero means 1.
	Concurrency int
	// Timeout is the time after which a handler's context is cancelled, and its lease is no longer extended. Zero means 30 leases.
	Timeout time.Duration
	// Stop ends the loop gracefully when it is closed: running handlers are not cancelled, and the call returns nil after them.
	Stop <-chan struct{}
	// OnError gets the errors of the handler, and the loop goes on. Without it, such an error ends the loop.
	OnError func(Delivery, error)
	// OnWarning gets the problems that do not end the loop. Without it, they go to the default logger of log/slog.
	OnWarning func(Warning)
	_         struct{}
}

// Consume is [Stream.ConsumeWith] with one handler at a time, and the default timeout. It never returns nil.
func (s *Stream) Consume(ctx context.Context, group string, options ConsumeOptions, handler func(context.Context, Delivery) error) error {
	return s.ConsumeWith(ctx, group, ConsumerConfig{Lease: options.Lease, OnError: options.OnError}, handler)
}

// ConsumeWith claims the messages of a group, and calls the handler for each. Delivery is at least once, so make the work safe to repeat.
//
// The lease is extended while the handler runs. If the handler succeeds, the message is acknowledged. If it fails, the message is
// delivered again after the group's backoff. In a group without a backoff, that takes one lease, and doubles with each delivery up to an
// hour. The handler's context ends with that of the call, at the timeout, and when the lease is lost. In the last two cases, a [Warning]
// takes the place of the handler's error.
//
// The loop outlasts outages. It ends with its context, with an error of the handler, or with a refusal that does not pass, and always
// waits for the running handlers. With a concurrency of 1, the handler runs in the caller's goroutine.
//
// Ringfort 0.2.0 cannot extend a lease. There a handler has no timeout, and an unfinished message is delivered again after its lease.
func (s *Stream) ConsumeWith(ctx context.Context, group string, config ConsumerConfig, handler func(context.Context, Delivery) error) error {
	switch {
	case config.Lease < 0:
		return s.errNegative("lease")
	case config.Timeout < 0:
		return s.errNegative("timeout")
	case config.Concurrency < 0 || config.Concurrency > concurrencyMax:
		return invalid("the concurrency must be 1 to %d", concurrencyMax).withOutcome(true, false).withKey(s.name)
	}
	config.Lease, config.Concurrency = cmp.Or(config.Lease, leaseDefault), cmp.Or(config.Concurrency, 1)
	config.Timeout = cmp.Or(config.Timeout, timeoutLeases*min(config.Lease, math.MaxInt64/timeoutLeases))
	ctx, release := s.client.bind(ctx)
	defer release()
	c := &consumer{ConsumerConfig: config, stream: s, group: group, handler: handler, slots: make(chan struct{}, config.Concurrency)}
	c.acks.send = func(receipts []string) verdicts {
		// Finished work is acknowledged also if the loop was cancelled meanwhile.
		return s.ack(context.WithoutCancel(ctx), group, receipts)
	}
	c.extensions.send = func(receipts []string) (v verdicts) {
		// An attempt that hangs must leave time for another one within the lease.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), max(config.Lease/3, attemptTimeoutFirst))
		defer cancel()
		v.accepted, v.err = s.Extend(ctx, group, config.Lease, receipts...)
		return v
	}
	return c.run(ctx)
}

// consumer is the loop of one call of ConsumeWith.
type consumer struct {
	ConsumerConfig
	stream           *Stream
	group            string
	handler          func(context.Context, Delivery) error
	acks, extensions receiptQueue
	slots            chan struct{} // has an element for each handler that runs, or that a claim is meant for
	jobs             sync.WaitGroup
	missed           uint64 // the group's total in the latest claim

	stopClaims context.CancelFunc
	failing    sync.Once
	failure    error
}

func (c *consumer) run(ctx context.Context) error {
	claiming, stop := context.WithCancel(ctx)
	c.stopClaims = stop
	defer stop()
	go func() {
		select {
		case <-c.Stop:
			stop()
		case <-claiming.Done():
		}
	}()
	for free := c.reserve(claiming); free > 0; free = c.reserve(claiming) {
		claimed, err := c.claim(claiming, free)
		if err != nil {
			if claiming.Err() == nil {
				c.fail(err)
			}
			break
		}
		for range free - len(claimed.Deliveries) {
			<-c.slots
		}
		if c.isStopping(claiming) && claimed.BackoffMs != nil {
			// These deliveries do not count towards the group's limit.
			c.giveBack(ctx, map[string]any{"delay": "0s", "unstarted": true}, claimed.Deliveries...)
			break
		}
		for _, delivery := range claimed.Deliveries {
			c.start(ctx, &job{consumer: c, delivery: delivery, backoffMs: claimed.BackoffMs})
		}
	}
	c.jobs.Wait()
	if c.failure == nil && ctx.Err() != nil {
		return ended(ctx)
	}
	return c.failure
}

// isStopping also asks Stop itself, whose goroutine may not have run yet.
func (c *consumer) isStopping(claiming context.Context) bool {
	select {
	case <-c.Stop:
		return true
	default:
		return claiming.Err() != nil
	}
}

// reserve waits for a free slot, and takes all free ones. It returns 0 if the loop ends.
func (c *consumer) reserve(claiming context.Context) int {
	select {
	case c.slots <- struct{}{}:
	case <-claiming.Done():
	}
	if c.isStopping(claiming) {
		return 0
	}
	// Only this goroutine takes slots, so these sends do not block.
	more := cap(c.slots) - len(c.slots)
	for range more {
		c.slots <- struct{}{}
	}
	return 1 + more
}

func (c *consumer) claim(ctx context.Context, limit int) (claimed wireClaim, err error) {
	err = outlast(ctx, func() (err error) {
		claimed, err = c.stream.claim(ctx, c.group, ClaimOptions{Limit: limit, Lease: c.Lease, Wait: consumeWait})
		return err
	})
	if err != nil {
		return claimed, err
	}
	if len(claimed.Deliveries) > limit {
		return claimed, newError(ErrInvalidResponse, "a claim has returned more messages than its limit").withKey(c.stream.name)
	}
	if claimed.Missed > c.missed {
		c.warn(Warning{Kind: WarningMissed, Missed: claimed.Missed})
	}
	c.missed = claimed.Missed
	return claimed, nil
}

func (c *consumer) start(ctx context.Context, j *job) {
	run := func() {
		if err := j.run(ctx); err != nil {
			c.fail(err)
		}
		<-c.slots
	}
	if c.Concurrency == 1 {
		// The caller can recover from a panic of its handler.
		run()
		return
	}
	c.jobs.Add(1)
	go func() {
		defer c.jobs.Done()
		run()
	}()
}

// fail ends the loop, unless an earlier error has ended it.
func (c *consumer) fail(err error) {
	c.failing.Do(func() { c.failure = err })
	c.stopClaims()
}

// giveBack releases messages with these members of the request. If that fails, their leases end by themselves.
func (c *consumer) giveBack(ctx context.Context, body map[string]any, deliveries ...Delivery) {
	receipts := make([]string, len(deliveries))
	for i, delivery := range deliveries {
		receipts[i] = delivery.Receipt
	}
	body["receipts"] = receipts
	err := c.stream.decide(context.WithoutCancel(ctx), c.group, "release", body, len(receipts), ErrPreconditionFailed).err
	if err != nil && !lacksRoute(err) && codeOf(err) != ErrCancelled {
		for _, delivery := range deliveries {
			c.warn(Warning{Kind: WarningReleaseFailed, Delivery: delivery, Err: err})
		}
	}
}

// lacksRoute reports whether a router of version 0.2.0 has refused a request.
func lacksRoute(err error) bool {
	code := codeOf(err)
	return code == ErrRouteNotFound || code == ErrMethodNotAllowed
}

// outlast repeats a call while it fails for a reason that passes.
func outlast(ctx context.Context, call func() error) error {
	for {
		if err := call(); !codeOf(err).isTransient() {
			return err
		}
		if !sleep(ctx, jittered(outagePause)) {
			return ended(ctx)
		}
	}
}
