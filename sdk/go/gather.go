package ringfort

import (
	"container/list"
	"context"
	"sync"
	"time"
)

const (
	gatherOpsMax   = 256
	gatherBytesMax = 256 << 10
	// gatherTimeMin is the least time of a call that is gathered.
	gatherTimeMin = 500 * time.Millisecond
	// A flight is young until its answer, but at most for youth.
	youth      = 20 * time.Millisecond
	youngMax   = 2
	flightsMax = 32
)

// do makes a single call, in a batch with concurrent ones if it can.
func (c *Client) do(ctx context.Context, op Op) Result {
	return c.doCall(ctx, op, op.options.idempotencyKey == "" && c.opBytes(op) < largeBytes)
}

// doUngathered makes a single call that waits for no other.
func (c *Client) doUngathered(ctx context.Context, op Op) Result {
	return c.doCall(ctx, op, false)
}

func (c *Client) doCall(ctx context.Context, op Op, mayGather bool) Result {
	if op.err != nil {
		return Result{Err: op.err.withOutcome(op.writes(), false).withKey(op.key)}
	}
	begun := time.Now()
	done := c.finishCall(ctx, op, mayGather)
	c.report(CallInfo{Operation: string(op.kind), Key: op.key, Attempts: done.attempts, Err: done.result.Err}, begun)
	return done.result
}

// finishCall returns a call that is over.
func (c *Client) finishCall(ctx context.Context, op Op, mayGather bool) *call {
	c.budget.earn(1)
	deadline, trace := c.deadline(ctx), c.traceOf(ctx)
	attempts := 0
	if mayGather && !trace.isSampled() && time.Until(deadline) >= gatherTimeMin && ctx.Err() == nil {
		queue, gathered := &c.gets, &call{op: op, deadline: deadline, trace: trace, done: make(chan struct{})}
		if op.writes() {
			queue = &c.writes
		}
		if queue.await(ctx, gathered); !gathered.goesAlone {
			return gathered
		}
		attempts = gathered.attempts
	}
	alone := &call{op: op, deadline: deadline, trace: trace, attempts: attempts}
	f := &flight{client: c, calls: []*call{alone}, idempotencyKey: op.options.idempotencyKey}
	f.runFor(ctx)
	return alone
}

// queue gathers calls into flights. Each call in it has a caller that waits, and leaves with that caller.
type queue struct {
	client  *Client
	mu      sync.Mutex
	calls   list.List
	young   int
	flights int
}

// await returns when the call is over.
func (q *queue) await(ctx context.Context, c *call) {
	q.mu.Lock()
	c.place = q.calls.PushBack(c)
	q.launch()
	q.mu.Unlock()

	timer := time.NewTimer(time.Until(c.deadline))
	defer timer.Stop()
	select {
	case <-c.done:
		return
	case <-timer.C:
		q.leave(c, context.DeadlineExceeded)
	case <-ctx.Done():
		q.leave(c, reasonOf(ctx))
	case <-q.client.life.Done():
		q.leave(c, errClosed)
	}
	<-c.done
}

func (q *queue) leave(c *call, reason error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if c.flight != nil {
		c.flight.leave(c, reason)
		return
	}
	q.calls.Remove(c.place)
	c.fail(interruption(nil, reason))
}

// launch starts all flights that may start. It needs the mutex.
func (q *queue) launch() {
	for q.calls.Len() > 0 && q.young < youngMax && q.flights < flightsMax && q.client.enter() {
		ctx, cancel := context.WithCancelCause(q.client.life)
		f := &flight{client: q.client, cancel: cancel, calls: make([]*call, 0, min(q.calls.Len(), gatherOpsMax))}
		for size := 0; q.calls.Len() > 0 && len(f.calls) < gatherOpsMax; {
			next := q.calls.Front().Value.(*call)
			if size += q.client.opBytes(next.op); size > gatherBytesMax {
				break
			}
			q.calls.Remove(next.place)
			next.flight, f.calls = f, append(f.calls, next)
		}
		q.young++
		q.flights++
		go q.fly(ctx, f)
	}
}

func (q *queue) fly(ctx context.Context, f *flight) {
	defer q.client.tasks.Done()
	defer f.cancel(nil)
	timer := time.AfterFunc(youth, func() { q.release(1, 0) })
	f.run(ctx)
	if timer.Stop() {
		q.release(1, 1)
	} else {
		q.release(0, 1)
	}
}

func (q *queue) release(young, flights int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.young -= young
	q.flights -= flights
	q.launch()
}
