package ringfort

import (
	"errors"
	"strings"
	"testing"
	"time"
)

func TestTransactSaysThatItGaveUpAndOnWhichKey(t *testing.T) {
	defer func(usual time.Duration) { rerunTime = usual }(rerunTime)
	rerunTime = 0
	client, next := scripted(t)
	const refusal = `"code":"precondition_failed","outcome":"not_applied","current_version":1`
	check := func(err error) {
		t.Helper()
		if !errors.Is(err, ErrPreconditionFailed) || !strings.Contains(err.Error(), "gave up") || !strings.HasSuffix(err.Error(), `in run 1, on the key "a"`) {
			t.Errorf("the error is %v", err)
		}
	}

	done := start(func() error {
		return client.Transact(ctx, func(tx *Tx) error {
			tx.Put("b", nil)
			_, _, err := tx.Get(ctx, "a")
			return err
		})
	})
	next().results(`{"status":404,"code":"key_not_found"}`)
	next().reply(412, `{`+refusal+`,"failed_check":0,"key_b64":"YQ=="}`)
	check(within(t, done))

	done = start(func() error {
		_, err := client.Update(ctx, "a", func([]byte, bool) ([]byte, bool, error) { return nil, true, nil })
		return err
	})
	next().results(`{"status":404,"code":"key_not_found"}`)
	next().results(`{"status":412,` + refusal + `}`)
	check(within(t, done))
}

func TestKeepTTLCountsTheEarlierWritesOfItsTransaction(t *testing.T) {
	tx := &Tx{writes: map[string]txWrite{}}
	tx.Put("set", nil, TTL(time.Second))
	tx.Delete("deleted")
	for key, want := range map[string]string{"set": `,"ttl":"1000ms"`, "deleted": "", "stored": `,"ttl":"keep"`} {
		for range 2 {
			tx.Put(key, nil, KeepTTL())
			if got := tx.writes[key].op.options.members; got != want {
				t.Errorf("the put of %q has %q, not %q", key, got, want)
			}
		}
	}
}
