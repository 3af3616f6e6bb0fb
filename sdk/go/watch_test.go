package ringfort

import (
	"context"
	"encoding/base64"
	"runtime"
	"sync/atomic"
	"testing"
	"time"
)

const progress = `{"type":"progress","behind_ms":0,"token":"t1"}` + "\n"

// watching opens a watch. answer answers its requests.
func watching(t *testing.T, ctx context.Context, client *Client, from string, answer func()) (watch *Watch) {
	opened := start(func() (err error) {
		watch, err = client.Watch(ctx, "a", WatchOptions{From: from})
		return err
	})
	answer()
	if err := within(t, opened); err != nil {
		t.Fatal(err)
	}
	return watch
}

func startNext(watch *Watch) <-chan Event {
	return start(func() Event {
		event, _ := watch.next()
		return event
	})
}

// A program that saved the token "state" would begin again without ever seeing a reset.
func TestTheTokenStaysUntilTheResetIsReturned(t *testing.T) {
	client, next := scripted(t)
	watch := watching(t, ctx, client, "t0", func() {
		next().reply(410, `{"code":"history_gone"}`)
		next().stream(progress + `{"type":"end","code":"history_gone","token":"state"}` + "\n")
	})
	expectToken := func(want string) {
		t.Helper()
		if watch.Token() != want {
			t.Errorf("the token is %s, not %s", watch.Token(), want)
		}
	}
	expectToken("t0")
	within(t, startNext(watch))
	expectToken(FromState)
	within(t, startNext(watch))
	startNext(watch)
	next()
	expectToken("t1")
}

func TestAWatchTakesTheLargestValueThatAServerCanBeSetTo(t *testing.T) {
	client, next := scripted(t)
	value := base64.StdEncoding.EncodeToString(make([]byte, 28<<20))
	watch := watching(t, ctx, client, "", func() {
		next().stream(`{"type":"put","key_b64":"YQ==","version":1,"token":"t","value_b64":"` + value + "\"}\n")
	})
	if event := within(t, startNext(watch)); len(event.Value) != 28<<20 {
		t.Errorf("the value has %d bytes", len(event.Value))
	}
}

func TestAWatchThatEndsWithItsContextLeavesNothingInTheClient(t *testing.T) {
	client, next := scripted(t)
	var isFreed atomic.Bool
	func() {
		held := new([64]byte)
		runtime.SetFinalizer(held, func(any) { isFreed.Store(true) })
		ctx, cancel := context.WithCancel(context.WithValue(ctx, t, held))
		defer cancel()
		watching(t, ctx, client, "", func() { next().stream(progress) })
	}()
	eventually(t, "the context is freed", func() bool {
		runtime.GC()
		return isFreed.Load()
	})
}

func TestASilentWatchConnectsAgainAtTheNextEndpoint(t *testing.T) {
	client, next := scripted(t)
	watch := watching(t, ctx, client, "", func() { next().stream(progress) })
	watch.lines.silenceMax = time.Millisecond
	within(t, startNext(watch))
	startNext(watch)
	if from := next().URL.Query().Get("from"); from != "t1" || client.turn.Load() != 1 {
		t.Errorf("it resumes from %s, in turn %d", from, client.turn.Load())
	}
}
