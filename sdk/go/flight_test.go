package ringfort

import (
	"context"
	"errors"
	"strings"
	"testing"
)

// together starts a put for each context, all in one flight.
func together(t *testing.T, client *Client, contexts ...context.Context) (results []<-chan error) {
	q := &client.writes
	q.release(-youngMax, 0)
	for i, ctx := range contexts {
		results = append(results, startPut(ctx, client, string(rune('a'+i))))
		eventually(t, "the put is in the queue", func() bool {
			q.mu.Lock()
			defer q.mu.Unlock()
			return q.calls.Len() == i+1
		})
	}
	q.release(youngMax, 0)
	return results
}

func TestACancelledCallerLeavesItsBatchUnchanged(t *testing.T) {
	client, next := scripted(t)
	leaving, cancel := context.WithCancel(ctx)
	puts := together(t, client, leaving, ctx)
	first := next()
	cancel()
	err := within(t, puts[0])
	if expect(t, err, "cancelled unknown"); !errors.Is(err, context.Canceled) || !errors.Is(err, ErrUnknownOutcome) {
		t.Errorf("%v does not match its sentinels", err)
	}
	first.drop()
	second := next()
	if second.body != first.body || second.Header.Get("Ringfort-Session") != first.Header.Get("Ringfort-Session") {
		t.Errorf("the retry differs: %s", second.body)
	}
	second.results(applied, applied)
	expect(t, within(t, puts[1]), "ok")
}

func TestAWriteThatLeftAsNotAppliedIsNotSentAgain(t *testing.T) {
	asked, proceed, calls := make(chan bool), make(chan bool), 0
	client, next := scripted(t, WithToken(func(context.Context) (string, error) {
		if calls++; calls == 2 {
			asked <- true
			<-proceed
		}
		return strings.Repeat("t", calls), nil
	}))
	leaving, cancel := context.WithCancel(ctx)
	puts := together(t, client, leaving, ctx)
	first := next()
	first.reply(401, `{"code":"unauthenticated"}`)
	within(t, asked)
	cancel()
	expect(t, within(t, puts[0]), "cancelled not_applied")
	close(proceed)
	second := next()
	if strings.Count(second.body, "put") != 1 || second.Header.Get("Ringfort-Session") != "1, 2, 2" || second.Header.Get("Authorization") != "Bearer tt" {
		t.Errorf("the retry is %s with %v", second.body, second.Header)
	}
	second.results(applied)
	expect(t, within(t, puts[1]), "ok")
}

func TestARefusalIsHeldBackWhileItsBatchIsRepeated(t *testing.T) {
	client, next := scripted(t)
	puts := together(t, client, ctx, ctx, ctx)
	next().results(full, unavailable, full)
	next().results(applied, applied, full)
	for i, want := range []string{"ok", "ok", "storage_full not_applied"} {
		expect(t, within(t, puts[i]), want)
	}
}

func TestOnlyWritesWithoutDoubtMoveToANewSession(t *testing.T) {
	client, next := scripted(t)
	puts := together(t, client, ctx, ctx)
	next().results(`{"status":504,"code":"timeout","outcome":"unknown"}`, unavailable)
	next().results(expired, expired)
	expect(t, within(t, puts[0]), "unavailable unknown")
	moved := next()
	if session := moved.Header.Get("Ringfort-Session"); session != "2, 1, 1" {
		t.Errorf("the session is %s", session)
	}
	moved.results(applied)
	expect(t, within(t, puts[1]), "ok")
}

func TestTheTransportRepeatsNoWriteByItself(t *testing.T) {
	client, next := scripted(t)
	// net/http repeats requests only on a connection that was used before.
	warm := startPut(ctx, client, "a")
	next().results(applied)
	expect(t, within(t, warm), "ok")
	put := startPut(ctx, client, "a", IdempotencyKey("k"))
	next().drop()
	next().results(full)
	expect(t, within(t, put), "storage_full unknown")
}

func TestForeignAnswersAreInvalid(t *testing.T) {
	client, next := scripted(t)
	for _, body := range []string{"<html>", "{}", "null", `{"results":[{}]}`, `{"results":[null]}`, `{"results":[{"status":200}]}`} {
		put := startPut(ctx, client, "a")
		next().reply(200, body)
		expect(t, within(t, put), "invalid_response unknown")
	}
}

func TestMisplacedOptionsAreRefused(t *testing.T) {
	client, _ := scripted(t)
	for _, options := range [][]Option{{Min(1)}, {TTL(0)}, {TTL(1), KeepTTL()}, {IfExists(true), IfVersion(1)}, {IdempotencyKey("a b")}} {
		expect(t, within(t, startPut(ctx, client, "a", options...)), "invalid_argument not_applied")
	}
}
