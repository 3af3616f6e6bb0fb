package ringfort

import (
	"cmp"
	"context"
	"errors"
	"math"
	"time"
)

const (
	consumeWait    = time.Second // short, because a consumer that ends awaits the answer to its claim
	outagePause    = 500 * time.Millisecond
	leaseDefault   = 30 * time.Second
	timeoutLeases  = 30
	concurrencyMax = 1000
)

// ErrHandlersStuck ends a consumer whose handlers are all stuck: see [WarningStuck]. Go cannot end a goroutine, so restart the process.
var ErrHandlersStuck = errors.New("ringfort: all handlers of the consumer are stuck, so it cannot take another job; restart the process")

// patience says how long consumers wait. It is a part of the client, so that tests can shorten it.
type patience struct {
	answer   time.Duration // for the end of a call, before that counts as an outage
	reminder time.Duration // before a warning about a lasting problem is repeated
	shutdown time.Duration // for the last requests, once the loop and its handlers have ended; then again for OnWarning
	closing  time.Duration // for the consumers, in Client.Close
}

var patienceDefault = patience{answer: 6 * time.Second, reminder: time.Minute, shutdown: 10 * time.Second, closing: 3 * time.Second}

// ConsumeOptions has the settings of [Stream.Consume]. With a concurrency, its functions can be called concurrently.
// If OnError or OnWarning panics, the loop ends, and the panic continues in the caller after the running jobs.
type ConsumeOptions struct {
	// Lease is the time after which the message of a consumer that has died is delivered again. Zero means 30 s.
	Lease time.Duration
	// Concurrency is the most handlers that run at once: up to 1,000. Zero means 1.
	Concurrency int
	// Timeout is the time after which a handler's context is cancelled, and its lease is no longer extended. Zero means 30 leases.
	Timeout time.Duration
	// Stop ends the loop gracefully when it is closed: running handlers are not cancelled, and the call returns nil after them.
	Stop <-chan struct{}
	// OnError gets the errors of the handler, and its panics as a [*PanicError]. The loop then goes on. Without OnError, the loop
	// ends: after the other jobs, the call returns the error or continues the panic.
	OnError func(Delivery, error)
	// OnWarning gets the problems that do not end the loop, one at a time and in another goroutine. Without it, or if it falls
	// thousands of warnings behind, they go to the default logger of log/slog. So do those that still wait 10 s after the loop has ended.
	OnWarning func(Warning)
	_         struct{}
}

// ConsumerConfig is another name of [ConsumeOptions].
type ConsumerConfig = ConsumeOptions

// Consume claims the messages of a group, and calls the handler for each. Delivery is at least once, so make the work safe to repeat.
//
// The lease is extended while the handler runs. If the handler succeeds, the message is acknowledged. If it fails, the message is
// delivered again after the group's backoff. In a group without a backoff, that takes one lease, and doubles with each delivery up to an
// hour. The handler's context ends with that of the call, at the timeout, and when the lease is lost. In the last two cases, a [Warning]
// takes the place of the handler's error.
//
// The loop outlasts outages. It ends with its context, with Stop, with an error of the handler, with a refusal that does not pass, or with
// [ErrHandlersStuck]. It then waits for the handlers that are not stuck, and up to 10 s more for its last requests. If a handler fails
// after the end of the call's context, the delivery does not count, and another consumer can take the job at once.
//
// The consumer creates its group if there is none, but only once. If the group or its stream is then deleted, the loop ends with
// [ErrConflict] and the CauseName "group_deleted".
//
// With a concurrency of 1, the handler runs in the caller's goroutine. So the call waits for that handler even if it is stuck.
func (s *Stream) Consume(ctx context.Context, group string, config ConsumeOptions, handler func(context.Context, Delivery) error) error {
	switch {
	case config.Lease < 0:
		return s.errNegative("lease")
	case config.Timeout < 0:
		return s.errNegative("timeout")
	case config.Concurrency < 0 || config.Concurrency > concurrencyMax:
		return s.refuse("the concurrency must be 1 to %d", concurrencyMax)
	}
	config.Lease, config.Concurrency = cmp.Or(config.Lease, leaseDefault), cmp.Or(config.Concurrency, 1)
	config.Timeout = cmp.Or(config.Timeout, timeoutLeases*min(config.Lease, math.MaxInt64/timeoutLeases))
	ctx, release := s.client.bind(ctx)
	defer release()
	return newConsumer(ctx, s, group, config, handler).run()
}

// ConsumeWith is another name of [Stream.Consume].
func (s *Stream) ConsumeWith(ctx context.Context, group string, config ConsumeOptions, handler func(context.Context, Delivery) error) error {
	return s.Consume(ctx, group, config, handler)
}

// closeConsumers interrupts the consumers while they can still send requests. The wait has a limit, because a handler may be the caller.
func (c *Client) closeConsumers() {
	limit, cancel := context.WithTimeout(c.life, c.patience.closing)
	defer cancel()
	for running := range c.consumers.Range {
		running.(*consumer).interrupt(errClosed)
	}
	for running := range c.consumers.Range {
		select {
		case <-running.(*consumer).settled:
		case <-limit.Done():
		}
	}
}
