package ringfort

import (
	"container/list"
	"context"
	"net/http"
	"slices"
	"sync"
	"time"
)

const batchTarget = "/v1/batch?encoding=base64"

// refusedInDoubt ends a gathered write whose batch was refused, perhaps for another call. Sent alone, the write could be applied twice.
var refusedInDoubt = &failure{err: Error{Code: ErrUnavailable, Message: "an answer was lost, and the retry of the batch with this write was refused"}}

// call is an operation that waits for its result.
type call struct {
	op       Op
	deadline time.Time
	trace    trace
	done     chan struct{} // of a gathered call; closed when it is over

	// The queue's mutex guards these.
	place  *list.Element
	flight *flight

	// The flight's mutex guards these until the call is over.
	isOver      bool
	inDoubt     bool
	latest      *failure
	result      Result
	wasReplayed bool
	attempts    int
	goesAlone   bool // it has no result, and its caller sends it again
}

func (c *call) finish(result Result) {
	c.isOver, c.result = true, result
	if c.done != nil {
		close(c.done)
	}
}

func (c *call) fail(f *failure) {
	c.finish(Result{Item: Item{Key: c.op.key}, Err: f.err.withOutcome(c.op.writes(), c.inDoubt).withKey(c.op.key)})
}

// flight is a batch that is not atomic, from its first attempt to its last result.
//
// It runs in rounds. A round has one number and one body, so that the servers recognize its repetitions. Only writes that are not in doubt
// pass on to another round. A refusal that is not remembered is held back until its round is over: the next attempt could apply that write.
type flight struct {
	client         *Client
	calls          []*call
	idempotencyKey string
	isOrdered      bool
	// cancel is set if the calls were gathered.
	cancel context.CancelCauseFunc

	mu          sync.Mutex
	isSending   bool
	hasShrunk   bool // the body of this round must not be sent again
	wasAnswered bool
	moves       int
}

// runFor runs the flight in the goroutine of its only caller.
func (f *flight) runFor(ctx context.Context) {
	ctx, release := f.client.bind(ctx)
	defer release()
	f.run(ctx)
}

func (f *flight) run(ctx context.Context) {
	a := f.client.newAttempts(ctx, time.Time{})
	for calls := f.beginRound(a); len(calls) > 0; calls = f.beginRound(a) {
		f.round(a, calls)
	}
}

func (f *flight) beginRound(a *attempts) []*call {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.hasShrunk = false
	return f.waiting(a)
}

// waiting returns the calls that are not over, and gives their deadlines to the attempts.
func (f *flight) waiting(a *attempts) []*call {
	calls := slices.DeleteFunc(slices.Clone(f.calls), func(c *call) bool { return c.isOver })
	if len(calls) > 0 {
		byDeadline := func(x, y *call) int { return x.deadline.Compare(y.deadline) }
		a.earliest, a.deadline = slices.MinFunc(calls, byDeadline).deadline, slices.MaxFunc(calls, byDeadline).deadline
	}
	return calls
}

func (f *flight) round(a *attempts, calls []*call) {
	ops := make([]Op, len(calls))
	for i, call := range calls {
		ops[i] = call.op
	}
	var results []wireResult
	var header http.Header
	r := &request{method: http.MethodPost, target: batchTarget, body: f.client.encodeOps("{", ops), decode: func(a answer) (err error) {
		header = a.header
		results, err = decodeResults(a.body, ops)
		return err
	}}
	if f.cancel == nil || len(calls) == 1 {
		r.trace = calls[0].trace
	}
	writes, hasExpired := slices.ContainsFunc(ops, Op.writes), false
	if writes && f.idempotencyKey != "" {
		r.idempotencyKey = f.idempotencyKey
	} else if writes {
		number, refused := f.client.sessions.take(a)
		if refused != nil {
			f.recordFailure(calls, refused)
			f.conclude(a, calls, refused)
			return
		}
		defer func() { f.client.sessions.close(number, hasExpired && !a.isAbroad()) }()
		a.enterSession(number)
		r.session = number.header
	}
	for f.beginAttempt(a) {
		cause := a.send(r)
		if cause == nil && f.isOrdered && writes {
			cause = commonRefusal(a, ops, results, header)
		}
		isWhole := cause != nil
		if isWhole {
			f.recordFailure(calls, cause)
		} else {
			cause = f.recordResults(a, calls, results, header, writes)
		}
		var end *failure
		if cause != nil {
			a.note(cause)
		}
		if cause != nil && (isWhole || !f.isOrdered) {
			if end = a.prepareRetry(cause); end == nil {
				continue
			}
		}
		hasExpired = f.conclude(a, calls, end)
		return
	}
}

// commonRefusal returns the refusal of all writes if another session or another cluster may take them, and otherwise nil.
func commonRefusal(a *attempts, ops []Op, results []wireResult, header http.Header) *failure {
	var common *wireResult
	for i, op := range ops {
		switch result := &results[i]; {
		case !op.writes():
		case result.Outcome != NotApplied, result.Code != ErrNotPrimary && result.Code != ErrSessionExpired:
			return nil
		case common == nil, result.Code == ErrSessionExpired:
			common = result
		}
	}
	return a.judge(common.failure(header))
}

// beginAttempt returns false if the round is over.
func (f *flight) beginAttempt(a *attempts) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	waiting := f.waiting(a)
	f.isSending, a.hasDoubt = !f.hasShrunk && len(waiting) > 0, slices.ContainsFunc(waiting, func(c *call) bool { return c.inDoubt })
	if f.isSending {
		for _, call := range waiting {
			call.attempts++
		}
	}
	return f.isSending
}

// recordFailure takes a failure of the whole request.
func (f *flight) recordFailure(calls []*call, cause *failure) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.isSending = false
	for _, call := range calls {
		if !call.isOver {
			call.latest, call.inDoubt = cause, call.op.writes() && cause.leavesDoubt(call.inDoubt)
		}
	}
}

// recordResults finishes the calls whose result is final. It returns a failure that asks for another attempt, or nil.
func (f *flight) recordResults(a *attempts, calls []*call, results []wireResult, header http.Header, writes bool) (cause *failure) {
	f.mu.Lock()
	defer f.mu.Unlock()
	// Without a write, the next attempt needs only the open gets.
	f.isSending, f.wasAnswered, f.hasShrunk = false, true, !writes
	for i, call := range calls {
		if call.isOver {
			continue
		}
		result := &results[i]
		call.wasReplayed = result.Replayed
		if result.succeeded(call.op) {
			call.finish(result.result(call.op))
			continue
		}
		refused := a.judge(result.failure(header))
		call.latest, call.inDoubt = refused, call.op.writes() && refused.leavesDoubt(call.inDoubt) && !refused.isRemembered
		if refused.repeats() && (cause == nil || refused.timedOut || refused.retryAfter > cause.retryAfter) {
			cause = refused
		} else if !refused.repeats() && (refused.isRemembered || !call.op.writes() && refused.err.Code != ErrSessionExpired) {
			f.settle(call, len(calls))
		}
	}
	return cause
}

// conclude ends a round, and reports whether its session has expired. end is the failure that has ended the attempts, or nil.
func (f *flight) conclude(a *attempts, calls []*call, end *failure) (hasExpired bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	moved := map[string]bool{}
	for _, call := range calls {
		if call.isOver {
			continue
		}
		switch latest := call.latest; {
		case latest.err.Code == ErrSessionExpired:
			hasExpired = true
			if call.inDoubt {
				call.latest = expiredInDoubt
			} else if f.moves < sessionMovesMax || a.isAbroad() {
				moved[call.op.key] = true
				continue
			}
		case end != nil && (latest.err.Code == ErrUnauthenticated || latest.repeats() && end.err.Code == ErrCancelled):
			call.latest = end
		case end != nil && latest.repeats():
			call.latest = interruption(latest, context.DeadlineExceeded)
		}
		f.settle(call, len(calls))
	}
	if hasExpired && !a.isAbroad() {
		f.moves++
	}
	for _, call := range calls {
		// A get moves with the writes of its key, so that it stays in its place among them.
		if f.isOrdered && !call.op.writes() && moved[call.op.key] {
			call.isOver = false
		}
	}
	return hasExpired
}

// settle ends a call with its latest failure, unless another gathered call may have caused that.
func (f *flight) settle(c *call, callsInRound int) {
	status := c.latest.status
	isShared := status == http.StatusBadRequest || status == http.StatusForbidden || c.latest.err.Code == ErrTooLarge
	mayBeForeign := isShared && f.cancel != nil && callsInRound > 1
	c.goesAlone = mayBeForeign && !c.inDoubt
	if mayBeForeign && c.inDoubt {
		c.latest = refusedInDoubt
	}
	c.fail(c.latest)
}

// leave ends a gathered call whose caller waits no longer.
func (f *flight) leave(leaving *call, reason error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if leaving.isOver {
		return
	}
	hasOthers, anyDoubt := false, f.isSending
	for _, call := range f.calls {
		if !call.isOver {
			hasOthers, anyDoubt = hasOthers || call != leaving, anyDoubt || call.inDoubt
		}
	}
	if !hasOthers {
		// The flight ends at once, and then knows whether its attempt was sent.
		f.cancel(reason)
		return
	}
	// Without doubt, the others continue in a new round. Otherwise this body may be sent again, with the leaving write in it.
	leaving.inDoubt, f.hasShrunk = anyDoubt, f.hasShrunk || !anyDoubt
	leaving.fail(interruption(leaving.latest, reason))
}
