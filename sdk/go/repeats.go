package ringfort

import "time"

// repeatAgeMax is the least time for which a version is remembered. It also stays until the token has changed twice. No repeat is older.
const repeatAgeMax = 10 * time.Second

// repeats recognizes the changes that a watch gets again after it has connected again.
type repeats struct {
	// The latest versions that were returned: since rotated, and in the period before.
	recent, earlier map[string]uint64
	rotated         time.Time
	// resumed is the time of the new connection as long as repeats may come, and otherwise zero.
	resumed time.Time
}

func newRepeats() repeats {
	return repeats{recent: map[string]uint64{}, rotated: time.Now()}
}

// admit returns false for a repeat.
func (r *repeats) admit(key string, version uint64) bool {
	if version <= max(r.recent[key], r.earlier[key]) {
		return false
	}
	r.recent[key] = version
	return true
}

func (r *repeats) handleNewToken() {
	if r.resumed.IsZero() && time.Since(r.rotated) >= repeatAgeMax {
		r.recent, r.earlier, r.rotated = map[string]uint64{}, r.recent, time.Now()
	}
}

// handleProgress also asks for the age of the connection, because a line may have waited in the socket.
func (r *repeats) handleProgress(behind time.Duration) {
	if behind < repeatAgeMax/4 && time.Since(r.resumed) > repeatAgeMax/4 {
		r.resumed = time.Time{}
	}
}
