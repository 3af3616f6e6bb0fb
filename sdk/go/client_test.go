package ringfort

import (
	"context"
	"errors"
	"io"
	"net/http"
	"runtime"
	"strings"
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
	var s sessions
	oldest := s.next(&session{id: 9})
	for range sessionWindow - 1 {
		s.close(s.next(nil), false)
	}
	if n := s.next(nil); n != nil {
		t.Fatalf("%s is beyond the window", n.header)
	}
	s.close(oldest, false)
	if n := s.next(nil); n == nil || n.header != "9, 1025, 1025" {
		t.Fatalf("the next number is %v", n)
	}
	s.current.used.wall = s.current.used.wall.Add(-sessionIdleMax)
	if n := s.next(nil); n != nil {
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
