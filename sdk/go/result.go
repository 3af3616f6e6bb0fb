package ringfort

import (
	"errors"
	"math"
	"net/http"
	"time"
)

var errIncomplete = errors.New("a member is missing")

// Item is a key with its value.
type Item struct {
	Key   string
	Value []byte
	// Version rises with each change of the key.
	Version uint64
	// TTL is what was left of the time to live. Zero means that the key does not expire.
	TTL time.Duration
}

// Result is the result of an [Op].
type Result struct {
	// Item has the key. A get adds what it has found, and a write the new version.
	Item
	// Found says whether a get or a delete has found the key.
	Found bool
	// Number is the result of an increment.
	Number int64
	// ID is the id of an appended message.
	ID uint64
	// Err is the failure of this operation in a batch that is not atomic.
	Err error
}

// wireItem is an item in JSON.
type wireItem struct {
	Key     []byte  `json:"key_b64"`
	Value   []byte  `json:"value_b64"`
	Version uint64  `json:"version"`
	TTLMs   *uint64 `json:"ttl_ms"`
}

func (w *wireItem) item(key string) Item {
	item := Item{Key: key, Value: w.Value, Version: w.Version}
	if w.TTLMs != nil {
		item.TTL = max(durationOf(*w.TTLMs), 1)
	}
	return item
}

// durationOf saturates at 292 years.
func durationOf(milliseconds uint64) time.Duration {
	return time.Duration(min(milliseconds, math.MaxInt64/uint64(time.Millisecond))) * time.Millisecond
}

// wireResult is a result in JSON.
type wireResult struct {
	problem
	Status  int     `json:"status"`
	Value   []byte  `json:"value_b64"`
	Version uint64  `json:"version"`
	TTLMs   *uint64 `json:"ttl_ms"`
	Deleted *bool   `json:"deleted"`
	Number  *int64  `json:"value,string"`
	ID      uint64  `json:"id"`
}

// decodeResults returns a valid result for each operation.
func decodeResults(body []byte, ops []Op) ([]wireResult, error) {
	decoded := struct{ Results []wireResult }{make([]wireResult, 0, len(ops))}
	if err := unmarshal(body, &decoded); err != nil {
		return nil, err
	}
	if len(decoded.Results) != len(ops) {
		return nil, errors.New("the number of results is not that of the operations")
	}
	for i := range ops {
		if !decoded.Results[i].isComplete(ops[i].kind) {
			return nil, errIncomplete
		}
	}
	return decoded.Results, nil
}

func (w *wireResult) isComplete(kind opKind) bool {
	switch {
	case w.Status != http.StatusOK:
		return w.Code != ""
	case kind == opGet:
		return w.Value != nil && w.Version != 0
	case kind == opDelete:
		return w.Deleted != nil
	case kind == opIncrement:
		return w.Number != nil
	case kind == opAppend:
		return w.ID != 0
	}
	return w.Version != 0
}

// succeeded is also true for a get of an absent key.
func (w *wireResult) succeeded(op Op) bool {
	return w.Status == http.StatusOK || op.kind == opGet && w.Code == ErrKeyNotFound
}

func (w *wireResult) result(op Op) Result {
	item := wireItem{Value: w.Value, Version: w.Version, TTLMs: w.TTLMs}
	result := Result{Item: item.item(op.key), ID: w.ID}
	result.Found = op.kind == opGet && w.Status == http.StatusOK || op.kind == opDelete && *w.Deleted
	if w.Number != nil {
		result.Number = *w.Number
	}
	return result
}
