package ringfort

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"time"
)

const allNodes = "a1 b1 a2 b2"

func put(client *Client, key string, options ...Option) error {
	return <-startPut(ctx, client, key, options...)
}

func get(ctx context.Context, client *Client, options ...Option) error {
	_, _, err := client.Get(ctx, "x", options...)
	return err
}

func tokenOf(token func() string) ClientOption {
	return WithToken(func(context.Context) (string, error) { return token(), nil })
}

func TestAClientFindsThePrimaryAndStays(t *testing.T) {
	for hint, visited := range map[string]string{"a1": "b1 a1", "a2": "b1 b2 a1"} {
		withSites(t, func(t *testing.T, s *sites) {
			s.hints["b"] = s.nodes[hint].URL
			client := s.client("b1 b2 a1")
			expect(t, put(client, "x"), "ok")
			s.locked(func() { s.seen = slices.Compact(s.seen) })
			s.take(&s.seen, visited)
			expect(t, errors.Join(put(client, "y"), get(ctx, client)), "ok")
			s.take(&s.seen, "a1 a1")
		})
	}
}

func TestAHintToANodeThatIsDownIsFollowedOnce(t *testing.T) {
	withSites(t, func(t *testing.T, s *sites) {
		s.down = "a1"
		expect(t, get(ctx, s.client("b1 a2 a1")), "ok")
		s.take(&s.seen, "b1 a1 b1 a2")
	})
}

func TestAClientOfOnlyAMirrorFailsAtOnce(t *testing.T) {
	withSites(t, func(t *testing.T, s *sites) {
		client := s.client("b1 b2")
		err := put(client, "x")
		if expect(t, err, "not_primary not_applied"); err.(*Error).Primary != s.nodes["a1"].URL {
			t.Errorf("the primary is %q", err.(*Error).Primary)
		}
		s.take(&s.seen, "b1 b1 b2")
		results, _ := client.Batch(ctx, []Op{OpGet("x"), OpPut("y", []byte{})})
		expect(t, results[0].Err, "not_primary")
		expect(t, results[1].Err, "not_primary not_applied")
		_, err = client.Watch(ctx, "k", WatchOptions{})
		expect(t, err, "not_primary")
		expect(t, client.Stream("s").Consume(ctx, "g", ConsumeOptions{}, nil), "not_primary not_applied")
	})
}

func TestCallsWaitWhileBothRefuse(t *testing.T) {
	for _, hasHints := range []bool{true, false} {
		withSites(t, func(t *testing.T, s *sites) {
			if !hasHints {
				s.hints = nil
			}
			client := s.client(allNodes)
			expect(t, put(client, "first"), "ok")
			s.switchOver(100)
			calls := []<-chan error{start(func() error { return get(ctx, client) })}
			for _, key := range "0123456789" {
				calls = append(calls, startPut(ctx, client, string(key)))
			}
			for _, call := range calls {
				expect(t, within(t, call), "ok")
			}
			s.locked(func() {
				slices.Sort(s.applied)
				if len(slices.Compact(slices.Sorted(slices.Values(s.sessions)))) < len(s.sessions) {
					t.Errorf("sessions were opened at %v", s.sessions)
				}
			})
			s.take(&s.applied, "0 1 2 3 4 5 6 7 8 9 first")
		})
	}
}

func TestASwitchoverBeyondTheDeadlineIsAnOutage(t *testing.T) {
	withSites(t, func(t *testing.T, s *sites) {
		s.switchOver(0)
		ctx, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
		defer cancel()
		if err := get(ctx, s.client(allNodes)); !codeOf(err).isTransient() {
			t.Error(err)
		}
	})
}

func TestAWriteInDoubtIsAppliedOnce(t *testing.T) {
	keyed := []Option{IdempotencyKey("key")}
	for loses, all := range map[string][][]Option{"answer": {nil, keyed, {Atomic()}}, "request": {keyed}} {
		for _, options := range all {
			withSites(t, func(t *testing.T, s *sites) {
				s.loses = loses
				results, err := s.client(allNodes).Batch(ctx, []Op{OpPut("x", []byte{})}, options...)
				if expect(t, err, "ok"); err == nil {
					expect(t, results[0].Err, "ok")
				}
				s.take(&s.applied, "x")
			})
		}
	}
}

func TestAWriteThatMayStillArriveStaysInItsSession(t *testing.T) {
	withSites(t, func(t *testing.T, s *sites) {
		s.loses = "request"
		ctx, cancel := context.WithTimeout(ctx, 1500*time.Millisecond)
		defer cancel()
		if err := <-startPut(ctx, s.client(allNodes), "x"); !errors.Is(err, ErrUnknownOutcome) {
			t.Errorf("got %v", err)
		}
		s.take(&s.applied, "")
	})
}

func TestAWriteWhoseClusterIsSilentIsUnknown(t *testing.T) {
	withSites(t, func(t *testing.T, s *sites) {
		s.loses, s.downAfterLoss = "answer", "a1"
		// The last refusal is that of b1, so b2 is the primary before a1 is tried again.
		client := s.client("a1 b1 b2")
		ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
		defer cancel()
		if err := <-startPut(ctx, client, "x"); !errors.Is(err, ErrUnknownOutcome) {
			t.Errorf("got %v", err)
		}
		s.locked(func() { s.primary = "b" })
		expect(t, get(context.Background(), client), "ok")
		expect(t, put(client, "y"), "ok")
		s.take(&s.applied, "x y")
	})
}

func TestBatchesFollowASwitchover(t *testing.T) {
	ordered := []Op{OpPut("y", []byte{}), OpGet("y"), OpPut("y", []byte{})}
	for _, each := range []struct {
		ops     []Op
		applied string
	}{{[]Op{OpPut("x", []byte{}), OpPut("y", []byte{}), OpGet("z")}, "x y"}, {ordered, "y y"}} {
		withSites(t, func(t *testing.T, s *sites) {
			s.fenceKey = "y"
			results, err := s.client(allNodes).Batch(ctx, each.ops)
			for _, result := range results {
				err = errors.Join(err, result.Err)
			}
			expect(t, err, "ok")
			s.take(&s.applied, each.applied)
		})
	}
}

func TestATokenIsTriedAtEachEndpoint(t *testing.T) {
	withSites(t, func(t *testing.T, s *sites) {
		s.needsTokens = true
		token := tokenOf(func() string { return "a" })
		client := s.client("b1 b2 a1", token)
		expect(t, errors.Join(put(client, "x"), put(client, "y")), "ok")
		s.take(&s.seen, "b1 b2 a1 a1 a1")
		s.nodes["a1"].Close()
		expect(t, get(ctx, s.client("b1 b2", token)), "unauthenticated")
		expect(t, get(ctx, s.client("b1 a1", token)), "unauthenticated")
	})
}

func TestACallGetsTheTokenOfTheNewPrimary(t *testing.T) {
	withSites(t, func(t *testing.T, s *sites) {
		s.needsTokens = true
		client := s.client(allNodes, tokenOf(func() (token string) {
			s.locked(func() { token = cmp.Or(s.primary, "a") })
			return token
		}))
		expect(t, put(client, "x"), "ok")
		s.switchOver(4)
		expect(t, put(client, "y"), "ok")
		s.take(&s.applied, "x y")
	})
}

func TestAWatchBeginsAgainOnTheNewPrimary(t *testing.T) {
	withSites(t, func(t *testing.T, s *sites) {
		watch, err := s.client(allNodes).Watch(ctx, "k", WatchOptions{From: FromState})
		expect(t, err, "ok")
		s.switchOver(8)
		for _, want := range []string{"put a", "current", "reset", "put b", "current"} {
			if event := within(t, startNext(watch)); strings.TrimSpace(string(event.Type)+" "+string(event.Value)) != want {
				t.Fatalf("got %v, want %s", event, want)
			}
		}
	})
}

func TestALocalCopyAConsumerAndALockGoOn(t *testing.T) {
	withSites(t, func(t *testing.T, s *sites) {
		client := s.client(allNodes)
		copied, copyErr := client.LocalCopy(ctx, "k")
		lock, lockErr := client.Lock(ctx, "lock", LockOptions{TTL: time.Hour})
		expect(t, errors.Join(copyErr, lockErr), "ok")
		expect(t, client.Stream("s").Consume(ctx, "g", ConsumeOptions{}, func(_ context.Context, delivery Delivery) error {
			if string(delivery.Value) == "b" {
				return io.EOF
			}
			s.switchOver(8)
			return nil
		}), "EOF")
		expect(t, lock.Release(ctx), "ok")
		eventually(t, "the copy has the state of b", func() bool {
			item, _ := copied.Get("k")
			return string(item.Value) == "b"
		})
	})
}

func TestMaxStalenessGoesWithStaleReads(t *testing.T) {
	client, next := scripted(t)
	stale := []Option{Stale(), MaxStaleness(2 * time.Second)}
	done := start(func() error {
		err := get(ctx, client, stale...)
		for _, failed := range client.Scan(ctx, ScanOptions{}, stale...) {
			err = errors.Join(err, failed)
		}
		_, failed := client.Count(ctx, "", stale...)
		return errors.Join(err, failed)
	})
	const page = `{"items":[],"count":0}`
	for at, body := range []string{unavailable, `{"code":"key_not_found"}`, page, page} {
		request := next()
		if query := request.URL.Query(); query.Get("consistency") != "stale" || query.Get("max_staleness") != "2000ms" {
			t.Errorf("the request is %s", request.URL)
		}
		request.reply([]int{503, 404, 200, 200}[at], body)
	}
	expect(t, within(t, done), "ok")
	expect(t, get(ctx, client, MaxStaleness(time.Second)), "invalid_argument")
	expect(t, get(ctx, client, Stale(), MaxStaleness(0)), "invalid_argument")
}
