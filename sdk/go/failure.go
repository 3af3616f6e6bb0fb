package ringfort

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// failure is the end of one attempt, or of one operation in it. It is not changed once it is shared.
type failure struct {
	err    Error
	status int // of the whole answer; 0 without one, and for an operation
	// wasSent means that the request had a connection.
	wasSent bool
	// mayApply means that a write in this attempt may have happened, or may still happen.
	mayApply bool
	// isRemembered means that the servers give this answer to every attempt. It ends the doubt.
	isRemembered bool
	// turnedAway is the server's code if the attempt has met the wrong cluster. err then has ErrUnavailable.
	turnedAway Code
	timedOut   bool
	retryAfter time.Duration
}

func (f *failure) leavesDoubt(hadDoubt bool) bool { return f.mayApply || hadDoubt }

func (f *failure) repeats() bool { return f.err.Code.isTransient() }

// problem is a refusal in an answer.
type problem struct {
	Code           Code    `json:"code"`
	Cause          string  `json:"cause"`
	Detail         string  `json:"detail"`
	Outcome        Outcome `json:"outcome"`
	CurrentVersion *uint64 `json:"current_version"`
	FailedOp       *int    `json:"failed_op"`
	FailedCheck    *int    `json:"failed_check"`
	Key            string  `json:"key"`
	KeyBytes       []byte  `json:"key_b64"`
	Primary        string  `json:"primary"`
	Replayed       bool    `json:"replayed"`
}

func (p *problem) failure(header http.Header) *failure {
	f := &failure{
		err: Error{
			Code: p.Code, Message: p.Detail, CurrentVersion: p.CurrentVersion, FailedOp: p.FailedOp, FailedCheck: p.FailedCheck,
			Key: p.Key + string(p.KeyBytes), Primary: p.Primary, RequestID: header.Get("Ringfort-Request-Id"), CauseName: p.Cause,
		},
		wasSent:  true,
		mayApply: p.Outcome != NotApplied && p.Code != ErrUnauthenticated,
		timedOut: p.Code == ErrTimeout,
	}
	f.isRemembered = (p.Replayed || p.CurrentVersion != nil) && p.Outcome != Unknown && !f.repeats()
	if seconds, err := strconv.ParseUint(header.Get("Retry-After"), 10, 31); err == nil && p.Code == ErrOverloaded {
		f.retryAfter = time.Duration(seconds) * time.Second
	}
	return f
}

// refusal judges an answer whose status is not 200. One without a code comes from a proxy.
func refusal(status int, header http.Header, body []byte) *failure {
	var p problem
	if unmarshal(body, &p) != nil || p.Code == "" || status < 400 {
		p = problem{Code: ErrInvalidResponse, Detail: "the answer has the status " + strconv.Itoa(status) + ", and is not one of Ringfort"}
		switch {
		case status == http.StatusRequestEntityTooLarge:
			p.Code, p.Outcome = ErrTooLarge, NotApplied
		case status == http.StatusTooManyRequests:
			p.Code, p.Outcome = ErrOverloaded, NotApplied
		case status == http.StatusRequestTimeout || status == http.StatusGatewayTimeout:
			p.Code = ErrTimeout
		case status >= 500:
			p.Code = ErrUnavailable
		}
	} else if header.Get("Ringfort-Replayed") == "true" {
		p.Replayed = true
	}
	f := p.failure(header)
	f.status = status
	return f
}

func malformed(cause error) *failure {
	err := Error{Code: ErrInvalidResponse, Message: "the answer is not one of Ringfort: " + cause.Error(), cause: cause}
	return &failure{err: err, wasSent: true, mayApply: true}
}

// broken judges an attempt without a complete answer. ctx is that of the attempt.
func broken(ctx context.Context, host string, cause error, wasSent bool) *failure {
	f := &failure{err: Error{Code: ErrUnavailable, Message: host + ": " + cause.Error(), cause: cause}, wasSent: wasSent, mayApply: wasSent}
	switch reason := reasonOf(ctx); {
	case reason == context.DeadlineExceeded && wasSent:
		f.err, f.timedOut = *newError(ErrTimeout, "%s has not answered in time", host), true
	case reason == context.DeadlineExceeded:
		f.err, f.timedOut = *newError(ErrUnavailable, "%s has not accepted a connection in time", host), true
	case reason != nil:
		f.err = interruption(nil, reason).err
	case isRefusedHandshake(cause, wasSent):
		f.err.Code, f.wasSent, f.mayApply = ErrTLS, false, false
		if errors.As(cause, new(tls.RecordHeaderError)) {
			f.err.Message = host + " does not speak TLS; enable TLS on the server, or write http:// before the hosts to send the " +
				"credentials and all data unencrypted"
		}
	}
	return f
}

func isRefusedHandshake(err error, wasSent bool) bool {
	var alert *net.OpError
	if errors.As(err, &alert) && alert.Op == "remote error" {
		// In TLS 1.3 the refusal of a client's certificate arrives after the handshake. The server has read no request then.
		return !wasSent || strings.Contains(alert.Err.Error(), "certificate")
	}
	return !wasSent && (errors.As(err, new(*tls.CertificateVerificationError)) || errors.As(err, new(tls.RecordHeaderError)))
}

// reasonOf returns nil while the context lasts, then exactly context.DeadlineExceeded, or else the cause of its cancellation.
func reasonOf(ctx context.Context) error {
	if err := ctx.Err(); err != context.Canceled {
		return err
	}
	return context.Cause(ctx)
}

// interruption is the failure of a call that ends for a reason of reasonOf. latest may be nil.
func interruption(latest *failure, reason error) *failure {
	switch {
	case reason != context.DeadlineExceeded:
		return &failure{err: Error{Code: ErrCancelled, Message: reason.Error(), cause: reason}}
	case latest == nil:
		return &failure{err: Error{Code: ErrTimeout, Message: "no answer has arrived in time"}}
	}
	overdue := *latest
	overdue.err.isOverdue = true
	return &overdue
}

// ended is the error of a call whose context has ended between two requests.
func ended(ctx context.Context) *Error {
	return &interruption(nil, reasonOf(ctx)).err
}
