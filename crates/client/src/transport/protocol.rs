//! The versions of HTTP that a client may use.

/// The versions of HTTP that a client uses; see [`Builder::protocol`](crate::Builder::protocol).
///
/// Each choice works with every server: a call uses HTTP/1.1 unless an HTTP/2 connection is ready for it. So does a request with a body of
/// 64 KiB or more.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Protocol {
    /// A pipe of gRPC for concurrent calls on single keys with small values, HTTP/2 for batches and listings, and HTTP/1.1 for the rest.
    #[default]
    Auto,
    /// Only HTTP/1.1: a connection for each call that is under way.
    Http1,
    /// HTTP/2 for all calls, each as a request of its own.
    PreferHttp2,
}
