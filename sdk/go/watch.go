package ringfort

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
	"time"
)

// FromState begins a watch with all existing keys. [EventCurrent] follows them.
const FromState = "state"

const (
	fromNow             = "now"
	reconnectPauseFirst = 20 * time.Millisecond
	reconnectPauseMax   = 2 * time.Second
)

// EventType says what an [Event] reports.
type EventType string

// The types of events.
const (
	EventPut      EventType = "put"      // a key was written, or belongs to the state
	EventDelete   EventType = "delete"   // a key was deleted
	EventExpire   EventType = "expire"   // a key has expired, or was evicted
	EventMessage  EventType = "message"  // a message was published
	EventCurrent  EventType = "current"  // the state is complete
	EventReset    EventType = "reset"    // changes were missed; the state follows, or for channels the messages from now on
	EventProgress EventType = "progress" // the watch is alive; it comes every few seconds
)

func (t EventType) isChange() bool {
	return t == EventPut || t == EventDelete || t == EventExpire || t == EventMessage
}

// Event is what a [Watch] returns.
type Event struct {
	Type EventType
	// Item is the change. The key of a message is its channel.
	Item
	// Txn is the id of the transaction that made the change, if there was one.
	Txn string
	// Behind belongs to progress: all changes have been returned that were acknowledged this long ago.
	Behind time.Duration
	// Token resumes behind this event. Such a watch misses nothing, but may repeat changes.
	Token string
}

// WatchOptions are the options of [Client.Watch] and [Client.Subscribe].
type WatchOptions struct {
	// Prefix selects all keys or channels that begin with the name.
	Prefix bool
	// From is [FromState] or the Token of an event. Empty means from now on.
	From string
	// KeysOnly leaves out the values of keys.
	KeysOnly bool
}

// Watch is an open watch or subscription. It connects again by itself. The changes of a key come once, and in the order of their versions.
// To recognize repeats, a watch remembers the latest keys in a bounded memory: at least 100,000 keys of 100 bytes.
type Watch struct {
	client *Client
	ctx    context.Context
	cancel context.CancelFunc
	target string // ends with "from="
	only   string // if set, other keys are dropped

	isClosed atomic.Bool
	token    atomic.Pointer[string] // of the latest event, so that it passes no reset that was not returned

	mu        sync.Mutex // guards the rest, and is held while an event is awaited
	from      string     // where the next connection begins
	lines     *lines     // nil without a connection
	turn      uint64     // of the endpoint of lines
	connected time.Time  // before lines was requested
	first     *line      // received, and not yet handled
	isReset   bool       // the next event is a reset
	pause     time.Duration
	repeats   repeats
}

// Watch opens a watch of a key or a prefix. No change after its return is missed. It lasts until its context ends or it is closed.
func (c *Client) Watch(ctx context.Context, key string, options WatchOptions) (*Watch, error) {
	query := url.Values{"key": {c.prefix + key}}
	if options.Prefix {
		query = url.Values{"prefix": {c.prefix + key}}
	}
	setUnlessZero(query, "keys_only", options.KeysOnly)
	return c.open(ctx, &Watch{target: "/v1/watch?" + query.Encode() + "&"}, key, options)
}

// Subscribe opens a watch of a channel, or of all channels with a prefix. Otherwise it is like [Client.Watch].
func (c *Client) Subscribe(ctx context.Context, channel string, options WatchOptions) (*Watch, error) {
	name := c.prefix + channel
	w := &Watch{target: "/v1/channels?prefix=" + url.QueryEscape(name) + "&"}
	if !options.Prefix && changesInPath(name, true) {
		w.only = channel
	} else if !options.Prefix {
		w.target = "/v1/channels/" + url.PathEscape(name) + "?"
	}
	return c.open(ctx, w, channel, options)
}

func (c *Client) open(ctx context.Context, w *Watch, name string, options WatchOptions) (*Watch, error) {
	if err := checkKey(name); err != nil && (name != "" || !options.Prefix) {
		return nil, err
	}
	w.client, w.target, w.pause, w.repeats = c, w.target+"encoding=base64&from=", reconnectPauseFirst, newRepeats()
	w.ctx, w.cancel = c.bind(ctx)
	// A watch that ends with its context may never be closed.
	context.AfterFunc(w.ctx, w.cancel)
	token := cmp.Or(options.From, fromNow)
	w.from = token
	c.budget.earn(1)
	begun, info := time.Now(), CallInfo{Operation: "watch", Key: name}
	var err *Error
	if info.Attempts, err = w.connect(c.traceOf(ctx)); err != nil {
		info.Err = err.withKey(name)
	}
	if c.report(info, begun); info.Err != nil {
		w.cancel()
		return nil, info.Err
	}
	if w.from == fromNow {
		// Without a token, a new connection could miss changes.
		w.from, token = w.first.Token, w.first.Token
	}
	w.token.Store(&token)
	return w, nil
}

// Events returns the events as they come. It ends without an error after [Watch.Close].
//
// An error is the last element. It means that the context has ended, or that the servers refuse the watch for a reason that does not pass,
// such as a missing permission. After a refusal or a break, another loop continues where this one has stopped.
func (w *Watch) Events() iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		for {
			event, err := w.next()
			if w.isClosed.Load() && err != nil || !yield(event, err) || err != nil {
				return
			}
		}
	}
}

// Token returns the token that resumes behind the latest event, or at the beginning of the watch.
func (w *Watch) Token() string { return *w.token.Load() }

// Close ends the watch and its connection. Another goroutine may call it. The error is always nil.
func (w *Watch) Close() error {
	w.isClosed.Store(true)
	w.cancel()
	return nil
}

func (w *Watch) next() (Event, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for w.ctx.Err() == nil {
		if w.lines == nil {
			if err := w.reconnect(); err != nil {
				return Event{}, err
			}
			continue
		}
		if w.isReset {
			w.isReset, w.repeats = false, newRepeats()
			return w.deliver(Event{Type: EventReset, Token: FromState}), nil
		}
		next, err := w.receive()
		if err != nil {
			return Event{}, err
		}
		if event, isNew := w.handle(next); isNew {
			return w.deliver(event), nil
		}
	}
	return Event{}, ended(w.ctx)
}

// receive returns a lost connection as an end line.
func (w *Watch) receive() (*line, error) {
	if first := w.first; first != nil {
		w.first = nil
		return first, nil
	}
	text, err := w.lines.next()
	if err != nil {
		if errors.Is(err, context.DeadlineExceeded) && w.ctx.Err() == nil {
			w.client.turn.CompareAndSwap(w.turn, w.turn+1)
		}
		return &line{Type: "end", Token: w.from}, nil
	}
	parsed, err := parseLine(text)
	if err != nil {
		w.disconnect()
		return nil, &malformed(err).err
	}
	return parsed, nil
}

// handle returns false for a line that is no event. A later version may have further types.
func (w *Watch) handle(l *line) (Event, bool) {
	event, isNew := Event{Type: l.Type, Token: l.Token}, false
	switch {
	case l.Type.isChange():
		event.Item, event.Txn = l.item(w.client.unprefixed(string(l.Key))), l.Txn
		// A key that equals the client's prefix has no name in this client.
		isNew = event.Key != "" && (w.only == "" || w.only == event.Key) && w.repeats.admit(event.Key, event.Version)
	case l.Type == EventCurrent:
		isNew = true
	case l.Type == EventProgress:
		event.Behind, isNew, w.pause = durationOf(l.BehindMs), true, reconnectPauseFirst
		w.repeats.handleProgress(event.Behind)
	case l.Type == "end":
		w.disconnect()
		if l.Code == ErrHistoryGone {
			l.Token = FromState
		}
	}
	if l.Token != w.from {
		w.from = l.Token
		w.repeats.handleNewToken()
	}
	return event, isNew
}

func (w *Watch) deliver(event Event) Event {
	token := event.Token
	w.token.Store(&token)
	return event
}

func (w *Watch) disconnect() {
	w.lines.cancel(nil)
	w.lines = nil
}

// reconnect returns only errors that do not pass.
func (w *Watch) reconnect() error {
	if !sleep(w.ctx, jittered(w.pause)) {
		return ended(w.ctx)
	}
	w.pause = min(2*w.pause, reconnectPauseMax)
	w.isReset = w.from == FromState
	if _, err := w.connect(trace{}); err == nil {
		w.repeats.handleResume()
	} else if !err.Code.isTransient() {
		return err
	}
	return nil
}

// connect returns when the first line has arrived. A reset is reported only then, so that no message after it is missed.
func (w *Watch) connect(trace trace) (attempts int, err *Error) {
	a := w.client.newAttempts(w.ctx, w.client.deadline(w.ctx))
	r := &request{method: http.MethodGet, isWatch: true, trace: trace, decode: func(answer answer) (err error) {
		w.lines, w.turn = answer.lines, a.turn
		if w.first, err = parseLine(answer.body); err != nil {
			w.disconnect()
		}
		return err
	}}
	for {
		r.target, w.connected = w.target+url.QueryEscape(w.from), time.Now()
		f, _ := a.run(r)
		if f == nil {
			return a.count, nil
		}
		if f.err.Code != ErrHistoryGone || w.from == FromState {
			return a.count, &f.err
		}
		w.from, w.isReset = FromState, true
	}
}
