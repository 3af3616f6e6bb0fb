package ringfort

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

// refusalPause follows a refusal that does not pass by itself. The client may get new credentials meanwhile.
const refusalPause = 2 * time.Second

// LocalCopy holds the keys with a prefix in memory. Its reads send no request, and go on while no server answers. It may show a part of
// a transaction before the rest. It is safe for concurrent use.
type LocalCopy struct {
	watch *Watch
	done  chan struct{}
	// onChange is nil until the first state is complete.
	onChange func(Event)
	// next collects a new state, which replaces items only when it is complete. It is nil otherwise.
	next map[string]Item

	mu        sync.RWMutex
	items     map[string]Item
	confirmed time.Time // items has all changes that were acknowledged then
	err       error
	changed   chan struct{}
}

// LocalCopy copies the keys with a prefix, and keeps the copy current until it is closed. The context limits only the wait for the
// complete copy.
func (c *Client) LocalCopy(ctx context.Context, prefix string) (*LocalCopy, error) {
	return c.LocalCopyFunc(ctx, prefix, nil)
}

// LocalCopyFunc is [Client.LocalCopy] with a function that gets each later change, once the copy shows that change. The events are
// [EventPut], [EventDelete] and [EventExpire]. After missed changes, the function gets the differences, with [EventDelete] for each key
// that is gone.
//
// The function runs in the goroutine of the copy, which waits for it. So it may read the copy, but must not close the copy or the client.
func (c *Client) LocalCopyFunc(ctx context.Context, prefix string, onChange func(Event)) (*LocalCopy, error) {
	life, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { cancel(reasonOf(ctx)) })
	defer stop()
	watch, err := c.Watch(life, prefix, WatchOptions{Prefix: true, From: FromState})
	if err != nil {
		return nil, err
	}
	l := &LocalCopy{watch: watch, done: make(chan struct{}), next: map[string]Item{}, changed: make(chan struct{})}
	for l.next != nil && err == nil {
		err = l.step()
	}
	if err == nil && !stop() {
		err = ended(ctx)
	}
	if err == nil && !c.enter() {
		err = &interruption(nil, errClosed).err
	}
	if err != nil {
		watch.cancel()
		return nil, err
	}
	l.onChange = onChange
	go func() {
		defer c.tasks.Done()
		defer close(l.done)
		for l.step() == nil || sleep(watch.ctx, refusalPause) {
		}
	}()
	return l, nil
}

// Get returns a copy of the item of a key.
func (l *LocalCopy) Get(key string) (item Item, found bool) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	item, found = l.items[key]
	item.Value = bytes.Clone(item.Value)
	return item, found
}

// Items returns copies of all items, in the order of their keys.
func (l *LocalCopy) Items() []Item {
	l.mu.RLock()
	items := slices.Collect(maps.Values(l.items))
	l.mu.RUnlock()
	for i := range items {
		items[i].Value = bytes.Clone(items[i].Value)
	}
	slices.SortFunc(items, func(x, y Item) int { return strings.Compare(x.Key, y.Key) })
	return items
}

// Staleness says that the copy has all changes that were acknowledged this long ago. With a healthy cluster that is a few seconds, and
// the copy is usually current.
func (l *LocalCopy) Staleness() time.Duration {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return stamp{l.confirmed, l.confirmed.Round(0)}.age()
}

// Err says why the copy is not kept current: the servers refuse the watch, or the copy or its client is closed. An outage is no error.
func (l *LocalCopy) Err() error {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.err
}

// Changed returns a channel that is closed at the next change of the items or of [LocalCopy.Err]. Call it before you read them.
func (l *LocalCopy) Changed() <-chan struct{} {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.changed
}

// Close ends the updates. The items stay readable. The error is always nil.
func (l *LocalCopy) Close() error {
	l.watch.cancel()
	<-l.done
	return nil
}

// step waits for an event, and applies it.
func (l *LocalCopy) step() error {
	event, err := l.watch.next()
	l.mu.Lock()
	before := l.items
	hasChanged := err == nil && l.apply(event)
	if hasChanged || err != nil || l.err != nil {
		close(l.changed)
		l.err, l.changed = err, make(chan struct{})
	}
	l.mu.Unlock()
	if hasChanged && l.onChange != nil {
		l.announce(event, before)
	}
	return err
}

// announce needs no mutex, because only its own goroutine changes the items.
func (l *LocalCopy) announce(event Event, before map[string]Item) {
	if event.Type != EventCurrent {
		event.Value = bytes.Clone(event.Value)
		l.onChange(event)
		return
	}
	for _, key := range slices.Sorted(maps.Keys(before)) {
		if _, stays := l.items[key]; !stays {
			l.onChange(Event{Type: EventDelete, Item: Item{Key: key}})
		}
	}
	for _, item := range l.Items() {
		// After a restore, a version can have another value.
		if old := before[item.Key]; old.Version != item.Version || !bytes.Equal(old.Value, item.Value) {
			l.onChange(Event{Type: EventPut, Item: item})
		}
	}
}

// apply reports whether the visible items have changed.
func (l *LocalCopy) apply(event Event) bool {
	items := l.items
	if l.next != nil {
		items = l.next
	}
	switch event.Type {
	case EventPut:
		items[event.Key] = event.Item
	case EventDelete, EventExpire:
		delete(items, event.Key)
	case EventReset:
		l.next = map[string]Item{}
	case EventCurrent:
		if l.next != nil {
			l.items, l.next, l.confirmed = l.next, nil, l.watch.connected
		}
	case EventProgress:
		if confirmed := time.Now().Add(-event.Behind); l.next == nil && confirmed.After(l.confirmed) {
			l.confirmed = confirmed
		}
		return false
	}
	return l.next == nil
}
