package ringfort

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"time"
)

// dialStagger is the head start of an address over the next one, as in RFC 8305.
const dialStagger = 250 * time.Millisecond

// dialer connects to any address of a name. [net.Dialer] would give a silent address many seconds, and begin with it in each attempt.
type dialer struct {
	// Tests replace these two.
	lookup  func(ctx context.Context, host string) ([]string, error)
	connect func(ctx context.Context, network, address string) (net.Conn, error)

	mu        sync.Mutex
	addresses []string // of the latest lookup, with their port
	failed    []string // those of them that have failed, the latest one last
}

func newDialer() *dialer {
	return &dialer{lookup: net.DefaultResolver.LookupHost, connect: new(net.Dialer).DialContext}
}

// avoid lets new connections try this address last. It reports whether the name has another address.
func (d *dialer) avoid(peer net.Addr) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if peer == nil || len(d.addresses) < 2 {
		return false
	}
	address := peer.String()
	d.failed = append(slices.DeleteFunc(d.failed, func(old string) bool { return old == address || !slices.Contains(d.addresses, old) }), address)
	return true
}

// resolve returns the addresses in the order in which they are tried.
func (d *dialer) resolve(ctx context.Context, authority string) ([]string, error) {
	host, port, err := net.SplitHostPort(authority)
	if err != nil {
		return nil, err
	}
	hosts, err := d.lookup(ctx, host)
	if err != nil {
		return nil, err
	}
	addresses := make([]string, len(hosts))
	for i, host := range hosts {
		addresses[i] = net.JoinHostPort(host, port)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	slices.SortStableFunc(addresses, func(x, y string) int { return slices.Index(d.failed, x) - slices.Index(d.failed, y) })
	d.addresses = addresses
	return addresses, nil
}

// dial returns the first connection that succeeds. The next address starts when one has failed, or has had its head start.
func (d *dialer) dial(ctx context.Context, network, authority string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, timeoutMax)
	defer cancel()
	addresses, err := d.resolve(ctx, authority)
	if err != nil {
		return nil, err
	}
	connected, failed := make(chan net.Conn), make(chan error, len(addresses))
	try := func(address string) {
		conn, err := d.connect(ctx, network, address)
		if err != nil {
			failed <- err
			return
		}
		select {
		case connected <- conn:
		case <-ctx.Done():
			failed <- errors.Join(ctx.Err(), conn.Close())
		}
	}
	for started, failures := 0, 0; failures < len(addresses); {
		var next <-chan time.Time
		if started < len(addresses) {
			go try(addresses[started])
			started, next = started+1, time.After(dialStagger)
		}
		select {
		case conn := <-connected:
			return conn, nil
		case err = <-failed:
			failures++
		case <-next:
		}
	}
	return nil, err
}
