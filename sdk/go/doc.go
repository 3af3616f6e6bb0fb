// Package ringfort is the client of Ringfort, a distributed key-value store.
//
// Create one [Client] with [New], and share it. It fails over between its endpoints, repeats requests so that each write is applied
// once, and gathers concurrent calls into batches.
//
// Keys are strings of any bytes, and values are byte slices. A nil slice is a missing value, which is never stored.
//
// A call ends at the earlier of its context and the client's timeout. The error of a failed call is or wraps an [*Error]. Test it with
// [errors.Is] for a [Code], or for [ErrUnknownOutcome].
package ringfort
