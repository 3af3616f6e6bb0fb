package ringfort

import (
	"context"
	"errors"
	"fmt"
	"path"
	"strings"
	"testing"
	"time"
)

var errJob = errors.New("the job fails")

// claimed answers a claim with these ids, whose receipts are r1, r2 and so on. members follow the items.
func (r received) claimed(members string, ids ...int) {
	items := make([]string, len(ids))
	for i, id := range ids {
		items[i] = fmt.Sprintf(`{"id":%d,"value_b64":"","receipt":"r%d","deliveries":1}`, id, id)
	}
	r.reply(200, `{"items":[`+strings.Join(items, ",")+`]`+members+`}`)
}

// usual has the members of each claim with deliveries.
const usual = `,"backoff_ms":0,"generation":1`

// is checks the last segment of the path, and a part of the body.
func (r received) is(t *testing.T, route, part string) received {
	t.Helper()
	if path.Base(r.URL.Path) != route || !strings.Contains(r.body, part) {
		t.Fatalf("got %s with %s, want %s with %s", r.URL, r.body, route, part)
	}
	return r
}

func startConsumer(ctx context.Context, client *Client, config ConsumeOptions, handler func(context.Context, Delivery) error) <-chan error {
	return start(func() error { return client.Stream("jobs").Consume(ctx, "workers", config, handler) })
}

func TestAHandlersErrorEndsTheLoopAfterTheOtherHandlers(t *testing.T) {
	client, next := scripted(t)
	proceed := make(chan struct{})
	ended := startConsumer(ctx, client, ConsumeOptions{Concurrency: 2}, func(ctx context.Context, job Delivery) error {
		if job.ID == 1 {
			return errJob
		}
		<-proceed
		return ctx.Err()
	})
	next().claimed(usual, 1, 2)
	next().is(t, "release", `"delay":"30000ms"`).results(applied)
	close(proceed)
	next().is(t, "ack", "r2").results(applied)
	if err := within(t, ended); err != errJob {
		t.Errorf("the loop has ended with %v", err)
	}
}

func TestATimeoutCancelsTheHandlerAndDoesNotEndTheLoop(t *testing.T) {
	client, next := scripted(t)
	warnings, causes := make(chan Warning, 1), make(chan error, 1)
	config := ConsumeOptions{Timeout: time.Millisecond, OnWarning: func(w Warning) { warnings <- w }}
	startConsumer(ctx, client, config, func(ctx context.Context, _ Delivery) error {
		<-ctx.Done()
		causes <- context.Cause(ctx)
		return ctx.Err()
	})
	next().claimed(usual, 1)
	nextOf(next, "release").is(t, "release", `"delay":"30000ms"`).results(applied)
	nextOf(next, "claim")
	var cause Warning
	if !errors.As(within(t, causes), &cause) || cause.Kind != WarningTimeout || within(t, warnings).Kind != WarningTimeout {
		t.Errorf("the cause is %v", cause)
	}
}

func TestStopLetsAHandlerFinish(t *testing.T) {
	client, next := scripted(t)
	stop, extended := make(chan struct{}), make(chan struct{})
	ended := startConsumer(ctx, client, ConsumeOptions{Lease: 30 * time.Millisecond, Timeout: time.Hour, Stop: stop}, func(ctx context.Context, _ Delivery) error {
		close(stop)
		<-extended
		return ctx.Err()
	})
	next().claimed(usual, 1)
	// The extension stays without an answer, and must not hold up the acknowledgement.
	next().is(t, "extend", `"lease":"30ms"`)
	close(extended)
	next().is(t, "ack", "r1").results(applied)
	expect(t, within(t, ended), "ok")
}

func TestAJobThatIsInterruptedOrNotBegunIsGivenBackAtOnce(t *testing.T) {
	for _, members := range []string{usual, usual + `,"missed":1`} {
		client, next := scripted(t)
		ctx, cancel := context.WithCancel(ctx)
		// The warning about missed messages comes between the claim and the handler.
		ended := startConsumer(ctx, client, ConsumeOptions{OnWarning: func(Warning) { cancel() }}, func(ctx context.Context, _ Delivery) error {
			if members != usual {
				t.Error("a handler has begun after the end of the context")
			}
			cancel()
			return ctx.Err()
		})
		next().claimed(members, 1)
		release := next().is(t, "release", `"delay":"0s"`)
		if release.results(applied); !strings.Contains(release.body, `"unstarted":true`) {
			t.Errorf("after a claim with %s, the release is %s", members, release.body)
		}
		if err := within(t, ended); !errors.Is(err, context.Canceled) {
			t.Errorf("the loop has ended with %v", err)
		}
	}
}

func TestAPanicOfASingleHandlerReachesTheCaller(t *testing.T) {
	client, next := scripted(t)
	recovered := start(func() (value any) {
		defer func() { value = recover() }()
		return client.Stream("jobs").Consume(ctx, "workers", ConsumeOptions{}, func(context.Context, Delivery) error { panic("boom") })
	})
	next().claimed(usual, 1)
	next().is(t, "release", "r1").results(applied)
	if value := within(t, recovered); value != "boom" {
		t.Errorf("got %v", value)
	}
}

func TestReceiptsThatArriveDuringARequestShareTheNextOne(t *testing.T) {
	requests, proceed := make(chan int), make(chan struct{})
	queue := receiptQueue{send: func(receipts []string) (v verdicts) {
		requests <- len(receipts)
		<-proceed
		for _, receipt := range receipts {
			v.accepted = append(v.accepted, receipt != "old")
		}
		return v
	}}
	submit := func(receipt string) <-chan bool {
		return start(func() bool { return queue.submit(ctx, receipt).accepted[0] })
	}
	submit("first")
	within(t, requests)
	old, valid := submit("old"), submit("valid")
	eventually(t, "both receipts wait", func() bool {
		queue.mu.Lock()
		defer queue.mu.Unlock()
		return len(queue.waiting) == 2
	})
	close(proceed)
	if within(t, requests) != 2 || within(t, old) || !within(t, valid) {
		t.Error("the receipts did not get their own verdicts from one request")
	}
}

func TestAConsumerThatHasSeenItsGroupNeverCreatesItAgain(t *testing.T) {
	client, next := scripted(t)
	proceed := make(chan struct{})
	ended := startConsumer(ctx, client, ConsumeOptions{Concurrency: 2}, func(context.Context, Delivery) error {
		<-proceed
		return nil
	})
	claim := func(create string) received {
		t.Helper()
		r := next().is(t, "claim", "")
		if got := r.URL.Query().Get("create"); got != create {
			t.Errorf("the claim has create=%q, not %q", got, create)
		}
		return r
	}
	claim("").claimed(usual)
	claim("").claimed(usual + `,"group_exists":true`)
	claim("false").claimed(usual, 1)
	claim("false").reply(409, `{"code":"conflict","cause":"group_deleted","outcome":"not_applied"}`)
	close(proceed)
	next().is(t, "ack", "r1").results(applied)
	err := within(t, ended)
	if expect(t, err, "conflict not_applied"); err.(*Error).CauseName != "group_deleted" {
		t.Errorf("the error is %#v", err)
	}
}
