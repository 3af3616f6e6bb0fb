package ringfort

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"math"
	"net/http"
	"slices"
	"time"
)

const (
	contendPauseFirst = 50 * time.Millisecond
	contendPauseMax   = time.Second
	// contendWatchMax ends a watch of the key, because one that cannot connect again does not say so.
	contendWatchMax = 10 * time.Second
	// extraAttempts are made whatever the wait: to settle a put in doubt, or until a new node has announced whether it evicts.
	extraAttempts = 6
)

// contender waits for a lock, and takes it.
type contender struct {
	client      *Client
	key, suffix string
	ttl         time.Duration
	// unsettled made the latest acquiring put that may have been applied. If an earlier one is applied late, its key expires unused.
	unsettled *holder
	// unsettledVersion is the version of that put, once a read has shown it.
	unsettledVersion uint64
	// Nodes are checked for eviction before the wait, and again before a put that follows it.
	isChecked, evicts bool
}

func (c *contender) acquire(ctx context.Context, wait time.Duration) (*Lock, error) {
	ctx, release := c.client.bind(ctx)
	defer release()
	begun, wait := stampNow(), cmp.Or(wait, math.MaxInt64)
	extra, wasHeld, watches := 0, false, true
	for pause := contendPauseFirst; ; pause = min(2*pause, contendPauseMax) {
		lock, err := c.attempt(ctx)
		if err == nil {
			return lock, nil
		}
		code, left := codeOf(err), max(wait, 0)-begun.age()
		isHeld, isUnannounced := code == ErrLockHeld, code == ErrLockRefused && !c.evicts
		passes := code.isTransient() || isUnannounced
		wasHeld = wasHeld || isHeld
		switch {
		case isHeld && left > 0 && watches && c.unsettled == nil:
			watches = c.awaitAbsence(ctx, min(left, contendWatchMax))
		case wasHeld && left > 0 && (isHeld || passes):
			sleep(ctx, min(jittered(pause), left))
		case (c.unsettled != nil || isUnannounced) && passes && extra < extraAttempts:
			extra++
			sleep(ctx, pause)
		default:
			return nil, err
		}
		if ctx.Err() != nil {
			return nil, ended(ctx)
		}
	}
}

// attempt reads first, so that waiting contenders write nothing to the log.
func (c *contender) attempt(ctx context.Context) (*Lock, error) {
	wasChecked := c.isChecked
	if !wasChecked {
		if err := c.check(ctx); err != nil {
			return nil, err
		}
	}
	found := c.client.doUngathered(ctx, OpGet(c.key))
	switch {
	case found.Err != nil:
		return nil, found.Err
	case found.Found && (c.unsettled == nil || !bytes.Equal(found.Value, c.unsettled.value)):
		return nil, errHeld()
	case found.Found:
		// The put was applied at an unknown time. A renewal gives a known deadline.
		c.unsettledVersion = cmp.Or(c.unsettledVersion, found.Version)
		tenure, err := c.unsettled.put(ctx, found.Version)
		return acquired(c.unsettled, c.unsettledVersion, tenure, err)
	case wasChecked:
		if err := c.check(ctx); err != nil {
			return nil, err
		}
	}
	id, err := newHolderID()
	if err != nil {
		return nil, err
	}
	h := &holder{client: c.client, key: c.key, value: []byte(id + c.suffix), ttl: c.ttl}
	tenure, err := h.put(ctx, 0)
	if errors.Is(err, ErrUnknownOutcome) {
		c.unsettled, c.unsettledVersion = h, 0
	}
	return acquired(h, tenure.version, tenure, err)
}

func acquired(h *holder, fencingNumber uint64, t tenure, err error) (*Lock, error) {
	switch {
	case codeOf(err) == ErrPreconditionFailed:
		return nil, errHeld()
	case err != nil:
		return nil, err
	}
	return &Lock{holder: h, fencingNumber: fencingNumber, tenure: t}, nil
}

func errHeld() *Error { return newError(ErrLockHeld, "another holder has the lock") }

func (c *contender) check(ctx context.Context) (err error) {
	c.evicts, err = c.client.checkEviction(ctx)
	c.isChecked = c.isChecked || err == nil
	return err
}

// awaitAbsence returns when the key is absent, or after the limit. It returns false if the key cannot be watched, and must be polled.
func (c *contender) awaitAbsence(ctx context.Context, limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	watch, err := c.client.Watch(ctx, c.key, WatchOptions{From: FromState, KeysOnly: true})
	if err != nil {
		return ctx.Err() != nil
	}
	defer watch.Close()
	exists := false
	for event := range watch.Events() {
		switch event.Type {
		case EventPut, EventReset:
			exists = event.Type == EventPut
		case EventDelete, EventExpire:
			return true
		case EventCurrent:
			if !exists {
				return true
			}
		}
	}
	return ctx.Err() != nil
}

// checkEviction succeeds if no node evicts: locks have the earliest deadlines, so they would be removed first. An error without
// evicts means that it is not known.
func (c *Client) checkEviction(ctx context.Context) (evicts bool, err error) {
	type node struct {
		ID, State string
		Evicts    *bool
	}
	var cluster struct{ Nodes []node }
	decode := decodeInto(&cluster, func() bool { return cluster.Nodes != nil })
	if err := c.execute(ctx, &request{operation: "nodes", method: http.MethodGet, target: "/v1/cluster/nodes", decode: decode}); err != nil {
		return false, err
	}
	isReported := slices.ContainsFunc(cluster.Nodes, func(n node) bool { return n.Evicts != nil })
	for _, n := range cluster.Nodes {
		if n.Evicts != nil && *n.Evicts {
			return true, newError(ErrLockRefused, `node %s evicts keys when it is full, and locks would go first: `+
				`set storage.when_full to "refuse" on all nodes, or keep locks in another cluster`, n.ID)
		}
		// A node that is down evicts nothing, and must not block all locks. Holders check again while they renew.
		if n.Evicts == nil && (n.State == "active" || !isReported) {
			err = newError(ErrLockRefused, "it is not known whether node %s evicts keys, which would remove locks: "+
				"try again, because the node may have just started", n.ID)
		}
	}
	return false, err
}
