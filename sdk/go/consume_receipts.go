package ringfort

import (
	"context"
	"sync"
)

// receiptQueue gathers the receipts of concurrent jobs. One request is under way, and the next one takes all that have arrived meanwhile.
type receiptQueue struct {
	send func(receipts []string) verdicts

	mu        sync.Mutex
	waiting   map[string]chan verdicts // by receipt; a job has at most one entry, which leaves with the job
	isSending bool
}

// submit returns the verdict on one receipt.
func (q *receiptQueue) submit(ctx context.Context, receipt string) verdicts {
	answer := make(chan verdicts, 1)
	q.mu.Lock()
	if q.waiting == nil {
		q.waiting = map[string]chan verdicts{}
	}
	q.waiting[receipt] = answer
	if !q.isSending {
		q.isSending = true
		go q.drain()
	}
	q.mu.Unlock()
	select {
	case v := <-answer:
		return v
	case <-ctx.Done():
		q.mu.Lock()
		defer q.mu.Unlock()
		delete(q.waiting, receipt)
		return verdicts{err: ended(ctx)}
	}
}

func (q *receiptQueue) drain() {
	for taken := q.take(); len(taken) > 0; taken = q.take() {
		receipts := make([]string, 0, len(taken))
		for receipt := range taken {
			receipts = append(receipts, receipt)
		}
		all := q.send(receipts)
		for i, receipt := range receipts {
			own := all
			if all.err == nil {
				own.accepted = all.accepted[i : i+1]
			}
			taken[receipt] <- own
		}
	}
}

func (q *receiptQueue) take() map[string]chan verdicts {
	q.mu.Lock()
	defer q.mu.Unlock()
	taken := q.waiting
	q.waiting, q.isSending = nil, len(taken) > 0
	return taken
}
