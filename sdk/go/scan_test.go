package ringfort

import (
	"errors"
	"testing"
)

func TestScanPageRefusesACursorWithoutAKey(t *testing.T) {
	client, _ := scripted(t)
	if _, err := client.ScanPage(ctx, ScanOptions{End: "c", Reverse: true}, "\n"); !errors.Is(err, ErrInvalidArgument) {
		t.Errorf("the error is %v", err)
	}
}

func TestAKeyThatEqualsThePrefixOfTheClientIsLeftOut(t *testing.T) {
	client, next := scripted(t)
	client.prefix = "app/"
	for _, call := range []func() error{
		func() error { _, err := client.ScanPage(ctx, ScanOptions{}, ""); return err },
		func() error { _, err := client.Count(ctx, ""); return err },
	} {
		done := start(call)
		request := next()
		if got := request.URL.Query().Get("start"); got != "app/\x00" {
			t.Errorf("%s starts at %q", request.URL.Path, got)
		}
		request.reply(200, `{"items":[],"count":0}`)
		if err := within(t, done); err != nil {
			t.Error(err)
		}
	}
	change, err := parseLine([]byte(`{"type":"put","token":"t","key_b64":"YXBwLw==","value_b64":"","version":1}`))
	if err != nil {
		t.Fatal(err)
	}
	if event, isNew := (&Watch{client: client, from: "t"}).handle(change); isNew {
		t.Errorf("the watch returns %v", event)
	}
}
