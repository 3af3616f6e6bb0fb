package ringfort

import (
	"errors"
	"strings"
	"testing"
	"time"
)

func TestABatchFailsUnlessOnlyConditionsHaveFailed(t *testing.T) {
	const (
		unmet   = `{"status":412,"code":"precondition_failed","outcome":"not_applied","current_version":1}`
		quota   = `{"status":507,"code":"storage_full","cause":"quota_exceeded","outcome":"not_applied"}`
		denied  = `{"status":403,"code":"permission_denied","outcome":"not_applied"}`
		inDoubt = `{"status":409,"code":"conflict","outcome":"unknown"}`
	)
	var reported error
	client, next := scripted(t, WithCallHook(func(call CallInfo) { reported = call.Err }))
	ops := []Op{OpGet("a"), OpPut("b", []byte{}), OpPut("c", []byte{})}
	for _, each := range []struct {
		answers          []string
		want, key, cause string
	}{
		{[]string{absent, unmet, applied}, "ok", "", ""},
		{[]string{absent, unmet, quota}, "storage_full not_applied", "c", "quota_exceeded"},
		{[]string{absent, quota, applied}, "storage_full unknown", "b", "quota_exceeded"},
		{[]string{absent, denied, inDoubt}, "permission_denied unknown", "b", ""},
		{[]string{denied, applied, applied}, "permission_denied unknown", "a", ""},
	} {
		var results []Result
		done := start(func() (err error) {
			results, err = client.Batch(ctx, ops)
			return err
		})
		next().results(each.answers...)
		err := within(t, done)
		if expect(t, err, each.want); len(results) != len(ops) || reported != err {
			t.Errorf("%s: the results are %v, and the hook got %v", each.want, results, reported)
		}
		var partial *BatchError
		if err != nil && (!errors.As(err, &partial) || len(partial.Results) != len(ops) || partial.Err.Key != each.key || partial.Err.CauseName != each.cause) {
			t.Errorf("%s: the error is %#v", each.want, err)
		}
	}
}

func TestABatchThatFailsAsAWholeHasAPlainError(t *testing.T) {
	client, next := scripted(t)
	done := start(func() error {
		_, err := client.Batch(ctx, []Op{OpPut("a", []byte{})})
		return err
	})
	next().reply(400, `{"code":"invalid_argument","outcome":"not_applied"}`)
	err := within(t, done)
	if expect(t, err, "invalid_argument not_applied"); errors.As(err, new(*BatchError)) {
		t.Errorf("the error is %#v", err)
	}
}

func TestMissingValuesAndConditionsAreRefusedBeforeAnythingIsSent(t *testing.T) {
	client, _ := scripted(t)
	failure := func(_ any, err error) error { return err }
	value := []byte("v")
	for hint, errs := range map[string][]error{
		"[]byte{}": {
			failure(client.Put(ctx, "a", nil)),
			failure(client.Batch(ctx, []Op{OpPut("a", nil)})),
			failure(client.Stream("a").Append(ctx, nil)),
			failure(client.KeepAlive(ctx, "a", nil, time.Minute)),
			client.PutMany(ctx, map[string][]byte{"a": value, "b": nil}),
			client.Transact(ctx, func(tx *Tx) error { tx.Put("a", nil); return nil }),
		},
		"IfUnchanged": {
			failure(client.Put(ctx, "a", value, Option{})),
			failure(client.Delete(ctx, "a", Option{})),
			failure(client.Delete(ctx, "a", IfValue(nil))),
			failure(client.Txn(ctx, []Check{{Key: "a"}}, []Op{OpDelete("a")})),
			failure(client.Txn(ctx, []Check{{"a", IfValue(nil)}}, []Op{OpDelete("a")})),
		},
	} {
		for i, err := range errs {
			if expect(t, err, "invalid_argument not_applied"); err != nil && !strings.Contains(err.Error(), hint) {
				t.Errorf("error %d does not name %s: %v", i, hint, err)
			}
		}
	}
}

func TestTheMessageDoesNotDoubtARefusedWrite(t *testing.T) {
	client, next := scripted(t)
	for _, call := range []func() error{
		func() error {
			_, err := client.Batch(ctx, []Op{OpPut("a", []byte{}), OpPut("b", []byte{})})
			return err
		},
		func() error { return client.PutMany(ctx, map[string][]byte{"a": {}, "b": {}}) },
	} {
		done := start(call)
		next().results(applied, `{"status":403,"code":"permission_denied","outcome":"not_applied"}`)
		err, own := within(t, done), new(Error)
		const want = `(key "b") (other writes of the batch were or may have been applied)`
		if !errors.As(err, &own) || !strings.Contains(own.Error(), want) || !strings.Contains(err.Error(), want) {
			t.Errorf("the error is %v, with %v", err, own)
		}
	}
}
