package ringfort

import (
	"context"
	"errors"
	"regexp"
	"strings"
	"sync/atomic"
	"time"
)

const tokenAgeMax = time.Minute

// tokenSyntax is that of RFC 6750.
var tokenSyntax = regexp.MustCompile(`^[A-Za-z0-9._~+/=-]+$`)

// TokenFunc returns a bearer token. It is called before the first request, when its token is a minute old, and after a 401; by one
// call at a time. It must return when its context ends.
type TokenFunc func(ctx context.Context) (string, error)

// credentials supply the Authorization header.
type credentials struct {
	token    TokenFunc // nil for a password, and without credentials
	current  atomic.Pointer[authorization]
	renewing chan struct{} // full while token runs
}

type authorization struct {
	header  string
	fetched stamp
}

// get returns nil for a client without credentials.
func (c *credentials) get(ctx context.Context, deadline time.Time) (*authorization, *failure) {
	current := c.current.Load()
	switch {
	case c.token == nil:
		return current, nil
	case current == nil:
		return c.renew(ctx, deadline, nil)
	case current.fetched.age() < tokenAgeMax || len(c.renewing) > 0:
		return current, nil
	}
	// The earlier token is probably still valid, so half of the time stays for the request. If it is not, a 401 reports the failure.
	if renewed, f := c.renew(ctx, deadline.Add(-time.Until(deadline)/2), current); f == nil {
		return renewed, nil
	}
	c.current.CompareAndSwap(current, &authorization{header: current.header, fetched: stampNow()})
	return current, nil
}

// renew calls the token function, unless another call has replaced old meanwhile.
func (c *credentials) renew(ctx context.Context, deadline time.Time, old *authorization) (*authorization, *failure) {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	select {
	case c.renewing <- struct{}{}:
		defer func() { <-c.renewing }()
	case <-ctx.Done():
		return nil, interruption(nil, reasonOf(ctx))
	}
	if current := c.current.Load(); current != nil && (old == nil || current.header != old.header) {
		return current, nil
	}
	token, err := c.token(ctx)
	if token = strings.TrimSpace(token); err == nil && !tokenSyntax.MatchString(token) {
		err = errors.New(`a token is one word of letters, digits and -._~+/=, without quotes or "Bearer"`)
	}
	if err != nil && ctx.Err() != nil {
		return nil, interruption(nil, reasonOf(ctx))
	}
	if err != nil {
		return nil, &failure{err: Error{Code: ErrUnauthenticated, Message: "there is no token: " + err.Error(), cause: err}}
	}
	renewed := &authorization{header: "Bearer " + token, fetched: stampNow()}
	c.current.Store(renewed)
	return renewed, nil
}
