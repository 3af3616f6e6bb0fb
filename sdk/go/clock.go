package ringfort

import (
	"context"
	"math/rand/v2"
	"time"
)

// stamp is a moment whose age includes suspensions of the machine, as the time of the cluster does.
type stamp struct{ steady, wall time.Time }

func stampNow() stamp {
	now := time.Now()
	return stamp{steady: now, wall: now.Round(0)}
}

// age asks both clocks: the steady one may stand still in a suspension, and the wall clock may be set back.
func (s stamp) age() time.Duration {
	return max(time.Since(s.steady), time.Since(s.wall))
}

// sleep returns false if the context has ended.
func sleep(ctx context.Context, duration time.Duration) bool {
	timer := time.NewTimer(duration)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// nap sleeps until left returns zero or less. Timers stand still in a suspension, so it asks four times a second.
func nap(ctx context.Context, left func() time.Duration) bool {
	for duration := left(); duration > 0; duration = left() {
		if !sleep(ctx, min(duration, 250*time.Millisecond)) {
			return false
		}
	}
	return ctx.Err() == nil
}

// jittered returns a random time between half of this one and all of it.
func jittered(duration time.Duration) time.Duration {
	return duration/2 + rand.N(duration/2+1)
}
