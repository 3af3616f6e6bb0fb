package ringfort

import (
	"context"
	"errors"
	"time"
)

// link sends the requests of a consumer.
type link struct {
	// ctx outlasts the caller's context, so that jobs are settled during a shutdown.
	ctx              context.Context
	abandon          context.CancelFunc
	stream           *Stream
	group            string
	lease            time.Duration
	warnings         *warner
	outages          outages
	acks, extensions receiptQueue
	// hasSeenGroup keeps later claims from creating a group that somebody has deleted. Only the goroutine that claims uses it.
	hasSeenGroup bool
}

func newLink(ctx context.Context, s *Stream, group string, lease time.Duration, warnings *warner) *link {
	l := &link{stream: s, group: group, lease: lease, warnings: warnings, outages: outages{patience: s.client.patience, warnings: warnings}}
	l.ctx, l.abandon = s.client.bind(context.WithoutCancel(ctx))
	l.acks.send, l.extensions.send = l.sendAcks, l.sendExtensions
	return l
}

// claim awaits its answer also after the end of claiming, because the answer may have messages.
func (l *link) claim(claiming context.Context, limit int) (claimed wireClaim, err error) {
	err = l.outages.outlast(l.ctx, claiming, "claim", func(ctx context.Context) (err error) {
		claimed, err = l.stream.claim(ctx, l.group, ClaimOptions{Limit: limit, Lease: l.lease, Wait: consumeWait}, !l.hasSeenGroup)
		return err
	})
	l.hasSeenGroup = l.hasSeenGroup || claimed.GroupExists
	if err == nil && len(claimed.Deliveries) > limit {
		err = newError(ErrInvalidResponse, "a claim has returned more messages than its limit").withKey(l.stream.name)
	}
	return claimed, err
}

// acknowledge reports whether the receipt was certainly refused. An error is a refusal of the whole request.
func (l *link) acknowledge(delivery Delivery) (isRefused bool, err error) {
	v := l.acks.submit(l.ctx, delivery.Receipt)
	if l.isAbandoned(v.err) {
		l.warnings.warn(Warning{Kind: WarningUnsettled, Delivery: delivery})
		return false, nil
	}
	return v.err == nil && !v.accepted[0] && !v.hadDoubt, v.err
}

// giveBack releases messages. If that fails, their leases end by themselves.
func (l *link) giveBack(options ReleaseOptions, deliveries ...Delivery) {
	receipts := make([]string, len(deliveries))
	for i, delivery := range deliveries {
		receipts[i] = delivery.Receipt
	}
	err := l.outages.outlast(l.ctx, l.ctx, "release", func(ctx context.Context) error {
		_, err := l.stream.ReleaseWith(ctx, l.group, options, receipts...)
		return err
	})
	for _, delivery := range deliveries {
		if l.isAbandoned(err) {
			l.warnings.warn(Warning{Kind: WarningUnsettled, Delivery: delivery})
		} else if err != nil {
			l.warnings.warn(Warning{Kind: WarningReleaseFailed, Delivery: delivery, Err: err})
		}
	}
}

// giveBackUnstarted releases messages whose deliveries do not count.
func (l *link) giveBackUnstarted(deliveries ...Delivery) {
	l.giveBack(ReleaseOptions{Delay: new(time.Duration), Unstarted: true}, deliveries...)
}

// markTimedOut tells the cluster why this lease is going to end.
func (l *link) markTimedOut(ctx context.Context, delivery Delivery) {
	body := map[string]any{"receipts": []string{delivery.Receipt}, "lease": "1ms", "timed_out": true}
	// A refusal needs no action: the timeout has been reported, and the message's error then names the end of its lease.
	_ = l.outages.outlast(ctx, ctx, "extend", func(ctx context.Context) error {
		return l.stream.decide(ctx, l.group, "extend", body, 1, ErrPreconditionFailed).err
	})
}

func (l *link) sendAcks(receipts []string) (v verdicts) {
	hadDoubt := false
	err := l.outages.outlast(l.ctx, l.ctx, "ack", func(ctx context.Context) error {
		v = l.stream.ack(ctx, l.group, receipts)
		hadDoubt = hadDoubt || v.hadDoubt || errors.Is(v.err, ErrUnknownOutcome)
		return v.err
	})
	return verdicts{v.accepted, hadDoubt, err}
}

func (l *link) sendExtensions(receipts []string) (v verdicts) {
	// An attempt that hangs must leave time for another one within the lease.
	ctx, cancel := context.WithTimeout(l.ctx, max(l.lease/3, attemptTimeoutFirst))
	defer cancel()
	v.err = l.outages.try(ctx, l.ctx, "extend", func(ctx context.Context) (err error) {
		v.accepted, err = l.stream.Extend(ctx, l.group, l.lease, receipts...)
		return err
	})
	return v
}

// isAbandoned reports whether a call has failed because the consumer or its client waits no longer.
func (l *link) isAbandoned(err error) bool {
	return err != nil && l.ctx.Err() != nil || codeOf(err) == ErrCancelled
}
