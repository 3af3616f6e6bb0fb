// Package ringfort is the client of Ringfort, a distributed key-value store.
//
// Create one [Client] with [New], and share it. It fails over between its endpoints, repeats requests so that each write is applied
// once, and gathers concurrent calls into batches.
//
// Keys are strings of any bytes, and values are byte slices. A call ends at the earlier of its context and the client's timeout. A
// failed call returns an [*Error]. Test it with [errors.Is] for a [Code], or for [ErrUnknownOutcome].
package ringfort
