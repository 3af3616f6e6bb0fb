package ringfort

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"time"
)

// holderIDLength is the number of hexadecimal digits with which the value of a lock begins.
const holderIDLength = 32

const abandonTimeout = time.Second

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
	var id [holderIDLength / 2]byte
	if _, err := rand.Read(id[:]); err != nil {
		return "", fmt.Errorf("ringfort: a lock needs random numbers: %w", err)
	}
	return fmt.Sprintf("%x", id), nil
}

// put writes the value with a full time to live, if the key is at this version.
func (h *holder) put(ctx context.Context, version uint64) (tenure, error) {
	sent := stampNow()
	result := h.do(ctx, OpPut(h.key, h.value, TTL(h.ttl), IfVersion(version)))
	return tenure{result.Version, sent, h.ttl}, result.Err
}

// abandon tries in the background to undo a put that may have been applied. Otherwise the key expires.
func (h *holder) abandon(ctx context.Context) {
	if !h.client.enter() {
		return
	}
	go func() {
		defer h.client.tasks.Done()
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abandonTimeout)
		defer cancel()
		h.client.doUngathered(ctx, OpDelete(h.key, IfValue(h.value)))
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
