package ringfort

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

var ctx = context.Background()

const (
	applied     = `{"status":200,"version":7}`
	absent      = `{"status":404,"code":"key_not_found"}`
	unavailable = `{"status":503,"code":"unavailable","outcome":"not_applied"}`
	full        = `{"status":507,"code":"storage_full","outcome":"not_applied"}`
	expired     = `{"status":409,"code":"session_expired","outcome":"not_applied"}`
)

// received is a request that waits for the test's answer.
type received struct {
	*http.Request
	body   string
	answer chan func(http.ResponseWriter)
}

func (r received) reply(status int, body string) {
	r.answer <- func(w http.ResponseWriter) {
		w.WriteHeader(status)
		io.WriteString(w, body)
	}
}

func (r received) results(results ...string) {
	r.reply(200, `{"results":[`+strings.Join(results, ",")+`]}`)
}

func (r received) drop() {
	r.answer <- func(http.ResponseWriter) { panic(http.ErrAbortHandler) }
}

// scripted returns a client, and a function that waits for its next request. Sessions and the list of nodes are answered without the test.
func scripted(t *testing.T, options ...ClientOption) (*Client, func() received) {
	requests := make(chan received)
	var sessions atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch body, _ := io.ReadAll(r.Body); r.URL.Path {
		case "/v1/sessions":
			fmt.Fprintf(w, `{"session":"%d"}`, sessions.Add(1))
		case "/v1/cluster/nodes":
			io.WriteString(w, `{"nodes":[{"id":"a","state":"active","evicts":false}]}`)
		default:
			next := received{r, string(body), make(chan func(http.ResponseWriter), 1)}
			for pending := requests; ; pending = nil {
				select {
				case pending <- next:
					continue
				case answer := <-next.answer:
					answer(w)
				case <-r.Context().Done():
				}
				return
			}
		}
	}))
	t.Cleanup(server.Close)
	client, err := New(server.URL+"?timeout=30s", options...)
	if err != nil {
		t.Fatal(err)
	}
	// Nobody answers the last requests of a consumer that outlives its test.
	client.patience.closing = 0
	t.Cleanup(func() { client.Close() })
	return client, func() received {
		t.Helper()
		return within(t, requests)
	}
}

func within[T any](t *testing.T, channel <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-channel:
	case <-time.After(20 * time.Second):
		t.Fatal("nothing has happened in 20 s")
	}
	return value
}

func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	ticker, end := time.NewTicker(time.Millisecond), time.Now().Add(20*time.Second)
	defer ticker.Stop()
	for ; !holds(); <-ticker.C {
		if time.Now().After(end) {
			t.Fatalf("still not true after 20 s: %s", what)
		}
	}
}

func start[T any](function func() T) <-chan T {
	result := make(chan T, 1)
	go func() { result <- function() }()
	return result
}

func startPut(ctx context.Context, client *Client, key string, options ...Option) <-chan error {
	return start(func() error {
		_, err := client.Put(ctx, key, []byte{}, options...)
		return err
	})
}

// expect compares an error with "ok", or with its code and outcome.
func expect(t *testing.T, err error, want string) {
	t.Helper()
	got := "ok"
	if own := new(Error); errors.As(err, &own) {
		got = strings.TrimSpace(string(own.Code) + " " + string(own.Outcome))
	} else if err != nil {
		got = err.Error()
	}
	if got != want {
		t.Errorf("got %s (%v), want %s", got, err, want)
	}
}
