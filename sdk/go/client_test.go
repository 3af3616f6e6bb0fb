package ringfort

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

func TestTheBudgetRefillsByCallsAndByTime(t *testing.T) {
	take := func(b *budget, age time.Duration) bool {
		b.updated = time.Now().Add(-age)
		return b.take()
	}
	b := &budget{spent: budgetMax + 100}
	if take(b, 0) {
		t.Error("an empty budget has a token")
	}
	if b.earn(510); !take(b, 0) {
		t.Error("calls have earned no token")
	}
	if b.spent = budgetMax + 100; !take(b, 11*time.Second) {
		t.Error("time has earned no token")
	}
}

func TestASessionEndsAtItsWindowAndWhenIdle(t *testing.T) {
	s := sessions{current: map[*endpoint]*session{}}
	oldest := s.next(nil, &session{id: 9})
	for range sessionWindow - 1 {
		s.close(s.next(nil, nil), false)
	}
	if n := s.next(nil, nil); n != nil {
		t.Fatalf("%s is beyond the window", n.header)
	}
	s.close(oldest, false)
	if n := s.next(nil, nil); n == nil || n.header != "9, 1025, 1025" {
		t.Fatalf("the next number is %v", n)
	}
	oldest.session.used.wall = oldest.session.used.wall.Add(-sessionIdleMax)
	if n := s.next(nil, nil); n != nil {
		t.Fatalf("%s is in an idle session", n.header)
	}
}

func TestAnOldTokenStaysIfItsFunctionFails(t *testing.T) {
	c, _ := (&settings{}).credentials(func(context.Context) (string, error) { return "", io.EOF })
	if _, f := c.get(ctx, time.Now().Add(time.Minute)); f == nil || !errors.Is(&f.err, io.EOF) {
		t.Errorf("without a token: %v", f)
	}
	c.current.Store(&authorization{header: "Bearer old"})
	if auth, f := c.get(ctx, time.Now().Add(time.Minute)); f != nil || auth.header != "Bearer old" {
		t.Errorf("with an old token: %v", f)
	}
}

func acquire(t *testing.T, client *Client, next func() received) (lock *Lock) {
	done := start(func() (err error) {
		lock, err = client.Lock(ctx, "lock", LockOptions{TTL: time.Hour})
		return err
	})
	next().results(`{"status":404,"code":"key_not_found"}`)
	next().results(applied)
	if err := within(t, done); err != nil {
		t.Fatal(err)
	}
	return lock
}

func TestALockIsLostAfterASuspension(t *testing.T) {
	client, next := scripted(t)
	lock := acquire(t, client, next)
	// In a suspension, only the wall clock advances.
	lock.mu.Lock()
	lock.tenure.sent.wall = lock.tenure.sent.wall.Add(-55 * time.Minute)
	lock.mu.Unlock()
	within(t, lock.Context().Done())
	expect(t, context.Cause(lock.Context()), "lock_lost")
	expect(t, lock.Release(ctx), "lock_lost")
}

// stream answers with lines, and keeps the connection open.
func (r received) stream(lines string) {
	r.answer <- func(w http.ResponseWriter) {
		io.WriteString(w, lines)
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	}
}

func TestAWatchResumesBehindItsLastWholeLine(t *testing.T) {
	client, next := scripted(t)
	const first, second = `{"type":"put","key_b64":"YQ==","version":1,"token":"t1"}`, `{"type":"delete","key_b64":"YQ==","version":2,"token":"t2"}`
	seen := start(func() (seen string) {
		watch, err := client.Watch(ctx, "a", WatchOptions{})
		if err != nil {
			return err.Error()
		}
		for event := range watch.Events() {
			if seen += string(event.Type) + " "; event.Type == EventCurrent {
				watch.Close()
			}
		}
		return seen
	})
	next().reply(200, first+"\n"+second)
	for _, step := range []struct {
		from   string
		status int
		body   string
	}{{"t1", 200, first + "\n" + second + "\n"}, {"t2", 410, `{"code":"history_gone"}`}, {"state", 200, first + "\n" + `{"type":"current","token":"t3"}` + "\n"}} {
		r := next()
		if from := r.URL.Query().Get("from"); from != step.from {
			t.Errorf("it resumes from %s, not %s", from, step.from)
		}
		r.reply(step.status, step.body)
	}
	if got := within(t, seen); got != "put delete reset put current " {
		t.Errorf("the events are %s", got)
	}
}

func TestCloseEndsEverything(t *testing.T) {
	client, next := scripted(t)
	lock := acquire(t, client, next)
	var local *LocalCopy
	opened := start(func() (err error) {
		local, err = client.LocalCopy(ctx, "a")
		return err
	})
	next().stream(`{"type":"current","token":"t"}` + "\n")
	expect(t, within(t, opened), "ok")
	put := startPut(ctx, client, "a")
	next()
	client.Close()
	expect(t, within(t, put), "cancelled unknown")
	expect(t, within(t, startPut(ctx, client, "a")), "cancelled not_applied")
	expect(t, context.Cause(lock.Context()), "lock_lost")
	expect(t, local.Err(), "cancelled")
	stacks := make([]byte, 1<<20)
	eventually(t, "no goroutine of the client is left", func() bool {
		all := string(stacks[:runtime.Stack(stacks, true)])
		return !strings.Contains(all, "persistConn") && !strings.Contains(all, "ringfort.(*")
	})
}

func TestALockThatHasRunOutGivesAContextThatHasEnded(t *testing.T) {
	client, next := scripted(t)
	lock := acquire(t, client, next)
	lock.mu.Lock()
	lock.tenure.sent.wall = lock.tenure.sent.wall.Add(-time.Hour)
	lock.mu.Unlock()
	expect(t, context.Cause(lock.Context()), "lock_lost")
}

func TestALockIsLostWhenANodeBeginsToEvict(t *testing.T) {
	defer func(interval time.Duration) { evictionInterval = interval }(evictionInterval)
	evictionInterval = 0
	var checks atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch body, _ := io.ReadAll(r.Body); {
		case r.URL.Path == "/v1/cluster/nodes":
			fmt.Fprintf(w, `{"nodes":[{"id":"a","state":"active","evicts":%t}]}`, checks.Add(1) > 1)
		case strings.Contains(string(body), `"get"`):
			io.WriteString(w, `{"results":[{"status":404,"code":"key_not_found"}]}`)
		default:
			io.WriteString(w, `{"session":"1","results":[`+applied+`]}`)
		}
	}))
	defer server.Close()
	client, _ := New(server.URL)
	defer client.Close()
	lock, err := client.Lock(ctx, "lock", LockOptions{TTL: 3 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	within(t, lock.Context().Done())
	if cause := context.Cause(lock.Context()); !errors.Is(cause, ErrLockLost) || !strings.Contains(cause.Error(), "evicts") {
		t.Errorf("the cause is %v", cause)
	}
}

func TestNoRetryFollowsASuspensionInTheTokenFunction(t *testing.T) {
	var a *attempts
	calls := 0
	client, next := scripted(t, WithToken(func(context.Context) (string, error) {
		if calls++; calls == 2 {
			a.begun.wall = a.begun.wall.Add(-2 * time.Hour)
		}
		return strings.Repeat("t", calls), nil
	}))
	a = client.newAttempts(ctx, time.Now().Add(time.Minute))
	done := start(func() error {
		f, inDoubt := a.run(&request{method: http.MethodPost, target: batchTarget, effect: numbered})
		if f.wasSent {
			t.Error("the write was sent again")
		}
		return f.err.withOutcome(true, inDoubt)
	})
	next().drop()
	next().reply(401, `{"code":"unauthenticated"}`)
	expect(t, within(t, done), "timeout unknown")
}

func TestATokenIsRenewedAfterAMinute(t *testing.T) {
	calls := 0
	c, _ := (&settings{}).credentials(func(context.Context) (string, error) {
		calls++
		return strings.Repeat("t", calls), nil
	})
	for _, want := range []string{"Bearer t", "Bearer t", "Bearer tt"} {
		auth, _ := c.get(ctx, time.Now().Add(time.Minute))
		if auth.header != want {
			t.Errorf("got %s, want %s", auth.header, want)
		}
		auth.fetched.wall = auth.fetched.wall.Add(-40 * time.Second)
	}
}

func TestAFailedRequirementDoesNotRunTheFunctionAgain(t *testing.T) {
	client, next := scripted(t)
	done := start(func() error {
		return client.Transact(ctx, func(tx *Tx) error {
			tx.Require(Check{"l", IfExists(true)})
			tx.Publish("c", nil)
			tx.Append("s", []byte{}, TTL(time.Second))
			_, _, err := tx.Get(ctx, "a")
			return err
		})
	})
	const want = `{"checks":[{"key_b64":"YQ==","if_version":0},{"key_b64":"bA==","if_exists":true}],"ops":[` +
		`{"op":"publish","key_b64":"Yw==","value_b64":""},{"op":"append","key_b64":"cw==","value_b64":"","ttl":"1000ms"}]}`
	for _, failed := range []string{"0", "1"} {
		next().results(`{"status":404,"code":"key_not_found"}`)
		commit := next()
		if commit.body != want {
			t.Errorf("the commit is %s", commit.body)
		}
		commit.reply(412, `{"code":"precondition_failed","outcome":"not_applied","current_version":1,"failed_check":`+failed+`}`)
	}
	expect(t, within(t, done), "precondition_failed not_applied")
}

func TestADeleteOfAGroupIsNotRepeatedInDoubt(t *testing.T) {
	client, next := scripted(t)
	done := start(func() error {
		_, err := client.Stream("a/b").DeleteGroup(ctx, "g")
		return err
	})
	next().reply(503, unavailable)
	second := next()
	if target := second.Method + " " + second.RequestURI; target != "DELETE /v1/streams/a%2Fb/groups/g" {
		t.Errorf("the request is %s", target)
	}
	second.drop()
	expect(t, within(t, done), "unavailable unknown")
}

func TestANameThatAProxyWouldNormaliseStaysOutOfThePath(t *testing.T) {
	direct, next := scripted(t)
	proxied, _ := New(direct.endpoints[0].base + "/rf?timeout=30s")
	defer proxied.Close()
	expectTarget := func(want string, call func(context.Context)) {
		t.Helper()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		go call(ctx)
		if got := next().RequestURI; !strings.HasPrefix(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	for _, name := range []string{"tmp/../other", "a/./b", "a//b", "/a", "a/"} {
		_, err := proxied.Stream(name).Delete(ctx)
		expect(t, err, "invalid_argument not_applied")
		_, err = proxied.Stream("s").DeleteGroup(ctx, name)
		expect(t, err, "invalid_argument not_applied")
		expectTarget("/rf/v1/batch", func(ctx context.Context) { proxied.Get(ctx, name, Stale()) })
		expectTarget("/v1/channels?prefix=", func(ctx context.Context) { direct.Subscribe(ctx, name, WatchOptions{}) })
		expectTarget("/v1/streams/", func(ctx context.Context) { direct.Stream(name).Delete(ctx) })
	}
	expectTarget("/rf/v1/streams/a%2F...%2Fb.", func(ctx context.Context) { proxied.Stream("a/.../b.").Delete(ctx) })
}

func TestACancelledAcquisitionDeletesItsOwnValue(t *testing.T) {
	client, next := scripted(t)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := start(func() error {
		_, err := client.Elect(ctx, "lock", []byte("v"), LockOptions{})
		return err
	})
	next().results(`{"status":404,"code":"key_not_found"}`)
	_, value, _ := strings.Cut(next().body, `"value_b64":"`)
	value, _, _ = strings.Cut(value, `"`)
	cancel()
	if err := within(t, done); codeOf(err) != ErrCancelled {
		t.Errorf("the error is %v", err)
	}
	if body := next().body; !strings.Contains(body, `"delete"`) || !strings.Contains(body, `"if_value_b64":"`+value+`"`) {
		t.Errorf("the put of %s is followed by %s", value, body)
	}
}
