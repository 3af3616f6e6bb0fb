package ringfort

import (
	"context"
	"errors"
	"slices"
	"time"
)

// Batch sends up to 1,000 operations, and returns a result for each. Operations on one key take effect in order. It takes [Atomic] and
// [IdempotencyKey].
//
// The error is that of the whole batch. Without one, and without [Atomic], each result has its own Err.
func (c *Client) Batch(ctx context.Context, ops []Op, options ...Option) ([]Result, error) {
	chosen, err := choose(options, takesAtomic|takesIdempotencyKey)
	if err == nil {
		err = checkOps(ops)
	}
	switch {
	case err != nil:
		return nil, err.withOutcome(slices.ContainsFunc(ops, Op.writes), false)
	case len(ops) == 0:
		return nil, nil
	case chosen.kinds&takesAtomic != 0:
		return c.sendAtomic(ctx, "batch", batchTarget, `{"atomic":true,`, ops, chosen)
	}
	f := &flight{client: c, idempotencyKey: chosen.idempotencyKey, isOrdered: needsOrder(ops)}
	begun, deadline, trace := time.Now(), c.deadline(ctx), c.traceOf(ctx)
	for _, op := range ops {
		f.calls = append(f.calls, &call{op: op, deadline: deadline, trace: trace})
	}
	c.budget.earn(1)
	f.runFor(ctx)
	info := CallInfo{Operation: "batch"}
	for _, call := range f.calls {
		info.Attempts = max(info.Attempts, call.attempts)
	}
	// Without an answer, all calls have the same failure, but only a write has its outcome.
	if own := new(Error); !f.wasAnswered && errors.As(f.calls[max(slices.IndexFunc(ops, Op.writes), 0)].result.Err, &own) {
		info.Err = own.withKey("")
	}
	if c.report(info, begun); info.Err != nil {
		return nil, info.Err
	}
	return resultsInOrder(f.calls), nil
}

// needsOrder reports whether a key is written and named twice.
func needsOrder(ops []Op) bool {
	isWritten := make(map[string]bool, len(ops))
	for _, op := range ops {
		if written, isNamed := isWritten[op.key]; isNamed && (written || op.writes()) {
			return true
		}
		isWritten[op.key] = op.writes()
	}
	return false
}

// resultsInOrder fails each get that may have seen a later write of its batch. Gets are executed again in each attempt.
func resultsInOrder(calls []*call) []Result {
	results, isOvertaken := make([]Result, len(calls)), map[string]bool{}
	for i, call := range slices.Backward(calls) {
		results[i] = call.result
		if key := call.op.key; call.op.writes() && (call.wasReplayed || errors.Is(call.result.Err, ErrUnknownOutcome)) {
			isOvertaken[key] = true
		} else if !call.op.writes() && isOvertaken[key] {
			results[i] = Result{Item: Item{Key: key}, Err: newError(ErrUnavailable, "the get may have seen a later write of its batch").withKey(key)}
		}
	}
	return results
}
