package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"ringfort.example/ringfort"
)

// consumer runs the command consume.
type consumer struct {
	*command
	stop, interrupt context.CancelFunc
	done            chan struct{}
	// held has a channel for each message whose handler waits for the command finish.
	held sync.Map
}

func consume(ctx context.Context, stream *ringfort.Stream, c *command) (any, error) {
	stopped, stop := context.WithCancel(ctx)
	ctx, interrupt := context.WithCancel(ctx)
	running := &consumer{command: c, stop: stop, interrupt: interrupt, done: make(chan struct{})}
	config := ringfort.ConsumeOptions{
		Lease: duration(c.LeaseMs), Concurrency: c.Concurrency, Timeout: duration(c.TimeoutMs), Stop: stopped.Done(), OnWarning: running.warn,
	}
	if !c.NoOnError {
		// The handler fails only on purpose.
		config.OnError = func(ringfort.Delivery, error) {}
	}
	handles.Store(c.Handle, running)
	go func() {
		defer close(running.done)
		defer func() {
			if value := recover(); value != nil {
				running.report(fmt.Errorf("panic: %v", value))
			}
		}()
		if err := stream.Consume(ctx, c.Group, config, running.handle); err != nil && ctx.Err() == nil {
			running.report(err)
		}
	}()
	return nil, nil
}

func finish(_ context.Context, _ *ringfort.Client, c *command) (any, error) {
	running, err := find[*consumer](&handles, c.Handle)
	if err != nil {
		return nil, err
	}
	if c.Fails && c.How == "" {
		c.How = "fail"
	}
	if how, isHeld := running.held.LoadAndDelete(c.Message); isHeld {
		how.(chan string) <- c.How
	}
	return nil, nil
}

func (c *consumer) end(interrupts bool) {
	if interrupts {
		c.interrupt()
	} else {
		c.stop()
	}
	<-c.done
}

func (c *consumer) report(err error) {
	c.emit(object{"type": "error", "error": describe(err), "is_stuck": errors.Is(err, ringfort.ErrHandlersStuck)})
}

func (c *consumer) warn(w ringfort.Warning) {
	event := object{"type": "warning", "kind": w.Kind}
	switch {
	case w.Kind == ringfort.WarningReleaseFailed:
		// The suite knows only the kinds that all SDKs have.
		return
	case w.Kind == ringfort.WarningMissed:
		event["missed"] = w.Missed
	case w.Delivery.ID != 0:
		event["id"] = w.Delivery.ID
	}
	if c.IsWarningHeld && w.Kind == ringfort.WarningAckRefused {
		finished := make(chan string, 1)
		c.held.Store(uint64(0), finished)
		c.emit(event)
		<-finished
		panic("the function for warnings fails")
	}
	c.emit(event)
}

func (c *consumer) handle(ctx context.Context, d ringfort.Delivery) error {
	if c.ByValue {
		err := act(ctx, string(d.Value), d.ID)
		if err == nil {
			c.emit(object{"type": "done", "id": d.ID})
		}
		return err
	}
	finished := make(chan string, 1)
	c.held.Store(d.ID, finished)
	defer c.held.CompareAndDelete(d.ID, finished)
	c.emit(object{"type": "delivery", "id": d.ID, "value": d.Value, "deliveries": d.Deliveries})
	switch {
	case c.FailFirst && d.Deliveries == 1:
		return act(ctx, "fail", d.ID)
	case !c.IsHeld:
		return nil
	case c.IsDeaf:
		ctx = context.WithoutCancel(ctx)
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case how := <-finished:
		if how == "cancel" {
			return context.Canceled
		}
		return act(ctx, how, d.ID)
	}
}

// act ends a handler in the way that a word names. Any other word is a success.
func act(ctx context.Context, how string, id uint64) error {
	switch how {
	case "fail":
		return fmt.Errorf("job %d fails", id)
	case "panic":
		panic(fmt.Sprintf("job %d panics", id))
	case "hang":
		<-ctx.Done()
		return ctx.Err()
	case "slow":
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(200 * time.Millisecond):
		}
	}
	return nil
}
