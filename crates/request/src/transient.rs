//! Which refusals may pass by themselves, so that a retry is useful. Whether a retry is also safe depends on the outcome of the write.
//!
//! The test takes an HTTP status, because the answers of proxies and object stores have no [`Code`](crate::Code).

use ringfort_types::is_transient;

/// The retries that make an exception from [`is_transient`].
#[derive(Clone, Copy, Debug)]
pub enum RetryOf {
    /// An attempt within the deadline of one request. A timeout has used up that deadline, and another node may not have the same
    /// internal error.
    Attempt,
    /// A whole call of the client library. The next call may reach another node or proxy, which helps after an internal error, and
    /// after a proxy's timeout for the request.
    ClientCall,
    /// A node's read of messages for a consumer. A timeout has used up the consumer's time.
    MessageRead,
    /// A request to an object store. Stores ask for a retry after every server error except "not implemented".
    ObjectStore,
    /// The opening of a session. A client without valid credentials may get them before its next call.
    Session,
    /// A transaction on its coordinator, which retries without a pause. That would add to an overload.
    Transaction,
}

impl RetryOf {
    /// Whether an answer with this HTTP status is transient for this kind of retry.
    #[must_use]
    pub fn is_transient(self, status: u16) -> bool {
        match (self, status) {
            (Self::Attempt | Self::MessageRead, 504) | (Self::Transaction, 429) => false,
            (Self::Attempt, 500)
            | (Self::ClientCall, 408 | 500)
            | (Self::ObjectStore, 408 | 500 | 505..)
            | (Self::Session, 401) => true,
            _ => is_transient(status),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Code;

    #[test]
    fn three_codes_are_transient() {
        let found = Vec::from_iter(Code::ALL.into_iter().filter(|code| code.is_transient()));
        assert_eq!(found, [Code::Overloaded, Code::Unavailable, Code::Timeout]);
    }

    #[test]
    fn each_retry_keeps_its_released_statuses() {
        let table: [(_, &[u16]); 7] = [
            (None, &[429, 502, 503, 504]),
            (Some(RetryOf::Attempt), &[429, 500, 502, 503]),
            (Some(RetryOf::ClientCall), &[408, 429, 500, 502, 503, 504]),
            (Some(RetryOf::MessageRead), &[429, 502, 503]),
            (Some(RetryOf::ObjectStore), &[408, 429, 500, 502, 503, 504, 505, 506, 507]),
            (Some(RetryOf::Session), &[401, 429, 502, 503, 504]),
            (Some(RetryOf::Transaction), &[502, 503, 504]),
        ];
        for (retry, expected) in table {
            let passes =
                |status: &u16| retry.map_or(is_transient(*status), |of| of.is_transient(*status));
            assert_eq!(Vec::from_iter((100..=507).filter(passes)), expected, "{retry:?}");
        }
    }
}
