package ringfort

import (
	"sync"
	"time"
)

const (
	budgetMax       = 256
	budgetPerCall   = 0.2
	budgetPerSecond = 10
)

// budget limits retries, so that they cannot overload a cluster. Its zero value is full.
type budget struct {
	mu      sync.Mutex
	spent   float64
	updated time.Time
}

func (b *budget) earn(calls int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.spent = max(b.spent-budgetPerCall*float64(calls), 0)
}

// take returns false if there is no token.
func (b *budget) take() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	b.spent, b.updated = max(b.spent-budgetPerSecond*now.Sub(b.updated).Seconds(), 0), now
	if b.spent+1 > budgetMax {
		return false
	}
	b.spent++
	return true
}
