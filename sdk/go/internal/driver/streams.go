package main

import (
	"cmp"
	"context"
	"encoding/json"
	"iter"

	"ringfort.example/ringfort"
)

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
	s, _, err := stream.Info(ctx)
	groups := convert(s.Groups, func(g ringfort.GroupDetails) object {
		return object{
			"name": g.Name, "backlog": g.Backlog, "pending": g.Pending, "waiting": g.Waiting, "dead": g.Dead, "missed": g.Missed,
			"max_deliveries": g.MaxDeliveries, "backoff_ms": g.Backoff.Milliseconds(), "jitter": g.Jitter, "delayed": g.Delayed,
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
	switch {
	case c.Keep == nil:
		trimmed, err = stream.TrimBefore(ctx, c.Before)
	case *c.Keep == 0:
		trimmed, err = stream.TrimAll(ctx)
	default:
		trimmed, err = stream.TrimToLength(ctx, *c.Keep)
	}
	return trimmed.Count, err
}

func configureGroup(ctx context.Context, stream *ringfort.Stream, c *command) (any, error) {
	var config ringfort.GroupConfig
	if string(c.MaxDeliveries) == `"none"` {
		config.MaxDeliveries = ringfort.NoLimit
	} else if c.MaxDeliveries != nil {
		if err := json.Unmarshal(c.MaxDeliveries, &config.MaxDeliveries); err != nil {
			return nil, err
		}
	}
	if c.BackoffMs != nil {
		config.Backoff = cmp.Or(duration(c.BackoffMs), ringfort.NoBackoff)
	}
	if c.Jitter != nil {
		config.Jitter, config.NoJitter = *c.Jitter, !*c.Jitter
	}
	if id := uint64(0); json.Unmarshal(c.Start, &id) == nil {
		config.Start = ringfort.StartAt(id)
	} else if string(c.Start) == `"end"` {
		config.Start = ringfort.StartAtEnd()
	}
	settings, err := stream.ConfigureGroup(ctx, c.Group, config)
	result := object{"created": settings.Created, "max_deliveries": nil, "backoff_ms": settings.Backoff.Milliseconds(), "jitter": settings.Jitter}
	if settings.MaxDeliveries > 0 {
		result["max_deliveries"] = settings.MaxDeliveries
	}
	return result, err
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
	}
	options := ringfort.ReleaseOptions{Error: c.Error}
	if delay := duration(c.DelayMs); c.DelayMs != nil {
		options.Delay = &delay
	}
	return stream.ReleaseWith(ctx, c.Group, options, c.Receipts...)
}

func decideAll(ctx context.Context, stream *ringfort.Stream, c *command) (any, error) {
	if c.Do == "retry_all" {
		return stream.RetryAll(ctx, c.Group)
	}
	return stream.DiscardAll(ctx, c.Group)
}

func listMessages(ctx context.Context, stream *ringfort.Stream, c *command) (any, error) {
	list := map[string]func(context.Context, string) iter.Seq2[ringfort.GroupMessage, error]{
		"pending": stream.Pending, "dead": stream.Dead, "waiting": stream.Waiting, "delayed": stream.Delayed, "backlog": stream.Backlog,
	}[c.Do]
	return collect(list(ctx, c.Group), func(m ringfort.GroupMessage) object {
		item := object{"id": m.ID, "deliveries": m.Deliveries}
		if c.Details && (c.Do == "dead" || c.Do == "waiting") {
			item["error"], item["failed_at_ms"] = nil, nil
			if m.Error != "" {
				item["error"] = m.Error
			}
			if !m.FailedAt.IsZero() {
				item["failed_at_ms"] = m.FailedAt.UnixMilli()
			}
		}
		if c.Details && (c.Do == "waiting" || c.Do == "delayed") {
			item["delay_ms"] = m.Delay.Milliseconds()
		}
		return item
	})
}
