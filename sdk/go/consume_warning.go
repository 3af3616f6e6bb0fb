package ringfort

import (
	"fmt"
	"log/slog"
)

// WarningKind says what a [Warning] reports. A later version may have more kinds.
type WarningKind string

// The kinds of warnings.
const (
	WarningAckRefused    WarningKind = "ack_refused"    // a handler has succeeded, but the message was no longer leased to it
	WarningLeaseLost     WarningKind = "lease_lost"     // an extension was refused, and the handler is cancelled
	WarningTimeout       WarningKind = "timeout"        // a handler has reached its timeout, and is cancelled
	WarningReleaseFailed WarningKind = "release_failed" // a message could not be given back, and returns after its lease
	WarningMissed        WarningKind = "missed"         // messages expired or were trimmed before the group had finished them
)

// Warning is a problem of a consumer that does not end its loop. If the consumer cancels a handler, the warning is also the
// [context.Cause] of the handler's context.
type Warning struct {
	Kind          WarningKind
	Stream, Group string
	// Delivery is the job, except with [WarningMissed].
	Delivery Delivery
	// Missed is the group's total, with [WarningMissed].
	Missed uint64
	// Err is the cause of [WarningReleaseFailed].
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
	}
	return fmt.Sprintf("ringfort: stream %q, group %q: %s", w.Stream, w.Group, text)
}

// complete adds the names of the stream and the group.
func (c *consumer) complete(w Warning) Warning {
	w.Stream, w.Group = c.stream.name, c.group
	return w
}

func (c *consumer) warn(w Warning) {
	if w = c.complete(w); c.OnWarning != nil {
		c.OnWarning(w)
	} else {
		slog.Warn(w.Error())
	}
}
