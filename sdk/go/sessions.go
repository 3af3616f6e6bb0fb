package ringfort

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"
)

const (
	sessionWindow  = 1024
	sessionIdleMax = 5 * time.Minute
)

// expiredInDoubt ends a write that can be neither repeated nor moved to a new session.
var expiredInDoubt = &failure{err: Error{Code: ErrUnavailable, Message: "the session has expired before the write was confirmed"}}

// sessions numbers the requests that write, so that the servers recognize a repetition.
type sessions struct {
	opening chan struct{} // full while a call opens a session
	mu      sync.Mutex    // guards current and all sessions
	// Each endpoint has its own session, because a client cannot tell which are of one cluster.
	current map[*endpoint]*session
}

type session struct {
	id   uint64
	home *endpoint // has opened it
	last uint64
	open []uint64 // the numbers that may still be sent, in ascending order
	used stamp
}

type number struct {
	session  *session
	sequence uint64
	header   string
}

// take returns the next number, which must be closed. It opens a session if necessary, within the time of the caller's attempts.
func (s *sessions) take(caller *attempts) (*number, *failure) {
	if n := s.next(caller.client.present(), nil); n != nil {
		return n, nil
	}
	ctx, cancel := context.WithDeadline(caller.ctx, caller.deadline)
	defer cancel()
	select {
	case s.opening <- struct{}{}:
		defer func() { <-s.opening }()
	case <-ctx.Done():
		return nil, interruption(nil, reasonOf(ctx))
	}
	if n := s.next(caller.client.present(), nil); n != nil {
		return n, nil
	}
	var opened struct {
		ID *uint64 `json:"session,string"`
	}
	a := caller.client.newAttempts(ctx, caller.deadline)
	a.earliest = caller.earliest
	f, _ := a.run(&request{method: http.MethodPost, target: "/v1/sessions", decode: decodeInto(&opened, func() bool { return opened.ID != nil })})
	if f != nil {
		// The caller's write was not sent.
		return nil, &failure{err: f.err}
	}
	return s.next(a.endpoint(), &session{id: *opened.ID, used: stampNow()}), nil
}

// next returns nil if a new session is needed. A session that is given replaces that of the endpoint.
func (s *sessions) next(home *endpoint, opened *session) *number {
	s.mu.Lock()
	defer s.mu.Unlock()
	current := s.current[home]
	switch {
	case opened != nil:
		current, s.current[home], opened.home = opened, opened, home
	case current == nil, current.used.age() >= sessionIdleMax, len(current.open) > 0 && current.last+1-current.open[0] >= sessionWindow:
		return nil
	}
	current.last++
	current.open, current.used = append(current.open, current.last), stampNow()
	return &number{current, current.last, fmt.Sprintf("%d, %d, %d", current.id, current.last, current.open[0])}
}

// close says that a number will not be sent again, and whether the servers have refused its session.
func (s *sessions) close(n *number, hasExpired bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n.session.open = slices.DeleteFunc(n.session.open, func(open uint64) bool { return open == n.sequence })
	if hasExpired && s.current[n.session.home] == n.session {
		delete(s.current, n.session.home)
	}
}
