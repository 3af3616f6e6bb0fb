//! Which calls use HTTP/2.

use crate::call::Call;

/// The versions of HTTP that a client uses; see [`Builder::protocol`](crate::Builder::protocol).
///
/// Each choice works with every server: a call uses HTTP/1.1 unless an HTTP/2 connection is ready for it. So does a request with a body of
/// 64 KiB or more.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Protocol {
    /// HTTP/2 for batches and listings. HTTP/1.1, which costs less for each call, for everything else.
    #[default]
    Auto,
    /// Only HTTP/1.1: a connection for each call that is under way.
    Http1,
    /// HTTP/2 for all calls. Many concurrent calls need fewer connections.
    PreferHttp2,
}

impl Protocol {
    pub(crate) fn prefers_http2(self, call: &Call) -> bool {
        match self {
            // What its reader leaves unread would wait in this process, and a node would close the connection of other calls.
            _ if call.takes_stream => false,
            // A large body would fill the server's window, which all streams of a connection share.
            Self::Auto => call.has_many_keys && !call.is_large(),
            Self::Http1 => false,
            Self::PreferHttp2 => !call.is_large(),
        }
    }
}
