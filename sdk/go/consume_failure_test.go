package ringfort

import (
	"context"
	"errors"
	"log"
	"path"
	"runtime"
	"strings"
	"testing"
	"time"
)

func failJob(context.Context, Delivery) error { return errJob }

func ignoreError(Delivery, error) {}

// nextOf returns the next request for a route. It accepts the extensions before that request, and leaves other requests unanswered.
func nextOf(next func() received, route string) received {
	for {
		switch r := next(); path.Base(r.URL.Path) {
		case route:
			return r
		case "extend":
			r.results(applied)
		}
	}
}

// warningsOf returns a function for warnings, and a channel with the first warnings of one kind.
func warningsOf(kind WarningKind) (func(Warning), <-chan Warning) {
	warnings := make(chan Warning, 10)
	return func(w Warning) {
		if w.Kind == kind && len(warnings) < cap(warnings) {
			warnings <- w
		}
	}, warnings
}

func TestGoexitFailsItsJobAndEndsOnlyItsOwnGoroutine(t *testing.T) {
	for _, config := range []ConsumeOptions{{OnError: ignoreError}, {Concurrency: 2}} {
		client, next := scripted(t)
		ended := make(chan error, 1)
		go func() {
			defer close(ended)
			ended <- client.Stream("jobs").Consume(ctx, "workers", config, func(context.Context, Delivery) error {
				runtime.Goexit()
				return nil
			})
		}()
		ids := []int{1, 2}[:max(config.Concurrency, 1)]
		next().claimed(usual, ids...)
		for range ids {
			next().is(t, "release", "Goexit").results(applied)
		}
		if err := within(t, ended); errors.As(err, new(*PanicError)) != (config.Concurrency == 2) {
			t.Errorf("with the concurrency %d, the loop has ended with %v", config.Concurrency, err)
		}
	}
}

func TestAPanicOfOnErrorContinuesAfterTheOtherJobs(t *testing.T) {
	client, next := scripted(t)
	proceed := make(chan struct{})
	config := ConsumeOptions{Concurrency: 2, OnError: func(_ Delivery, err error) { panic(err.(*PanicError).Value) }}
	recovered := start(func() (value any) {
		defer func() { value = recover() }()
		return client.Stream("jobs").Consume(ctx, "workers", config, func(ctx context.Context, job Delivery) error {
			if job.ID == 1 {
				panic("boom")
			}
			<-proceed
			return ctx.Err()
		})
	})
	next().claimed(usual, 1, 2)
	next().is(t, "release", `"panic: string: boom`).is(t, "release", "consume_failure_test.go").results(applied)
	close(proceed)
	next().is(t, "ack", "r2").results(applied)
	if value := within(t, recovered); value != "boom" {
		t.Errorf("got %v", value)
	}
}

func TestASlowOnErrorDoesNotStopExtensions(t *testing.T) {
	client, next := scripted(t)
	reported, proceed := make(chan struct{}), make(chan struct{})
	startConsumer(ctx, client, ConsumeOptions{
		Concurrency: 2, Lease: 30 * time.Millisecond, Timeout: time.Hour,
		OnError: func(Delivery, error) {
			close(reported)
			<-proceed
		},
	}, failJob)
	next().claimed(usual, 1)
	within(t, reported)
	for range 3 {
		nextOf(next, "extend").results(applied)
	}
	close(proceed)
	nextOf(next, "release").is(t, "release", errJob.Error())
}

func TestASingleHandlerBeginsAfterAllWarnings(t *testing.T) {
	claims := 0
	client, next := scripted(t, WithCallHook(func(call CallInfo) {
		if call.Operation == "claim" {
			claims++
		}
	}))
	stop := make(chan struct{})
	config := ConsumeOptions{Stop: stop, OnWarning: func(Warning) {
		expect(t, client.Ping(ctx), "ok")
		close(stop)
	}}
	ended := startConsumer(ctx, client, config, func(context.Context, Delivery) error { return nil })
	next().claimed(usual, 1)
	next().is(t, "ack", "r1").results(`{"status":412,"code":"precondition_failed"}`)
	expect(t, within(t, ended), "ok")
	if claims != 1 {
		t.Errorf("the consumer has made %d claims", claims)
	}
}

func TestJobsAfterAGapDoNotOvertakeASlowWarning(t *testing.T) {
	client, next := scripted(t)
	proceed := make(chan struct{})
	config := ConsumeOptions{Concurrency: 2, Lease: 30 * time.Millisecond, OnWarning: func(Warning) { <-proceed }}
	startConsumer(ctx, client, config, failJob)
	next().claimed(usual+`,"missed":1`, 1)
	next().is(t, "release", `"unstarted":true`).results(applied)
	close(proceed)
	if limit := next().is(t, "claim", "").URL.Query().Get("limit"); limit != "2" {
		t.Errorf("the next claim has the limit %s", limit)
	}
}

// logLines takes what the default logger says about the message 77.
type logLines chan string

func (l logLines) Write(line []byte) (int, error) {
	if strings.Contains(string(line), "message 77") {
		l <- string(line)
	}
	return len(line), nil
}

func TestWhatAConsumerLeavesBehindIsLogged(t *testing.T) {
	lines := make(logLines, 10)
	defer log.SetOutput(log.Writer())
	log.SetOutput(lines)
	client, next := scripted(t)
	client.patience.shutdown = time.Millisecond
	proceed := make(chan struct{})
	config := ConsumeOptions{Concurrency: 2, Lease: time.Millisecond, Timeout: time.Millisecond, OnWarning: func(Warning) { <-proceed }}
	ended := startConsumer(ctx, client, config, func(context.Context, Delivery) error {
		<-proceed
		return nil
	})
	next().claimed(usual, 76, 77)
	if err := within(t, ended); !errors.Is(err, ErrHandlersStuck) {
		t.Errorf("the loop has ended with %v", err)
	}
	close(proceed)
	for _, want := range []string{"is stuck", "before it could acknowledge"} {
		for !strings.Contains(within(t, lines), want) {
		}
	}
}

type unprintable struct{}

func (u unprintable) Error() string { panic(u) }

func TestAnyErrorBecomesValidText(t *testing.T) {
	for err, want := range map[error]string{
		unprintable{}:                        "ringfort.unprintable",
		(*Error)(nil):                        "*ringfort.Error",
		errors.New("a\xffb"):                 "a\uFFFDb",
		errors.New(strings.Repeat("é", 600)): `"*errors.errorString: ` + strings.Repeat("é", 501) + `"`,
	} {
		client, next := scripted(t)
		ended := startConsumer(ctx, client, ConsumeOptions{}, func(context.Context, Delivery) error { return err })
		next().claimed(usual, 1)
		next().is(t, "release", want).results(applied)
		within(t, ended)
	}
}

func TestARefusedReleaseIsReportedAndTheLoopGoesOn(t *testing.T) {
	client, next := scripted(t)
	onWarning, failures := warningsOf(WarningReleaseFailed)
	startConsumer(ctx, client, ConsumeOptions{OnError: ignoreError, OnWarning: onWarning}, failJob)
	next().claimed(usual, 1)
	next().is(t, "release", errJob.Error()).reply(400, `{"code":"invalid_argument"}`)
	within(t, failures)
	next().is(t, "claim", "")
}

func TestAStuckHandlerIsReportedAgainAndMayStillSucceed(t *testing.T) {
	for _, concurrency := range []int{1, 2} {
		client, next := scripted(t)
		client.patience.reminder = time.Millisecond
		onWarning, stuck := warningsOf(WarningStuck)
		proceed := make(chan struct{})
		config := ConsumeOptions{Concurrency: concurrency, Lease: time.Millisecond, Timeout: time.Millisecond, OnWarning: onWarning}
		startConsumer(ctx, client, config, func(context.Context, Delivery) error {
			<-proceed
			return nil
		})
		next().claimed(usual, 1)
		within(t, stuck)
		within(t, stuck)
		close(proceed)
		nextOf(next, "ack").is(t, "ack", "r1").results(applied)
	}
}

func TestAHangingHandlerExcludesOnlyItsOwnGeneration(t *testing.T) {
	client, next := scripted(t)
	onWarning, timeouts := warningsOf(WarningTimeout)
	proceed := make(chan struct{})
	defer close(proceed)
	config := ConsumeOptions{Concurrency: 2, Lease: time.Hour, Timeout: time.Millisecond, OnWarning: onWarning}
	startConsumer(ctx, client, config, func(context.Context, Delivery) error {
		<-proceed
		return nil
	})
	next().claimed(usual, 1)
	within(t, timeouts)
	nextOf(next, "claim").claimed(usual, 1)
	nextOf(next, "release").is(t, "release", "timeout").results(applied)
	nextOf(next, "claim").claimed(`,"backoff_ms":0,"generation":2`, 1)
	within(t, timeouts)
}

func TestAnOutageIsReportedOncePerReminder(t *testing.T) {
	count := 0
	o := outages{patience: patienceDefault, warnings: &warner{deliver: func(Warning) { count++ }}}
	failTwice := func() {
		o.handleFailure("extend", ErrUnavailable)
		o.handleSuccess("claim")
		o.handleFailure("extend", ErrUnavailable)
	}
	failTwice()
	o.warned = o.warned.Add(-time.Minute)
	failTwice()
	o.handleSuccess("extend")
	failTwice()
	if o.warnings.close(time.Minute); count != 3 {
		t.Errorf("got %d warnings for two outages and one reminder", count)
	}
}

func TestAFailedClaimIsNotRepeatedAfterStop(t *testing.T) {
	client, next := scripted(t)
	client.patience.shutdown = time.Hour
	ctx, cancel := context.WithCancel(ctx)
	ended := startConsumer(ctx, client, ConsumeOptions{}, failJob)
	claim := next()
	cancel()
	claim.reply(503, unavailable)
	expect(t, within(t, ended), "cancelled")
}

func TestCloseGivesJobsBack(t *testing.T) {
	client, next := scripted(t)
	client.patience.closing = time.Minute
	ended := startConsumer(ctx, client, ConsumeOptions{OnError: ignoreError}, func(ctx context.Context, _ Delivery) error {
		go client.Close()
		<-ctx.Done()
		return errJob
	})
	next().claimed(usual, 1)
	next().is(t, "release", `["r1"],"unstarted":true`).results(applied)
	expect(t, within(t, ended), "cancelled")
}

func TestAHandlerCanCloseItsClient(t *testing.T) {
	client, next := scripted(t)
	client.patience.closing = time.Millisecond
	onWarning, unsettled := warningsOf(WarningUnsettled)
	ended := startConsumer(ctx, client, ConsumeOptions{OnWarning: onWarning}, func(context.Context, Delivery) error { return client.Close() })
	next().claimed(usual, 1)
	within(t, unsettled)
	expect(t, within(t, ended), "cancelled")
}

func TestRetryAllIsRepeatedWithItsKey(t *testing.T) {
	client, next := scripted(t)
	ended := start(func() error {
		_, err := client.Stream("jobs").RetryAll(ctx, "workers")
		return err
	})
	first := next().is(t, "retry", `{"all":true}`)
	first.drop()
	second := next()
	if key := first.Header.Get("Idempotency-Key"); key == "" || second.Header.Get("Idempotency-Key") != key {
		t.Errorf("the attempts have the headers %v and %v", first.Header, second.Header)
	}
	second.reply(200, `{"count":2}`)
	expect(t, within(t, ended), "ok")
}
