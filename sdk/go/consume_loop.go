package ringfort

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"
)

// consumer is one call of Consume. One goroutine claims, and each job has a goroutine that supervises its handler. None of them
// runs a handler or a callback. A consumer ends in these steps:
//
//	claiming ends ──> drained ──> the link is abandoned, if it is still busy after 10 s ──> settled
type consumer struct {
	ConsumeOptions
	client   *Client
	handler  func(context.Context, Delivery) error
	link     *link
	warnings *warner
	places   places

	working, claiming context.Context // the parent of the handlers' contexts, and its child that permits claims
	interrupt         context.CancelCauseFunc
	stopClaims        context.CancelFunc
	inline            chan func()   // takes a single handler to the caller's goroutine
	drained           chan struct{} // is closed when claiming has ended, and all handlers have ended or are stuck
	settled           chan struct{} // is closed when the last job needs no further request
	handlers, jobs    sync.WaitGroup
	callbacks         sync.Mutex // keeps OnError and OnWarning apart, with a concurrency of 1

	// Only the goroutine that claims uses these.
	generation, missed uint64
	warnedFull         time.Time

	mu       sync.Mutex // also orders handlers.Add before handlers.Wait
	failure  error
	panicked *PanicError
}

func newConsumer(ctx context.Context, s *Stream, group string, config ConsumeOptions, handler func(context.Context, Delivery) error) *consumer {
	c := &consumer{
		ConsumeOptions: config, client: s.client, handler: handler,
		warnings: &warner{stream: s.name, group: group, deliver: logWarning},
		places:   places{taken: make(chan struct{}, config.Concurrency), overdue: map[jobID]int{}},
		inline:   make(chan func()), drained: make(chan struct{}), settled: make(chan struct{}),
	}
	if c.OnWarning != nil {
		c.warnings.deliver = func(w Warning) { c.callBack(func() { c.OnWarning(w) }) }
	}
	c.link = newLink(ctx, s, group, config.Lease, c.warnings)
	c.working, c.interrupt = context.WithCancelCause(ctx)
	c.claiming, c.stopClaims = context.WithCancel(c.working)
	return c
}

func (c *consumer) run() (err error) {
	c.client.consumers.Store(c, nil)
	go c.limitShutdown()
	// A call runs the client's hook and its trace function, which may panic.
	go guard(c.claimJobs, func(panicked *PanicError) {
		c.failWithPanic(panicked)
		c.stopClaims()
		c.jobs.Wait()
		close(c.inline)
		close(c.settled)
	})
	// The job is settled even if its handler ends this goroutine.
	defer func() { err = c.finish() }()
	for work := range c.inline {
		work()
	}
	return nil
}

// finish waits for the end of the consumer. It returns the reason, or continues a panic.
func (c *consumer) finish() error {
	<-c.settled
	c.link.abandon()
	c.client.consumers.Delete(c)
	c.warnings.close(c.client.patience.shutdown)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.panicked != nil {
		panic(c.panicked.Value)
	}
	if c.failure == nil && c.working.Err() != nil {
		return ended(c.working)
	}
	return c.failure
}

// limitShutdown keeps an outage from holding up the end of the consumer.
func (c *consumer) limitShutdown() {
	select {
	case <-c.Stop:
	case <-c.claiming.Done():
	}
	c.mu.Lock()
	c.stopClaims()
	c.mu.Unlock()
	c.handlers.Wait()
	close(c.drained)
	sleep(c.link.ctx, c.client.patience.shutdown)
	c.link.abandon()
}

// isStopping also asks Stop itself, whose goroutine may not have run yet.
func (c *consumer) isStopping() bool {
	select {
	case <-c.Stop:
		return true
	default:
		return c.claiming.Err() != nil
	}
}

func (c *consumer) claimJobs() {
	// OnWarning may prepare for the next jobs, or stop the consumer before them. So jobs begin after the warnings about a gap in the
	// stream, and a single handler begins after all warnings.
	for awaitsWarnings := false; ; {
		free := c.places.reserve(c.claiming)
		if awaitsWarnings {
			c.warnings.flush(c.claiming)
		}
		if c.isStopping() {
			return
		}
		claimed, err := c.link.claim(c.claiming, free)
		if err != nil {
			if !c.isStopping() {
				c.fail(err)
			}
			return
		}
		awaitsWarnings = c.warnAbout(claimed.Claimed) || c.Concurrency == 1
		if (!awaitsWarnings || c.flushWithinLease()) && c.start(claimed) {
			free -= len(claimed.Deliveries)
		} else if len(claimed.Deliveries) > 0 {
			c.link.giveBackUnstarted(claimed.Deliveries...)
		}
		c.places.free(free)
	}
}

// flushWithinLease returns false if OnWarning is too slow for claimed jobs to wait, because nothing extends their leases yet.
func (c *consumer) flushWithinLease() bool {
	ctx, cancel := context.WithTimeout(c.claiming, c.Lease/6)
	defer cancel()
	return c.warnings.flush(ctx)
}

// warnAbout reports what a claim says about the stream and the group.
func (c *consumer) warnAbout(claimed Claimed) (hasGap bool) {
	if claimed.Generation != 0 && c.generation != 0 && claimed.Generation != c.generation {
		c.missed, hasGap = 0, true
		c.warnings.warn(Warning{Kind: WarningStreamReplaced})
	}
	if claimed.Missed > c.missed {
		hasGap = true
		c.warnings.warn(Warning{Kind: WarningMissed, Missed: claimed.Missed})
	}
	c.generation, c.missed = cmp.Or(claimed.Generation, c.generation), claimed.Missed
	if claimed.Full && time.Since(c.warnedFull) >= c.client.patience.reminder {
		c.warnedFull = time.Now()
		c.warnings.warn(Warning{Kind: WarningGroupFull})
	}
	return hasGap
}

// start begins all jobs of a claim. If the consumer is stopping, it begins none and returns false.
func (c *consumer) start(claimed wireClaim) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isStopping() {
		return false
	}
	for _, delivery := range claimed.Deliveries {
		c.handlers.Add(1)
		c.jobs.Add(1)
		j := &job{
			consumer: c, delivery: delivery, id: jobID{claimed.Generation, delivery.ID}, hasBackoff: claimed.BackoffMs > 0,
			leave: sync.OnceFunc(c.handlers.Done), done: make(chan struct{}),
		}
		go guard(j.run, func(panicked *PanicError) {
			c.failWithPanic(panicked)
			j.leave()
			c.places.free(1)
			c.jobs.Done()
		})
	}
	return true
}

// callBack runs OnError or OnWarning.
func (c *consumer) callBack(callback func()) {
	if c.Concurrency == 1 {
		c.callbacks.Lock()
		defer c.callbacks.Unlock()
	}
	guard(callback, c.failWithPanic)
}

// fail ends the loop. The first error counts.
func (c *consumer) fail(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.failure == nil {
		c.failure = err
	}
	c.stopClaims()
}

// failWithPanic ends the loop unless it gets nil. A Goexit becomes an error: in the main goroutine, it would leave the process hanging.
func (c *consumer) failWithPanic(panicked *PanicError) {
	if panicked == nil {
		return
	}
	if c.fail(panicked); panicked.Value != nil {
		// The caller gets the original value, which lacks the stack.
		slog.Error("ringfort: a consumer ends after its running jobs because of a " + panicked.Error())
		c.mu.Lock()
		defer c.mu.Unlock()
		c.panicked = cmp.Or(c.panicked, panicked)
	}
}
