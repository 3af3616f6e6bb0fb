package ringfort

import (
	"container/list"
	"context"
	"crypto/tls"
	"math/rand/v2"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Client talks to a cluster. It is safe for concurrent use. Concurrent calls have no order among each other.
type Client struct {
	endpoints   []*endpoint
	hasPath     bool          // the URL has a path
	turn        atomic.Uint64 // selects the endpoint; it only rises
	timeout     time.Duration
	credentials *credentials
	trace       TraceFunc
	prefix      string
	hook        func(CallInfo)
	budget      budget
	sessions    sessions
	gets        queue
	writes      queue
	patience    patience
	positions   positions
	consumers   sync.Map // has each running *consumer as a key

	life    context.Context // ends with Close
	cancel  context.CancelCauseFunc
	closing sync.Mutex // orders enter and Close
	tasks   sync.WaitGroup
	// abandoning is held for reading during the first attempt to undo a failed acquisition of a lock. Close waits for those attempts.
	abandoning sync.RWMutex
}

// ClientOption is a setting of [New] that a URL cannot hold.
type ClientOption func(*clientOptions)

type clientOptions struct {
	tls    *tls.Config
	token  TokenFunc
	trace  TraceFunc
	prefix string
	hook   func(CallInfo)
}

// WithTLS sets the TLS configuration, and makes https the default. The files ca, cert and key of the URL take precedence.
func WithTLS(config *tls.Config) ClientOption {
	return func(o *clientOptions) { o.tls = config }
}

// WithToken authenticates with the tokens of a function.
func WithToken(token TokenFunc) ClientOption {
	return func(o *clientOptions) { o.token = token }
}

// WithTrace makes the servers' spans children of the caller's.
func WithTrace(trace TraceFunc) ClientOption {
	return func(o *clientOptions) { o.trace = trace }
}

// WithPrefix puts a prefix before all keys, streams, channels and locks of the client, and removes the prefix from all results.
// A hash tag in the prefix would put all these keys into one shard.
func WithPrefix(prefix string) ClientOption {
	return func(o *clientOptions) { o.prefix = prefix }
}

// New creates a client. It reads the files that its settings name, and sends no request.
//
//	https://ada:secret@db1.example.org,db2.example.org:7410?ca=ca.pem&timeout=10s
//
// The default port is 7400. The parameters are timeout (5 s by default, at most 60 s), ca, cert, key, password_file and token_file.
//
// With credentials, hosts without a scheme mean https, unless all of them are loopback: localhost, 127.0.0.0/8 or ::1.
//
// An empty URL stands for RINGFORT_URL, or else RINGFORT_ENDPOINT, or else 127.0.0.1:7400. Only then do RINGFORT_USER,
// RINGFORT_PASSWORD_FILE, RINGFORT_TOKEN_FILE, RINGFORT_CA, RINGFORT_CERT and RINGFORT_KEY add what it lacks.
func New(url string, options ...ClientOption) (*Client, error) {
	var o clientOptions
	for _, option := range options {
		option(&o)
	}
	s, err := parseURL(url)
	if url == "" {
		s, err = settingsFromEnvironment(os.Getenv, o.token != nil)
	}
	if err != nil {
		return nil, err
	}
	config, err := s.tlsConfig(o.tls, o.token != nil)
	if err != nil {
		return nil, err
	}
	c := &Client{timeout: s.timeout, trace: o.trace, prefix: o.prefix, hook: o.hook, hasPath: s.path != "", patience: patienceDefault}
	if c.credentials, err = s.credentials(o.token); err != nil {
		return nil, err
	}
	for _, host := range s.hosts {
		c.endpoints = append(c.endpoints, newEndpoint(host, s.path, config))
	}
	c.turn.Store(rand.Uint64N(uint64(len(c.endpoints))))
	c.sessions.opening, c.sessions.current = make(chan struct{}, 1), map[*endpoint]*session{}
	c.positions.byName = map[string]*list.Element{}
	c.gets.client, c.writes.client = c, c
	c.life, c.cancel = context.WithCancelCause(context.Background())
	return c, nil
}

// Close cancels all calls, watches, local copies and consumers, and closes all connections. Locks are lost, and left to expire.
// Running consumers first get up to 3 s to acknowledge or give back their jobs. The error is always nil.
func (c *Client) Close() error {
	c.closeConsumers()
	c.abandoning.Lock()
	c.closing.Lock()
	c.cancel(errClosed)
	c.closing.Unlock()
	c.abandoning.Unlock()
	c.tasks.Wait()
	for _, endpoint := range c.endpoints {
		endpoint.transport.CloseIdleConnections()
	}
	return nil
}

// Ping checks that an endpoint answers as Ringfort and accepts the client's credentials. It needs no grant, and reads no key.
func (c *Client) Ping(ctx context.Context) error {
	var cluster struct{ Nodes []struct{} }
	decode := decodeInto(&cluster, func() bool { return cluster.Nodes != nil })
	return c.execute(ctx, &request{operation: "ping", method: http.MethodGet, target: "/v1/cluster/nodes", decode: decode})
}

// String returns the endpoints, without credentials.
func (c *Client) String() string {
	bases := make([]string, len(c.endpoints))
	for i, endpoint := range c.endpoints {
		bases[i] = endpoint.base
	}
	return "ringfort.Client(" + strings.Join(bases, ",") + ")"
}

// GoString is the same as String.
func (c *Client) GoString() string { return c.String() }

// unprefixed returns the caller's name for a key, stream or channel in an answer.
func (c *Client) unprefixed(name string) string { return strings.TrimPrefix(name, c.prefix) }

func (c *Client) endpointOf(turn uint64) *endpoint {
	return c.endpoints[turn%uint64(len(c.endpoints))]
}

// present returns the endpoint at which the client stays.
func (c *Client) present() *endpoint { return c.endpointOf(c.turn.Load()) }

// enter registers work that Close waits for. It returns false if the client is closed; otherwise tasks.Done must follow.
func (c *Client) enter() bool {
	c.closing.Lock()
	defer c.closing.Unlock()
	if c.life.Err() != nil {
		return false
	}
	c.tasks.Add(1)
	return true
}

// bind returns a context that also ends with the client.
func (c *Client) bind(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(c.life, func() { cancel(errClosed) })
	return ctx, func() {
		stop()
		cancel(nil)
	}
}

// deadline returns the end of a call that begins now.
func (c *Client) deadline(ctx context.Context) time.Time {
	own := time.Now().Add(c.timeout)
	if given, ok := ctx.Deadline(); ok && given.Before(own) {
		return given
	}
	return own
}
