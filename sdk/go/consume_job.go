package ringfort

import (
	"context"
	"fmt"
	"sync"
	"time"
)

const retryDelayMax = time.Hour

// job is one delivery, from its claim to its acknowledgement or release.
type job struct {
	consumer *consumer
	delivery Delivery
	id       jobID
	// hasBackoff means that the group delays a failed job by itself.
	hasBackoff bool
	// leave tells the consumer not to wait for this handler any longer.
	leave func()
	// done is closed when the handler and OnError have ended. The fields below then no longer change.
	done chan struct{}

	mu sync.Mutex
	// cancellation says why the supervisor has cancelled the handler.
	cancellation WarningKind
	// isAbandoned means that the consumer has ended without this job.
	isAbandoned bool
	// These describe the end of the handler.
	hasEnded, wasInterrupted bool
	err                      error
}

func (j *job) run() {
	c := j.consumer
	if c.places.isOverdue(j.id) {
		// Otherwise one job that hangs would take all places, one after the other.
		j.leave()
		j.release("the handler of an earlier delivery still runs after its timeout")
		return
	}
	working, cancel := context.WithCancelCause(c.working)
	// The lease is also extended while a handler finishes after the end of the loop's context.
	supervising, stop := context.WithCancel(context.WithoutCancel(c.working))
	work := func() {
		defer close(j.done)
		defer stop()
		defer cancel(nil)
		j.work(working)
	}
	if c.Concurrency == 1 {
		c.inline <- work
	} else {
		go work()
	}
	if j.supervise(supervising, cancel) {
		<-j.done
		j.leave()
		j.settle()
	}
}

// work runs the handler, and reports its failure.
func (j *job) work(ctx context.Context) {
	c := j.consumer
	var err error
	guard(func() { err = c.handler(ctx, j.delivery) }, func(panicked *PanicError) {
		if panicked != nil {
			if err = panicked; panicked.Value == nil && c.Concurrency == 1 {
				// The caller's goroutine is ending, so no further handler can run.
				c.stopClaims()
			}
		}
		j.mu.Lock()
		j.hasEnded, j.wasInterrupted, j.err = true, c.working.Err() != nil, err
		isAbandoned := j.isAbandoned
		j.mu.Unlock()
		switch {
		case isAbandoned && panicked == nil:
			c.warnings.warn(Warning{Kind: WarningUnsettled, Delivery: j.delivery})
		case err == nil, j.cancellation != "" && panicked == nil:
		case c.OnError != nil:
			// The receipt is still valid, so OnError can settle the job in its own way.
			c.callBack(func() { c.OnError(j.delivery, err) })
		case panicked != nil:
			c.failWithPanic(panicked)
		default:
			c.fail(err)
		}
	})
}

// supervise extends the lease and enforces the timeout, until ctx ends with the work. It returns false if the handler is left behind.
func (j *job) supervise(ctx context.Context, cancel context.CancelCauseFunc) bool {
	c := j.consumer
	inTime, stop := context.WithTimeout(ctx, c.Timeout)
	defer stop()
	if isLost := j.extend(inTime); isLost {
		j.cancelHandler(WarningLeaseLost, cancel)
		<-inTime.Done()
	}
	if ctx.Err() != nil {
		return true
	}
	c.places.addOverdue(j.id, 1)
	defer c.places.addOverdue(j.id, -1)
	if j.cancelHandler(WarningTimeout, cancel) {
		go c.link.markTimedOut(ctx, j.delivery)
	}
	return !sleep(ctx, max(c.Timeout, c.Lease)) || j.awaitStuck()
}

// extend keeps the lease until the context ends, or until the lease is lost.
func (j *job) extend(ctx context.Context) (isLost bool) {
	c := j.consumer
	for pause := c.Lease / 3; sleep(ctx, pause); {
		sent := time.Now()
		v := c.link.extensions.submit(ctx, j.delivery.Receipt)
		switch {
		case v.err != nil:
			// Also after a refusal: the program may replace its credentials in time. If not, the acknowledgement reports the refusal.
			pause = jittered(min(c.Lease/3, outagePause))
		case !v.accepted[0]:
			return true
		default:
			pause = c.Lease/3 - time.Since(sent)
		}
	}
	return false
}

// cancelHandler returns false if the handler has ended, or was cancelled before.
func (j *job) cancelHandler(kind WarningKind, cancel context.CancelCauseFunc) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.hasEnded || j.cancellation != "" {
		return false
	}
	j.cancellation = kind
	warning := j.consumer.warnings.complete(Warning{Kind: kind, Delivery: j.delivery})
	cancel(warning)
	j.consumer.warnings.warn(warning)
	return true
}

// awaitStuck warns until the handler ends. It returns false if the consumer ends first.
func (j *job) awaitStuck() bool {
	c := j.consumer
	if c.Concurrency > 1 {
		defer c.places.addStuck(-1)
		if areAllStuck := c.places.addStuck(1); areAllStuck && !c.isStopping() {
			c.fail(fmt.Errorf("%w (stream %q, group %q)", ErrHandlersStuck, c.link.stream.name, c.link.group))
		}
		j.leave()
	}
	for {
		c.warnings.warn(Warning{Kind: WarningStuck, Delivery: j.delivery})
		select {
		case <-j.done:
			return true
		case <-c.drained:
			return j.abandon()
		case <-time.After(c.client.patience.reminder):
		}
	}
}

// abandon leaves a stuck handler behind, unless it has just succeeded.
func (j *job) abandon() (hasSucceeded bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.isAbandoned = !j.hasEnded || j.err != nil
	return !j.isAbandoned
}

func (j *job) settle() {
	switch c := j.consumer; {
	case j.err == nil:
		j.acknowledge()
	case j.cancellation == WarningLeaseLost:
	case j.cancellation == WarningTimeout:
		j.release(fmt.Sprintf("the handler has reached its timeout of %v: %s", c.Timeout, describeFailure(j.err)))
	case j.wasInterrupted:
		c.link.giveBackUnstarted(j.delivery)
	default:
		j.release(describeFailure(j.err))
	}
}

func (j *job) acknowledge() {
	c := j.consumer
	if isRefused, err := c.link.acknowledge(j.delivery); err != nil {
		c.fail(err)
	} else if isRefused && j.cancellation != WarningLeaseLost {
		c.warnings.warn(Warning{Kind: WarningAckRefused, Delivery: j.delivery})
	}
}

// release gives the job back as a failure.
func (j *job) release(reason string) {
	j.consumer.link.giveBack(ReleaseOptions{Delay: j.retryDelay(), Error: reason}, j.delivery)
}

// retryDelay returns nil for the group's backoff.
func (j *job) retryDelay() *time.Duration {
	if j.hasBackoff {
		return nil
	}
	delay := j.consumer.Lease
	for doubled := uint64(1); doubled < j.delivery.Deliveries && delay < retryDelayMax; doubled++ {
		delay = min(2*delay, retryDelayMax)
	}
	return &delay
}
