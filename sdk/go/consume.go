package ringfort

import (
	"context"
	"time"
)

const (
	consumeWait = 10 * time.Second
	outagePause = 500 * time.Millisecond
)

// ConsumeOptions are the options of [Stream.Consume].
type ConsumeOptions struct {
	// Lease is the time after which a message is delivered again. Zero means 30 s. Choose one that outlasts the handler.
	Lease time.Duration
	// OnError gets the errors of the handler, and the loop goes on. Without it, such an error ends the loop.
	OnError func(Delivery, error)
}

// Consume claims one message of a group at a time, calls the handler, and acknowledges the message if that succeeds. Otherwise the
// message is delivered again after its lease. Delivery is at least once, so make the work safe to repeat.
//
// It outlasts outages, and never returns nil. It ends with its context, with an error of the handler, or with a refusal that does not pass.
func (s *Stream) Consume(ctx context.Context, group string, options ConsumeOptions, handler func(context.Context, Delivery) error) error {
	ctx, release := s.client.bind(ctx)
	defer release()
	for ctx.Err() == nil {
		var claimed Claimed
		err := outlast(ctx, func() (err error) {
			claimed, err = s.Claim(ctx, group, ClaimOptions{Lease: options.Lease, Wait: consumeWait})
			return err
		})
		for _, delivery := range claimed.Deliveries {
			if err == nil {
				err = s.deliver(ctx, group, delivery, options, handler)
			}
		}
		if err != nil {
			return err
		}
	}
	return ended(ctx)
}

func (s *Stream) deliver(ctx context.Context, group string, delivery Delivery, options ConsumeOptions, handler func(context.Context, Delivery) error) error {
	if err := handler(ctx, delivery); err != nil {
		if options.OnError == nil {
			return err
		}
		options.OnError(delivery, err)
		return nil
	}
	return outlast(ctx, func() error {
		// Finished work is acknowledged also if the loop was cancelled meanwhile. After an old receipt there is nothing left to do.
		_, err := s.Ack(context.WithoutCancel(ctx), group, delivery.Receipt)
		return err
	})
}

// outlast repeats a call while it fails for a reason that passes.
func outlast(ctx context.Context, call func() error) error {
	for {
		if err := call(); !codeOf(err).isTransient() {
			return err
		}
		if !sleep(ctx, jittered(outagePause)) {
			return ended(ctx)
		}
	}
}
