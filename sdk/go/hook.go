package ringfort

import "time"

// CallInfo describes a call that has ended.
type CallInfo struct {
	// Operation names the call, such as "get", "put", "batch", "txn", "scan" or "claim".
	Operation string
	// Key is the key, stream or channel of a call that has only one.
	Key string
	// Latency includes all retries, and the wait of a read or claim.
	Latency time.Duration
	// Attempts is 1 without a retry. It is 0 if the call has ended before its turn, or a write has got no session.
	Attempts int
	// Err is the error of the call, or nil.
	Err error
	_   struct{}
}

// WithCallHook reports each call to a function, for example for metrics. The function runs in the goroutine of the call, so it must be
// quick and safe for concurrent use.
//
// A method that makes several calls, such as [Client.Transact], [Client.Scan] or [Client.Lock], reports each of them. A call whose
// arguments the client refuses is not reported.
func WithCallHook(hook func(CallInfo)) ClientOption {
	return func(o *clientOptions) { o.hook = hook }
}

func (c *Client) report(info CallInfo, begun time.Time) {
	if c.hook != nil {
		info.Latency = time.Since(begun)
		c.hook(info)
	}
}
