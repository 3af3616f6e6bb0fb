package ringfort

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"
)

const historyGone = `{"code":"history_gone","detail":"the stream has another generation"}`

func emptyPage(generation int) string {
	return fmt.Sprintf(`{"items":[],"last_id":9,"generation":%d}`, generation)
}

// plain makes startRead call Read, without a generation.
const plain = math.MaxUint64

func startRead(stream *Stream, generation, after uint64) <-chan error {
	return start(func() (err error) {
		if generation == plain {
			_, err = stream.Read(ctx, ReadOptions{After: after})
		} else {
			_, err = stream.ReadGeneration(ctx, generation, ReadOptions{After: after})
		}
		return err
	})
}

func TestAReadPassesTheGenerationOfTheLastRead(t *testing.T) {
	client, next := scripted(t)
	own, other := client.Stream("jobs"), client.Stream("jobs")
	for i, step := range []struct {
		stream            *Stream
		generation, after uint64
		sent, answer      string
	}{
		{own, plain, 0, "", emptyPage(3)},
		{own, plain, 5, "3", emptyPage(3)},
		{client.Stream("mails"), plain, 5, "", emptyPage(8)},
		{client.Stream("jobs"), plain, 5, "3", emptyPage(3)},
		{other, plain, 6, "3", historyGone},
		// A third reader accepts the new generation, which does not help the first two.
		{client.Stream("jobs"), plain, 0, "", emptyPage(4)},
		{client.Stream("jobs"), plain, 6, "4", emptyPage(4)},
		{own, plain, 5, "3", historyGone},
		{other, plain, 7, "3", historyGone},
		// Their failures do not concern the third reader.
		{client.Stream("jobs"), plain, 7, "4", emptyPage(4)},
		// A look-up in any generation works, and hides nothing from the reader.
		{own, 0, 5, "", emptyPage(4)},
		{own, plain, 6, "3", historyGone},
		// A reader that resumes in any generation notices a later restore.
		{client.Stream("logs"), 0, 5, "", emptyPage(8)},
		{client.Stream("logs"), plain, 5, "8", historyGone},
		{own, plain, 0, "", emptyPage(4)},
		{own, plain, 5, "4", emptyPage(4)},
		{other, 4, 7, "4", emptyPage(4)},
		{other, plain, 7, "4", emptyPage(4)},
	} {
		result := startRead(step.stream, step.generation, step.after)
		r := next()
		if got := r.URL.Query().Get("generation"); got != step.sent {
			t.Errorf("step %d passes the generation %q, not %q", i, got, step.sent)
		}
		if step.answer != historyGone {
			r.reply(200, step.answer)
			expect(t, within(t, result), "ok")
			continue
		}
		r.reply(410, step.answer)
		if err := within(t, result); codeOf(err) != ErrHistoryGone || !strings.Contains(err.Error(), "After 0") {
			t.Errorf("step %d has the error %v", i, err)
		}
	}
}

func TestAReadBeyondTheEndKeepsFailingWhenTheStreamGrows(t *testing.T) {
	client, next := scripted(t)
	stream := client.Stream("jobs")
	result := startRead(stream, plain, 5)
	next().reply(410, historyGone)
	for _, result := range []error{within(t, result), within(t, startRead(stream, plain, 5)), within(t, startRead(client.Stream("jobs"), plain, 5))} {
		expect(t, result, "history_gone")
	}
}

func TestAClientForgetsTheStreamThatItReadLeastRecently(t *testing.T) {
	client, _ := scripted(t)
	p := &client.positions
	for i := range positionsMax {
		for _, name := range []string{"busy", fmt.Sprint(i)} {
			p.change(name, func(p *position) { p.generation = 1 })
		}
	}
	if len(p.byName) != positionsMax || p.byUse.Len() != positionsMax || p.get("0").generation != 0 || p.get("busy").generation != 1 {
		t.Errorf("%d names are kept, with %v and %v", len(p.byName), p.get("0"), p.get("busy"))
	}
}

func TestAReaderNoticesThatItIsBeyondTheEnd(t *testing.T) {
	client, next := scripted(t)
	result := startRead(client.Stream("jobs"), 0, 10)
	next().reply(200, emptyPage(4))
	expect(t, within(t, result), "history_gone")
}

func TestInfoRefusesMissingCountsAndMalformedText(t *testing.T) {
	client, next := scripted(t)
	for _, group := range []string{`{"name":"g"}`, "{\"name\":\"\xff\",\"delayed\":0}"} {
		result := start(func() error {
			_, _, err := client.Stream("jobs").Info(ctx)
			return err
		})
		next().reply(200, `{"retain":"all","groups":[`+group+`]}`)
		expect(t, within(t, result), "invalid_response")
	}
}

func TestAReaderNoticesThatItsLastMessageHasChanged(t *testing.T) {
	client, next := scripted(t)
	stream := client.Stream("jobs")
	read := func(after uint64, items ...string) error {
		result := start(func() error {
			_, err := stream.Read(ctx, ReadOptions{After: after})
			return err
		})
		for _, item := range items {
			next().reply(200, `{"items":[`+item+`],"last_id":9,"generation":4}`)
		}
		return within(t, result)
	}
	first, second := `{"id":1,"value_b64":"YQ=="}`, `{"id":2,"value_b64":"Yg=="}`
	if read(0, first) != nil || read(1, second, first) != nil {
		t.Fatal("an unchanged stream was refused")
	}
	expect(t, read(2, `{"id":3,"value_b64":""}`, `{"id":2,"value_b64":"Yw=="}`), "history_gone")
}

func TestConfigureGroupSendsOnlyWhatItChanges(t *testing.T) {
	client, next := scripted(t)
	for body, config := range map[string]GroupConfig{
		`{}`:                                 {},
		`{"backoff":"1000ms"}`:               {Backoff: time.Second},
		`{"jitter":true,"max_deliveries":5}`: {MaxDeliveries: 5, Jitter: true},
		`{"backoff":"0s","jitter":false,"max_deliveries":"none"}`: {MaxDeliveries: NoLimit, Backoff: NoBackoff, NoJitter: true},
	} {
		var settings GroupSettings
		done := start(func() (err error) {
			settings, err = client.Stream("jobs").ConfigureGroup(ctx, "workers", config)
			return err
		})
		r := next()
		if r.Method != "PATCH" || r.Header.Get("Content-Type") != "application/json" || r.body != body {
			t.Errorf("got %s with %v and %s, want %s", r.Method, r.Header, r.body, body)
		}
		r.reply(200, `{"created":true,"max_deliveries":3,"backoff_ms":2000,"jitter":true}`)
		if expect(t, within(t, done), "ok"); settings != (GroupSettings{Created: true, MaxDeliveries: 3, Backoff: 2 * time.Second, Jitter: true}) {
			t.Errorf("the settings are %+v", settings)
		}
	}
	for _, config := range []GroupConfig{{Backoff: -time.Second}, {Jitter: true, NoJitter: true}} {
		_, err := client.Stream("jobs").ConfigureGroup(ctx, "workers", config)
		expect(t, err, "invalid_argument not_applied")
	}
}

func TestOnlyTrimAllKeepsNoMessage(t *testing.T) {
	client, next := scripted(t)
	_, err := client.Stream("jobs").TrimToLength(ctx, 0)
	if expect(t, err, "invalid_argument not_applied"); !strings.Contains(err.Error(), "TrimAll") {
		t.Errorf("the error is %v", err)
	}
	go client.Stream("jobs").TrimAll(ctx)
	next().is(t, "trim", `{"keep":0}`)
}
