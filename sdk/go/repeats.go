package ringfort

import "time"

// repeatAgeMax is the least time for which a version is remembered. It also stays until the token has changed twice. No repeat is older.
const repeatAgeMax = 10 * time.Second

const (
	// versionsBytesMax bounds the versions of one period, also while the token stands still.
	versionsBytesMax = 16 << 20
	// versionBytes estimates an entry of a map, without its key.
	versionBytes = 64
)

// repeats recognizes the changes that a watch gets again after it has connected again.
type repeats struct {
	// The latest versions that were returned: since rotated, and in the period before.
	recent, earlier versions
	rotated         time.Time
	// held has the versions from before the new connection, as long as their repeats may come. It does not grow meanwhile.
	held    versions
	resumed time.Time
}

// versions is empty as its zero value.
type versions struct {
	byKey map[string]uint64
	bytes int
}

func (v *versions) raise(key string, version uint64) {
	if v.byKey == nil {
		v.byKey = map[string]uint64{}
	}
	known, isKnown := v.byKey[key]
	if !isKnown {
		v.bytes += len(key) + versionBytes
	}
	v.byKey[key] = max(known, version)
}

func newRepeats() repeats {
	return repeats{rotated: time.Now()}
}

// admit returns false for a repeat.
func (r *repeats) admit(key string, version uint64) bool {
	if version <= max(r.recent.byKey[key], r.earlier.byKey[key], r.held.byKey[key]) {
		return false
	}
	if r.recent.raise(key, version); r.recent.bytes >= versionsBytesMax {
		r.rotate()
	}
	return true
}

func (r *repeats) handleNewToken() {
	if time.Since(r.rotated) >= repeatAgeMax {
		r.rotate()
	}
}

func (r *repeats) rotate() {
	r.recent, r.earlier, r.rotated = versions{}, r.recent, time.Now()
}

func (r *repeats) handleResume() {
	if r.held.bytes > versionsBytesMax {
		r.held = versions{}
	}
	for _, period := range []versions{r.earlier, r.recent} {
		for key, version := range period.byKey {
			r.held.raise(key, version)
		}
	}
	r.resumed = time.Now()
}

// handleProgress also asks for the age of the connection, because a line may have waited in the socket.
func (r *repeats) handleProgress(behind time.Duration) {
	if behind < repeatAgeMax/4 && time.Since(r.resumed) > repeatAgeMax/4 {
		r.held = versions{}
	}
}
