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
			tx.Put("b", []byte{})
			_, _, err := tx.Get(ctx, "a")
			return err
		})
	})
	next().results(`{"status":404,"code":"key_not_found"}`)
	next().reply(412, `{`+refusal+`,"failed_check":0,"key_b64":"YQ=="}`)
	check(within(t, done))

	done = start(func() error {
		_, err := client.Update(ctx, "a", func([]byte, bool) ([]byte, error) { return []byte{}, nil })
		return err
	})
	next().results(`{"status":404,"code":"key_not_found"}`)
	next().results(`{"status":412,` + refusal + `}`)
	check(within(t, done))
}

func TestKeepTTLCountsTheEarlierWritesOfItsTransaction(t *testing.T) {
	tx := &Tx{writes: map[string]txWrite{}}
	tx.Put("set", []byte{}, TTL(time.Second))
	tx.Delete("deleted")
	for key, want := range map[string]string{"set": `,"ttl":"1000ms"`, "deleted": "", "stored": `,"ttl":"keep"`} {
		for range 2 {
			tx.Put(key, []byte{}, KeepTTL())
			if got := tx.writes[key].op.options.members; got != want {
				t.Errorf("the put of %q has %q, not %q", key, got, want)
			}
		}
	}
}

func TestOnlyDeleteKeyLetsAnUpdateDelete(t *testing.T) {
	client, next := scripted(t)
	update := func(stored string, value []byte, result error) <-chan error {
		done := start(func() error {
			_, err := client.Update(ctx, "a", func([]byte, bool) ([]byte, error) { return value, result })
			return err
		})
		next().results(stored)
		return done
	}
	const empty = `{"status":200,"value_b64":"","version":3}`
	err := within(t, update(empty, nil, nil))
	if expect(t, err, "invalid_argument not_applied"); !strings.Contains(err.Error(), "ringfort.DeleteKey") {
		t.Errorf("the error is %v", err)
	}
	expect(t, within(t, update(empty, nil, errJob)), errJob.Error())
	expect(t, within(t, update(absent, nil, DeleteKey)), "ok")

	done := update(empty, nil, DeleteKey)
	next().is(t, "batch", `"delete","key_b64":"YQ==","if_version":3`).results(`{"status":200,"deleted":true}`)
	expect(t, within(t, done), "ok")

	done = update(absent, []byte{}, nil)
	next().is(t, "batch", `"value_b64":"","ttl":"keep","if_version":0`).results(applied)
	expect(t, within(t, done), "ok")
}

func TestKeepTTLOfAnAbsentKeyIsNoConflict(t *testing.T) {
	client, next := scripted(t)
	done := start(func() error {
		return client.Transact(ctx, func(tx *Tx) error {
			tx.Put("b", []byte("v"), KeepTTL())
			_, _, err := tx.Get(ctx, "a")
			return err
		})
	})
	next().results(absent)
	next().reply(404, `{"code":"key_not_found","outcome":"not_applied","current_version":0,"failed_op":0,"key_b64":"Yg=="}`)
	expect(t, within(t, done), "key_not_found not_applied")
}

func TestALaterWriteOfAKeyKeepsTheConditionOfTheEarlierOne(t *testing.T) {
	client, next := scripted(t)
	replace := func(condition Option) error {
		return client.Transact(ctx, func(tx *Tx) error {
			tx.Put("a", []byte("v"), condition)
			tx.Delete("a")
			return nil
		})
	}
	expect(t, replace(IfValue(nil)), "invalid_argument not_applied")
	go replace(IfVersion(3))
	next().is(t, "txn", `"checks":[{"key_b64":"YQ==","if_version":3}]`)
}
