//! The limits of a pipe, which its two ends share.

/// The path of the gRPC method.
pub const PATH: &str = "/ringfort.v1.KV/Pipe";
/// The most requests in one message.
pub const MESSAGE_REQUESTS_MAX: usize = 1000;
/// The largest message with requests.
pub const MESSAGE_BYTES_MAX: usize = 256 << 10;
/// The largest value in a pipe, in both directions. Everything that follows a value in the pipe has to wait for that value.
pub const VALUE_BYTES_MAX: usize = 64 << 10;
