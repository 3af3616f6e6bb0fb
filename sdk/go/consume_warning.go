package ringfort

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"
)

// WarningKind says what a [Warning] reports. A later version may have more kinds.
type WarningKind string

// The kinds of warnings.
const (
	WarningAckRefused     WarningKind = "ack_refused"     // a handler has succeeded, but the message was no longer leased to it
	WarningLeaseLost      WarningKind = "lease_lost"      // an extension was refused, and the handler is cancelled
	WarningTimeout        WarningKind = "timeout"         // a handler has reached its timeout, and is cancelled
	WarningReleaseFailed  WarningKind = "release_failed"  // a message could not be given back, and returns after its lease
	WarningMissed         WarningKind = "missed"          // messages expired or were trimmed before the group had finished them
	WarningStuck          WarningKind = "stuck"           // a handler has outlasted its timeout by the longer of Timeout and Lease; each minute
	WarningOutage         WarningKind = "outage"          // the cluster does not answer, and the consumer keeps trying; each minute
	WarningUnsettled      WarningKind = "unsettled"       // the consumer has ended before it could acknowledge or give back a job
	WarningStreamReplaced WarningKind = "stream_replaced" // the stream has a new generation, for example after a restore
	WarningGroupFull      WarningKind = "group_full"      // the group is at its limit of pending messages; at most once a minute
)

// Warning is a problem of a consumer that does not end its loop. If the consumer cancels a handler, the warning is also the
// [context.Cause] of the handler's context.
type Warning struct {
	Kind          WarningKind
	Stream, Group string
	// Delivery is the job. It is zero if the warning is about the stream, the group or the cluster.
	Delivery Delivery
	// Missed is the group's total, with [WarningMissed].
	Missed uint64
	// Err is the cause of [WarningReleaseFailed] and [WarningOutage].
	Err error
	_   struct{}
}

// Error says what has happened, and what follows from it.
func (w Warning) Error() string {
	text := string(w.Kind)
	switch id := w.Delivery.ID; w.Kind {
	case WarningAckRefused:
		text = fmt.Sprintf("message %d was handled, but its acknowledgement was refused; another consumer may handle the message again", id)
	case WarningLeaseLost:
		text = fmt.Sprintf("the lease of message %d is lost, so its handler is cancelled; another consumer may have the message", id)
	case WarningTimeout:
		text = fmt.Sprintf("the handler of message %d has reached its timeout, and is cancelled; raise Timeout if jobs need longer", id)
	case WarningReleaseFailed:
		text = fmt.Sprintf("message %d could not be given back, and is delivered again after its lease: %v", id, w.Err)
	case WarningMissed:
		text = fmt.Sprintf("%d messages in all have expired or were trimmed before the group had finished them", w.Missed)
	case WarningStuck:
		text = fmt.Sprintf("the handler of message %d is stuck long after its timeout, and takes the place of other jobs; make it end with its context", id)
	case WarningOutage:
		text = fmt.Sprintf("the cluster is unavailable, and the consumer keeps trying: %v", w.Err)
	case WarningUnsettled:
		text = fmt.Sprintf("the consumer has ended before it could acknowledge or give back message %d, which may be delivered again after its lease", id)
	case WarningStreamReplaced:
		text = "the stream was restored or replaced, and the consumer goes on with the new one; finished jobs may be delivered again"
	case WarningGroupFull:
		text = "the group is at its limit of 1,000 pending messages, so further jobs wait until some are finished or their leases end"
	}
	return fmt.Sprintf("ringfort: stream %q, group %q: %s", w.Stream, w.Group, text)
}

// warningsMax is the length of the queue before OnWarning. All jobs can have several warnings at once.
const warningsMax = 4 * concurrencyMax

// warner queues the warnings of a consumer, so that a slow OnWarning holds up no job.
type warner struct {
	stream, group string
	deliver       func(Warning)

	mu       sync.Mutex
	queue    []Warning     // those whose delivery has not begun
	last     chan struct{} // is closed when the latest warning has been delivered; nil from then on
	isClosed bool
}

func logWarning(w Warning) { slog.Warn(w.Error()) }

// complete adds the names of the stream and the group.
func (q *warner) complete(w Warning) Warning {
	w.Stream, w.Group = q.stream, q.group
	return w
}

func (q *warner) warn(w Warning) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if w = q.complete(w); q.isClosed || len(q.queue) == warningsMax {
		logWarning(w)
		return
	}
	previous := q.last
	q.queue, q.last = append(q.queue, w), make(chan struct{})
	// Each warning has its own goroutine, because OnWarning may end one with runtime.Goexit.
	go q.deliverNext(previous, q.last)
}

func (q *warner) deliverNext(previous, delivered chan struct{}) {
	defer func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		if close(delivered); q.last == delivered {
			q.last = nil
		}
	}()
	if previous != nil {
		<-previous
	}
	if w, ok := q.take(); ok {
		q.deliver(w)
	}
}

func (q *warner) take() (w Warning, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if ok = len(q.queue) > 0; ok {
		w = q.queue[0]
		q.queue = slices.Delete(q.queue, 0, 1)
	}
	return w, ok
}

// flush waits until the warnings so far have been delivered. It returns false if the context ends first.
func (q *warner) flush(ctx context.Context) bool {
	q.mu.Lock()
	last := q.last
	q.mu.Unlock()
	if last == nil {
		return true
	}
	select {
	case <-last:
		return true
	case <-ctx.Done():
		return false
	}
}

// close waits for the queued warnings up to a limit, and logs the rest.
func (q *warner) close(limit time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	q.flush(ctx)
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, w := range q.queue {
		logWarning(w)
	}
	q.queue, q.isClosed = nil, true
}
