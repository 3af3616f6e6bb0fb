package ringfort

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// BatchError is the error of a batch that is not atomic, if an operation has failed for another reason than its condition.
type BatchError struct {
	// Results has a result for each operation. [Client.Batch] returns them too.
	Results []Result
	// Err has the code, the cause and the key of the first such failure. Its outcome is that of the whole batch: [Unknown] if any write
	// was or may have been applied, so that a program does not repeat those writes.
	Err *Error
	_   struct{}
}

// Error counts the failures, and describes the first one.
func (e *BatchError) Error() string {
	failed := 0
	for _, result := range e.Results {
		if result.Err != nil {
			failed++
		}
	}
	return fmt.Sprintf("%v; %d of the batch's %d operations failed: see the results", e.Err, failed, len(e.Results))
}

// Unwrap returns Err, so that [errors.Is] and [errors.As] work as with every other call.
func (e *BatchError) Unwrap() error { return e.Err }

// Batch sends up to 1,000 operations, and returns a result for each. Operations on one key take effect in order. It takes [Atomic] and
// [IdempotencyKey].
//
// Without [Atomic], each result has its own Err. If one has another code than [ErrPreconditionFailed], the call returns the results
// together with a [*BatchError]. If the request fails as a whole, there are no results.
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
	var results []Result
	// Without an answer, all calls have the same failure, but only a write has its outcome.
	if own := new(Error); !f.wasAnswered && errors.As(f.calls[max(slices.IndexFunc(ops, Op.writes), 0)].result.Err, &own) {
		info.Err = own.withKey("")
	} else {
		results = resultsInOrder(f.calls)
		info.Err = batchError(ops, results)
	}
	c.report(info, begun)
	return results, info.Err
}

// batchError returns nil if each operation has succeeded, or has failed only for its condition.
func batchError(ops []Op, results []Result) error {
	var first *Error
	mayHaveWritten := false
	for i, result := range results {
		mayHaveWritten = mayHaveWritten || ops[i].writes() && (result.Err == nil || errors.Is(result.Err, ErrUnknownOutcome))
		if own := new(Error); first == nil && errors.As(result.Err, &own) && own.Code != ErrPreconditionFailed {
			first = own
		}
	}
	if first == nil {
		return nil
	}
	return &BatchError{Results: results, Err: first.amongWrites(mayHaveWritten)}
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
