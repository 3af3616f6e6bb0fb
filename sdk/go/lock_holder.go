package ringfort

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"time"
)

// holderIDLength is the length of the id with which the value of a lock begins.
const holderIDLength = 32

// holderIDPrefix precedes the random digits of an id, so that a node can tell a lock from other keys.
const holderIDPrefix = "lock"

const (
	// abandonTimeoutFirst limits the first delete of an abandoned key, for which Close waits.
	abandonTimeoutFirst = time.Second
	abandonTimeMax      = 10 * time.Second
)

// holder makes the requests for one id. Each acquiring put has a new id, so a key with that id has had no other holder since.
type holder struct {
	client *Client
	key    string
	value  []byte
	ttl    time.Duration
}

// tenure is the latest confirmed put of a holder.
type tenure struct {
	// version is the latest known one at which the key had the holder's id.
	version uint64
	sent    stamp
	ttl     time.Duration
}

// left keeps a tenth of the time to live as a margin for the drift of clocks, and for stopping.
func (t tenure) left() time.Duration {
	return t.ttl*9/10 - t.sent.age()
}

func newHolderID() (string, error) {
	var id [(holderIDLength - len(holderIDPrefix)) / 2]byte
	if _, err := rand.Read(id[:]); err != nil {
		return "", fmt.Errorf("ringfort: a lock needs random numbers: %w", err)
	}
	return fmt.Sprintf("%s%x", holderIDPrefix, id), nil
}

// put writes the value with a full time to live, if the key is at this version.
func (h *holder) put(ctx context.Context, version uint64) (tenure, error) {
	sent := stampNow()
	result := h.do(ctx, OpPut(h.key, h.value, TTL(h.ttl), IfVersion(version)))
	return tenure{result.Version, sent, h.ttl}, result.Err
}

// abandon undoes in the background a put that may have been applied. It repeats its delete also while the key is absent, because the put
// may still be on its way. If no delete succeeds, the key expires.
func (h *holder) abandon(ctx context.Context) {
	h.client.abandoning.RLock()
	if !h.client.enter() {
		h.client.abandoning.RUnlock()
		return
	}
	go func() {
		defer h.client.tasks.Done()
		ctx, release := h.client.bind(context.WithoutCancel(ctx))
		defer release()
		ctx, cancel := context.WithTimeout(ctx, min(h.ttl, abandonTimeMax))
		defer cancel()
		first, cancelFirst := context.WithTimeout(ctx, abandonTimeoutFirst)
		defer cancelFirst()
		remove := OpDelete(h.key, IfValue(h.value))
		err := h.client.doUngathered(first, remove).Err
		h.client.abandoning.RUnlock()
		for pause := outagePause; err != nil && sleep(ctx, pause); pause *= 2 {
			err = h.client.doUngathered(ctx, remove).Err
		}
	}()
}

// ownVersion returns the version of the key if it has this holder's value, and otherwise 0.
func (h *holder) ownVersion(ctx context.Context) (uint64, error) {
	result := h.do(ctx, OpGet(h.key))
	if !bytes.Equal(result.Value, h.value) {
		return 0, result.Err
	}
	return result.Version, nil
}

// do limits the time of a call, so that one that hangs leaves time for another.
func (h *holder) do(ctx context.Context, op Op) Result {
	ctx, cancel := context.WithTimeout(ctx, h.ttl/4)
	defer cancel()
	return h.client.doUngathered(ctx, op)
}
