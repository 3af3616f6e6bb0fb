package ringfort

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

const retryDelayMax = time.Hour

// job is one delivery, from its claim to its acknowledgement or release.
type job struct {
	consumer *consumer
	delivery Delivery
	// backoffMs is that of the group, or nil if the cluster can neither extend nor release.
	backoffMs *uint64
	// isBehindOldRouter means that an extension has found no route.
	isBehindOldRouter atomic.Bool
	// interruption says why the consumer has cancelled the handler. It is read only after the handler's supervision has ended.
	interruption WarningKind
}

// run returns an error that ends the loop.
func (j *job) run(ctx context.Context) error {
	c := j.consumer
	err := j.handle(ctx)
	if err == nil {
		return j.acknowledge(ctx)
	}
	var fatal error
	switch {
	case j.interruption != "":
	case c.OnError != nil:
		c.OnError(j.delivery, err)
	default:
		// No further claim starts while the message is given back.
		c.stopClaims()
		fatal = err
	}
	if j.canRelease() && j.interruption != WarningLeaseLost {
		body := map[string]any{}
		if delay := j.retryDelay(ctx, err); delay != nil {
			body["delay"] = milliseconds(*delay)
		}
		c.giveBack(ctx, body, j.delivery)
	}
	return fatal
}

func (j *job) canRelease() bool { return j.backoffMs != nil && !j.isBehindOldRouter.Load() }

// handle runs the handler under supervision.
func (j *job) handle(ctx context.Context) error {
	if j.backoffMs == nil {
		return j.consumer.handler(ctx, j.delivery)
	}
	working, interrupt := context.WithCancelCause(ctx)
	defer interrupt(nil)
	// The lease is also extended while a handler finishes after the end of the loop's context.
	supervising, stop := context.WithTimeout(context.WithoutCancel(ctx), j.consumer.Timeout)
	var supervisor sync.WaitGroup
	defer supervisor.Wait()
	defer stop()
	supervisor.Add(1)
	go func() {
		defer supervisor.Done()
		if j.interruption = j.supervise(supervising); j.interruption != "" {
			warning := j.consumer.complete(Warning{Kind: j.interruption, Delivery: j.delivery})
			interrupt(warning)
			j.consumer.warn(warning)
		}
	}()
	return j.consumer.handler(working, j.delivery)
}

// supervise extends the lease until the handler has ended, or until there is a reason to cancel the handler.
func (j *job) supervise(ctx context.Context) WarningKind {
	c := j.consumer
	for pause := c.Lease / 3; sleep(ctx, pause); {
		sent := time.Now()
		v := c.extensions.submit(ctx, j.delivery.Receipt)
		switch {
		case lacksRoute(v.err):
			j.isBehindOldRouter.Store(true)
			return ""
		case v.err != nil:
			// Also after a refusal: the program may replace its credentials in time. If not, the acknowledgement reports the refusal.
			pause = jittered(min(c.Lease/3, outagePause))
		case !v.accepted[0]:
			return WarningLeaseLost
		default:
			pause = c.Lease/3 - time.Since(sent)
		}
	}
	if ctx.Err() == context.DeadlineExceeded {
		return WarningTimeout
	}
	return ""
}

func (j *job) acknowledge(ctx context.Context) error {
	c, hadDoubt := j.consumer, false
	var v verdicts
	err := outlast(ctx, func() error {
		v = c.acks.submit(context.WithoutCancel(ctx), j.delivery.Receipt)
		hadDoubt = hadDoubt || v.hadDoubt || errors.Is(v.err, ErrUnknownOutcome)
		return v.err
	})
	// With Ringfort 0.2.0, only a program that has asked for warnings gets one.
	isWanted := j.canRelease() || c.OnWarning != nil
	if err == nil && !v.accepted[0] && !hadDoubt && j.interruption != WarningLeaseLost && isWanted {
		c.warn(Warning{Kind: WarningAckRefused, Delivery: j.delivery})
	}
	return err
}

// retryDelay returns nil for the group's backoff.
func (j *job) retryDelay(ctx context.Context, cause error) *time.Duration {
	if ctx.Err() != nil && errors.Is(cause, ctx.Err()) {
		// The job has not failed by itself, so another consumer can take it at once.
		return new(time.Duration)
	}
	if *j.backoffMs > 0 {
		return nil
	}
	delay := j.consumer.Lease
	for doubled := uint64(1); doubled < j.delivery.Deliveries && delay < retryDelayMax; doubled++ {
		delay = min(2*delay, retryDelayMax)
	}
	return &delay
}
