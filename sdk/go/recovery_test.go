package ringfort

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

// named is a connection that claims another remote address.
type named struct {
	net.Conn
	remote net.Addr
}

func (n named) RemoteAddr() net.Addr { return n.remote }

func TestEveryAddressOfANameIsTried(t *testing.T) {
	serve := func(status int, body string) string {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(status)
			io.WriteString(w, body)
		}))
		t.Cleanup(server.Close)
		return server.Listener.Addr().String()
	}
	servers := map[string]string{"127.0.0.3:7400": serve(503, unavailable), "127.0.0.4:7400": serve(200, `{"nodes":[]}`)}
	client, err := New("db.example?timeout=20s")
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	d := client.endpoints[0].dialer
	// The first address is silent, the second refuses connections, and the third is a node that cannot serve.
	d.lookup = func(context.Context, string) ([]string, error) {
		return []string{"127.0.0.1", "127.0.0.2", "127.0.0.3", "127.0.0.4"}, nil
	}
	d.connect = func(ctx context.Context, network, address string) (net.Conn, error) {
		if address == "127.0.0.1:7400" {
			<-ctx.Done()
		}
		remote, err := net.ResolveTCPAddr(network, address)
		if err != nil || servers[address] == "" {
			return nil, fmt.Errorf("no connection to %s", address)
		}
		conn, err := net.Dial(network, servers[address])
		return named{conn, remote}, err
	}
	expect(t, client.Ping(ctx), "ok")
}

func TestAWatchThatStaysBehindForgetsOldKeys(t *testing.T) {
	r := newRepeats()
	r.admit("before", 1)
	r.handleResume()
	for period := range 10 {
		r.admit(fmt.Sprint(period), 1)
		r.handleProgress(3 * time.Second)
		r.rotated = r.rotated.Add(-repeatAgeMax)
		r.handleNewToken()
	}
	if kept := len(r.recent.byKey) + len(r.earlier.byKey) + len(r.held.byKey); kept > 3 {
		t.Errorf("%d keys are kept", kept)
	}
	if r.admit("before", 1) {
		t.Error("a repeat from before the new connection has passed")
	}
}

func TestAWatchWhoseTokenStandsStillHasBoundedMemory(t *testing.T) {
	r, padding := newRepeats(), strings.Repeat("k", 4000)
	for i := range 30_000 {
		if r.admit(fmt.Sprint(i, padding), 1); i%3000 == 0 {
			r.handleResume()
		}
	}
	if bytes := r.recent.bytes + r.earlier.bytes + r.held.bytes; bytes > 5*versionsBytesMax || r.recent.bytes >= versionsBytesMax {
		t.Errorf("%d bytes are kept", bytes)
	}
}

func TestACancelledAcquisitionIsUndoneAlsoIfItsPutArrivesLate(t *testing.T) {
	client, next := scripted(t)
	ctx, cancel := context.WithCancel(ctx)
	acquired := start(func() error {
		_, err := client.Lock(ctx, "a", LockOptions{})
		return err
	})
	next().results(`{"status":404,"code":"key_not_found"}`)
	next().is(t, "batch", `"put"`)
	cancel()
	expect(t, within(t, acquired), "cancelled unknown")
	next().is(t, "batch", `"delete"`).results(`{"status":412,"code":"precondition_failed","outcome":"not_applied","current_version":0}`)
	next().is(t, "batch", `"delete"`)
}

func TestPutManySaysThatAPartWasWritten(t *testing.T) {
	client, next := scripted(t)
	large := make([]byte, gatherBytesMax/2)
	put := start(func() error { return client.PutMany(ctx, map[string][]byte{"a": large, "b": large}) })
	next().results(applied)
	next().results(full)
	err := within(t, put)
	if expect(t, err, "storage_full unknown"); !strings.Contains(err.Error(), `(key "b")`) {
		t.Errorf("the error does not name its key: %v", err)
	}
}

func TestGetManyReadsAValueAloneThatItsBatchCannotHold(t *testing.T) {
	client, next := scripted(t)
	const found = `{"status":200,"value_b64":"","version":1}`
	count := start(func() int {
		items, _ := client.GetMany(ctx, "a", "b")
		return len(items)
	})
	next().results(found, `{"status":413,"code":"too_large"}`)
	next().results(found)
	if got := within(t, count); got != 2 {
		t.Errorf("got %d items", got)
	}
}

func TestAPageIsFilledFromShortAnswers(t *testing.T) {
	client, next := scripted(t)
	result := start(func() ItemPage {
		page, _ := client.ScanPage(ctx, ScanOptions{PageSize: 2}, "")
		return page
	})
	next().reply(200, `{"items":[{"key_b64":"YQ=="}],"next_cursor":"c1"}`)
	next().reply(200, `{"items":[{"key_b64":"Yg=="},{"key_b64":"Yw=="}],"next_cursor":null}`)
	page := within(t, result)
	if len(page.Items) != 2 {
		t.Errorf("got %+v", page)
	}
	// A cursor comes from a web client, and must not widen the listing.
	for start, want := range map[string]string{"a": "c", "d": "d"} {
		go client.ScanPage(ctx, ScanOptions{Start: start}, page.Cursor)
		if got := next().URL.Query().Get("start"); got != want {
			t.Errorf("the next page starts at %q, not at %q", got, want)
		}
	}
}
