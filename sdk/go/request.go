package ringfort

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strconv"
	"time"
	"unicode/utf8"
)

// effect says how a request may be repeated.
type effect int

const (
	reads        effect = iota
	numbered            // a write with an idempotency key, or else a number in a session
	repeatable          // a write that needs neither
	unrepeatable        // a write that is not repeated while it is in doubt
)

// sessionMovesMax limits how often a write moves to a new session.
const sessionMovesMax = 2

type request struct {
	// operation and key describe the call to the hook, and in its error. The key is empty if the call has none, or several.
	operation, key string
	// mayBeAbsent means that the caller does not treat ErrKeyNotFound as a failure.
	mayBeAbsent    bool
	method, target string
	body           []byte
	effect         effect
	isWatch        bool
	// waitEnd ends the wait for a message of a stream. It is zero without one.
	waitEnd        time.Time
	idempotencyKey string
	session        string
	trace          trace
	// decode takes an answer with the status 200. Its error means that the answer is not one of Ringfort.
	decode func(answer) error
	// hadDoubt means that an attempt before the latest one may have been applied.
	hadDoubt bool
}

func (r *request) wait() time.Duration {
	return max(time.Until(r.waitEnd), 0)
}

// targetNow adds what is left of the wait. Such a target already has a query.
func (r *request) targetNow() string {
	if wait := r.wait(); wait > 0 {
		return r.target + "&wait=" + milliseconds(wait)
	}
	return r.target
}

func (r *request) header(auth *authorization, timeout time.Duration) http.Header {
	limit := timeout - min(timeout/10, 100*time.Millisecond)
	header := http.Header{
		"User-Agent":          {"ringfort-go"},
		"Ringfort-Timeout-Ms": {strconv.FormatInt(max(min(limit, timeoutMax).Milliseconds(), 1), 10)},
	}
	set := func(name, value string) {
		if value != "" {
			header[name] = []string{value}
		}
	}
	if r.method == http.MethodPost || r.method == http.MethodPut || r.method == http.MethodPatch {
		set("Content-Type", "application/json")
	}
	if auth != nil {
		set("Authorization", auth.header)
	}
	if r.idempotencyKey != "" {
		// For visible ASCII, this is the string of RFC 8941.
		set("Idempotency-Key", strconv.Quote(r.idempotencyKey))
	}
	set("Ringfort-Session", r.session)
	set("Traceparent", r.trace.parent)
	set("Tracestate", r.trace.state)
	return header
}

// execute makes a call that has one result.
func (c *Client) execute(ctx context.Context, r *request) error {
	ctx, release := c.bind(ctx)
	defer release()
	begun, deadline := time.Now(), c.deadline(ctx)
	if r.wait() > 0 {
		deadline = r.waitEnd.Add(c.timeout)
	}
	r.trace = c.traceOf(ctx)
	c.budget.earn(1)
	a := c.newAttempts(ctx, deadline)
	run := a.run
	if r.effect == numbered && r.idempotencyKey == "" {
		run = a.runInSession
	}
	var err, reported error
	if f, inDoubt := run(r); f != nil {
		err = f.err.withOutcome(r.effect != reads, inDoubt).withKey(cmp.Or(c.unprefixed(f.err.Key), r.key))
	}
	if !r.mayBeAbsent || codeOf(err) != ErrKeyNotFound {
		reported = err
	}
	c.report(CallInfo{Operation: r.operation, Key: r.key, Attempts: a.count, Err: reported}, begun)
	return err
}

// decodeInto returns a decoder of JSON. isComplete tells Ringfort's answer from other JSON.
func decodeInto[T any](into *T, isComplete func() bool) func(answer) error {
	return func(a answer) error {
		if err := unmarshal(a.body, into); err != nil {
			return err
		}
		if !isComplete() {
			return errIncomplete
		}
		return nil
	}
}

// unmarshal refuses malformed UTF-8, which json.Unmarshal would silently replace.
func unmarshal(text []byte, into any) error {
	if !utf8.Valid(text) {
		return errors.New("the JSON is not valid UTF-8")
	}
	return json.Unmarshal(text, into)
}

// milliseconds formats a duration that is not negative, rounded up.
func milliseconds(duration time.Duration) string {
	if duration == 0 {
		return "0s"
	}
	return strconv.FormatInt(int64((duration-1)/time.Millisecond)+1, 10) + "ms"
}
