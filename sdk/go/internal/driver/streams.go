package main

import (
	"context"
	"encoding/json"
	"errors"
	"iter"
	"sync"

	"ringfort.example/ringfort"
)

// waitingHandlers has a channel for each handler that waits for the command finish.
var waitingHandlers sync.Map

type heldKey struct {
	handle string
	id     uint64
}

// onStream returns the handler of a command that names a stream.
func onStream(run func(context.Context, *ringfort.Stream, *command) (any, error)) handler {
	return func(ctx context.Context, client *ringfort.Client, c *command) (any, error) {
		return run(ctx, client.Stream(string(c.Stream)), c)
	}
}

func collect[T any](elements iter.Seq2[T, error], describe func(T) object) (any, error) {
	all := []object{}
	for element, err := range elements {
		if err != nil {
			return nil, err
		}
		all = append(all, describe(element))
	}
	return all, nil
}

func streams(ctx context.Context, client *ringfort.Client, _ *command) (any, error) {
	return collect(client.Streams(ctx, ""), func(s ringfort.StreamDetails) object { return object{"key": []byte(s.Name)} })
}

func read(ctx context.Context, stream *ringfort.Stream, c *command) (_ any, err error) {
	var page ringfort.Page
	if options := (ringfort.ReadOptions{After: c.After, Limit: c.Limit, Wait: duration(c.WaitMs)}); c.Generation != nil {
		page, err = stream.ReadGeneration(ctx, *c.Generation, options)
	} else {
		page, err = stream.Read(ctx, options)
	}
	return convert(page.Messages, func(m ringfort.Message) object { return object{"id": m.ID, "value": m.Value} }), err
}

func info(ctx context.Context, stream *ringfort.Stream, _ *command) (any, error) {
	s, _, err := stream.Describe(ctx)
	groups := convert(s.Groups, func(g ringfort.GroupDetails) object {
		return object{
			"name": g.Name, "backlog": g.Backlog, "pending": g.Pending, "waiting": g.Waiting, "dead": g.Dead, "missed": g.Missed,
			"max_deliveries": g.MaxDeliveries, "backoff_ms": g.Backoff.Milliseconds(),
		}
	})
	return object{
		"first_id": s.FirstID, "last_id": s.LastID, "messages": s.Messages, "generation": s.Generation, "retain": s.Retain,
		"delayed": s.Delayed, "groups": groups,
	}, err
}

func setRetention(ctx context.Context, stream *ringfort.Stream, c *command) (any, error) {
	return nil, stream.SetRetention(ctx, c.Retain)
}

func trim(ctx context.Context, stream *ringfort.Stream, c *command) (_ any, err error) {
	var trimmed ringfort.Trimmed
	if c.Keep != nil {
		trimmed, err = stream.TrimToLength(ctx, *c.Keep)
	} else {
		trimmed, err = stream.TrimBefore(ctx, c.Before)
	}
	return trimmed.Count, err
}

func configureGroup(ctx context.Context, stream *ringfort.Stream, c *command) (any, error) {
	config := ringfort.GroupConfig{MaxDeliveries: c.MaxDeliveries, Backoff: duration(c.BackoffMs)}
	if id := uint64(0); json.Unmarshal(c.Start, &id) == nil {
		config.Start = ringfort.StartAt(id)
	} else if string(c.Start) == `"end"` {
		config.Start = ringfort.StartAtEnd()
	}
	return stream.ConfigureGroup(ctx, c.Group, config)
}

func claim(ctx context.Context, stream *ringfort.Stream, c *command) (any, error) {
	claimed, err := stream.Claim(ctx, c.Group, ringfort.ClaimOptions{Limit: c.Limit, Lease: duration(c.LeaseMs)})
	return convert(claimed.Deliveries, func(d ringfort.Delivery) object {
		return object{"id": d.ID, "value": d.Value, "deliveries": d.Deliveries, "receipt": d.Receipt}
	}), err
}

// decide runs the commands that take receipts or ids.
func decide(ctx context.Context, stream *ringfort.Stream, c *command) (any, error) {
	switch {
	case c.Do == "ack":
		return stream.Ack(ctx, c.Group, c.Receipts...)
	case c.Do == "extend":
		return stream.Extend(ctx, c.Group, duration(c.LeaseMs), c.Receipts...)
	case c.Do == "retry":
		return stream.Retry(ctx, c.Group, c.IDs...)
	case c.Do == "discard":
		return stream.Discard(ctx, c.Group, c.IDs...)
	case c.DelayMs != nil:
		return stream.ReleaseAfter(ctx, c.Group, duration(c.DelayMs), c.Receipts...)
	}
	return stream.Release(ctx, c.Group, c.Receipts...)
}

func listMessages(ctx context.Context, stream *ringfort.Stream, c *command) (any, error) {
	list := stream.Pending
	if c.Do == "dead" {
		list = stream.Dead
	}
	return collect(list(ctx, c.Group), func(m ringfort.GroupMessage) object { return object{"id": m.ID, "deliveries": m.Deliveries} })
}

func consume(ctx context.Context, stream *ringfort.Stream, c *command) (any, error) {
	config := ringfort.ConsumerConfig{
		Lease: duration(c.LeaseMs), Concurrency: c.Concurrency, Timeout: duration(c.TimeoutMs),
		// The handler fails only on purpose.
		OnError: func(ringfort.Delivery, error) {},
		OnWarning: func(w ringfort.Warning) {
			// The suite knows only the kinds that all SDKs have.
			if w.Kind != ringfort.WarningReleaseFailed {
				c.emit(object{"type": "warning", "kind": w.Kind, "id": w.Delivery.ID, "missed": w.Missed})
			}
		},
	}
	c.startLoop(ctx, func(ctx context.Context) error { return stream.ConsumeWith(ctx, c.Group, config, c.handle) })
	return nil, nil
}

func (c *command) handle(ctx context.Context, d ringfort.Delivery) error {
	key, fails := heldKey{c.Handle, d.ID}, make(chan bool, 1)
	waitingHandlers.Store(key, fails)
	defer waitingHandlers.CompareAndDelete(key, fails)
	c.emit(object{"type": "delivery", "id": d.ID, "value": d.Value, "deliveries": d.Deliveries})
	if c.FailFirst && d.Deliveries == 1 {
		return errors.New("the first delivery fails")
	}
	if !c.IsHeld {
		return nil
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case isFailure := <-fails:
		if isFailure {
			return errors.New("the suite lets this job fail")
		}
		return nil
	}
}

func finish(_ context.Context, _ *ringfort.Client, c *command) (any, error) {
	if fails, isHeld := waitingHandlers.LoadAndDelete(heldKey{c.Handle, c.Message}); isHeld {
		fails.(chan bool) <- c.Fails
	}
	return nil, nil
}
