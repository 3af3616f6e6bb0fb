package ringfort

import (
	"context"
	"encoding/base64"
	"errors"
	"net/http"
	"slices"
	"strings"
)

// Check is a condition of a transaction. It sees the state before the operations.
type Check struct {
	Key string
	// If is [IfUnchanged], [IfVersion], [IfExists] or [IfValue].
	If Option
}

// Txn applies all operations at one moment if all checks and conditions hold, and otherwise none. It has at most 100 keys, each with
// at most one operation. It takes [IdempotencyKey].
//
// After [ErrPreconditionFailed], FailedCheck or FailedOp of the [Error] says which part did not hold.
func (c *Client) Txn(ctx context.Context, checks []Check, ops []Op, options ...Option) ([]Result, error) {
	var head string
	chosen, err := choose(options, takesIdempotencyKey)
	if err == nil {
		err = checkOps(ops)
	}
	if err == nil {
		head, err = c.encodeChecks(checks)
	}
	switch {
	case err != nil:
		return nil, err.withOutcome(slices.ContainsFunc(ops, Op.writes), false)
	case len(checks)+len(ops) == 0:
		return nil, nil
	}
	return c.sendAtomic(ctx, "txn", "/v1/txn?encoding=base64", head, ops, chosen)
}

func (c *Client) encodeChecks(checks []Check) (string, *Error) {
	encoded := make([]string, len(checks))
	for i, check := range checks {
		if err := checkKey(check.Key); err != nil {
			return "", err
		}
		condition, err := choose([]Option{check.If}, takesCondition)
		if err != nil {
			return "", err
		}
		encoded[i] = `{"key_b64":"` + base64.StdEncoding.EncodeToString([]byte(c.prefix+check.Key)) + `"` + condition.members + "}"
	}
	return `{"checks":[` + strings.Join(encoded, ",") + "],", nil
}

// sendAtomic sends a transaction or an atomic batch. Both succeed or fail as a whole.
func (c *Client) sendAtomic(ctx context.Context, operation, target, head string, ops []Op, options chosen) ([]Result, error) {
	results := make([]Result, len(ops))
	r := &request{operation: operation, method: http.MethodPost, target: target, body: c.encodeOps(head, ops), decode: func(a answer) error {
		decoded, err := decodeResults(a.body, ops)
		for i := range decoded {
			if !decoded[i].succeeded(ops[i]) {
				return errors.New("only a part of the operations has succeeded")
			}
			results[i] = decoded[i].result(ops[i])
		}
		return err
	}}
	if slices.ContainsFunc(ops, Op.writes) {
		r.effect, r.idempotencyKey = numbered, options.idempotencyKey
	}
	if err := c.execute(ctx, r); err != nil {
		// Transact takes a conflict with a key for a lock that the server has named.
		if own := new(Error); errors.As(err, &own) && own.Key == "" && own.Code != ErrConflict && own.FailedOp != nil && uint(*own.FailedOp) < uint(len(ops)) {
			return nil, own.withKey(ops[*own.FailedOp].key)
		}
		return nil, err
	}
	return results, nil
}
