package ringfort

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"time"
)

// answerBytesMax is far above every answer of a server.
const answerBytesMax = 1 << 30

// endpoint is a node or router, with its connections.
//
// It speaks only HTTP/1.1. An attempt that is given up then closes its connection, whereas a dead HTTP/2 connection would also take the
// retries. HTTP/2 would also limit the watches to 128, and net/http sends its requests again after some resets.
//
// Requests go to the transport itself, which follows no redirect.
type endpoint struct {
	host      string
	base      string
	transport *http.Transport
	dialer    *dialer
}

// answer has the status 200.
type answer struct {
	header http.Header
	body   []byte // of a watch: its first line
	lines  *lines // of a watch: the others
}

func newEndpoint(host, path string, config *tls.Config) *endpoint {
	scheme := "http://"
	if config != nil {
		scheme = "https://"
	}
	d := newDialer()
	return &endpoint{host: host, base: scheme + host + path, dialer: d, transport: &http.Transport{
		DialContext:         d.dial,
		TLSClientConfig:     config,
		TLSHandshakeTimeout: timeoutMax,
		TLSNextProto:        map[string]func(string, *tls.Conn) http.RoundTripper{},
		DisableCompression:  true,
		// With the default of 2, concurrent calls that are sent alone would each open a connection.
		MaxIdleConnsPerHost: 256,
		IdleConnTimeout:     30 * time.Second,
		WriteBufferSize:     32 << 10,
	}}
}

// exchange sends a request once. It waits for the head of the answer for timeout, and for the rest until deadline.
func (e *endpoint) exchange(ctx context.Context, r *request, header http.Header, timeout time.Duration, deadline time.Time) (answer, *failure) {
	ctx, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(timeout, func() { cancel(context.DeadlineExceeded) })
	defer timer.Stop()
	response, peer, f := e.roundTrip(ctx, r, header)
	if f != nil {
		cancel(nil)
		return answer{}, f
	}
	result := answer{header: response.Header}
	finish := func() {
		response.Body.Close()
		cancel(nil)
	}
	var err error
	if r.isWatch && response.StatusCode == http.StatusOK {
		result.lines = newLines(response.Body, cancel)
		if result.body, err = result.lines.next(); err == nil {
			return result, nil
		}
	} else {
		timer.Reset(time.Until(deadline))
		result.body, err = io.ReadAll(io.LimitReader(response.Body, answerBytesMax+1))
	}
	defer finish()
	switch {
	case err != nil:
		return answer{}, e.lose(ctx, err, peer)
	case len(result.body) > answerBytesMax:
		return answer{}, malformed(errors.New("it is too long"))
	case response.StatusCode != http.StatusOK:
		if response.StatusCode >= http.StatusInternalServerError && e.dialer.avoid(peer) {
			e.transport.CloseIdleConnections()
		}
		return answer{}, refusal(response.StatusCode, response.Header, result.body)
	}
	return result, nil
}

// roundTrip also returns the address to which the request was sent, or nil without a connection.
func (e *endpoint) roundTrip(ctx context.Context, r *request, header http.Header) (*http.Response, net.Addr, *failure) {
	var peer net.Addr
	traced := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(got httptrace.GotConnInfo) { peer = got.Conn.RemoteAddr() }})
	outgoing, err := http.NewRequestWithContext(traced, r.method, e.base+r.targetNow(), bytes.NewReader(r.body))
	if err != nil {
		return nil, nil, &failure{err: *invalid("%v", err)}
	}
	// With GetBody, net/http silently repeats a request that has an Idempotency-Key. A refusal of that repetition would hide that the
	// first one may have been applied. Without it, only a GET is repeated, or a request of which no byte was written.
	outgoing.GetBody, outgoing.Header = nil, header
	response, err := e.transport.RoundTrip(outgoing)
	if err != nil {
		return nil, peer, e.lose(ctx, err, peer)
	}
	return response, peer, nil
}

// lose drops the idle connections after a failure: they may be dead too, and each would cost a retry.
func (e *endpoint) lose(ctx context.Context, cause error, peer net.Addr) *failure {
	f := broken(ctx, e.host, cause, peer != nil)
	if f.err.Code != ErrCancelled {
		e.dialer.avoid(peer)
		e.transport.CloseIdleConnections()
	}
	return f
}
