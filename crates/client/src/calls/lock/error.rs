//! Why a lock was not acquired, or is lost.

use std::fmt;
use std::sync::Arc;

use ringfort_request::RetryOf;

use crate::error::{Error, Failure};

/// Why a lock was not acquired, or is lost.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum LockError {
    /// Another holder has the lock, and the wait is over.
    Held,
    /// The node with this id evicts keys when it is full, and could remove the lock before it expires.
    Evicts(String),
    /// It is not known whether the node with this id evicts: it has just started.
    EvictionUnknown(String),
    /// The key was deleted or overwritten by another client.
    Removed,
    /// No renewal was confirmed in time. The latest attempt failed with this error, if one has ended.
    NotRenewed(Option<Arc<Error>>),
    /// A call failed.
    Call(Arc<Error>),
    /// The holder has called [`Lock::unlock`](crate::Lock::unlock).
    Released,
}

impl LockError {
    /// The code as the SDKs of all languages name it: `lock_held`, `lock_refused`, `lock_lost`, or [that of the call](Error::code_name).
    #[must_use]
    pub fn code_name(&self) -> &'static str {
        match self {
            Self::Held => "lock_held",
            Self::Evicts(_) | Self::EvictionUnknown(_) => "lock_refused",
            Self::Removed | Self::NotRenewed(_) | Self::Released => "lock_lost",
            Self::Call(error) => error.code_name(),
        }
    }

    pub(super) fn invalid(detail: &str) -> Self {
        Error::invalid(detail, false).into()
    }

    /// Whether another attempt may succeed without any action of the user.
    pub(super) fn is_transient(&self) -> bool {
        let Self::Call(error) = self else { return matches!(self, Self::EvictionUnknown(_)) };
        match (&error.failure, error.code()) {
            (_, Some(code)) => RetryOf::ClientCall.is_transient(code.status()),
            (failure, None) => !matches!(failure, Failure::Invalid(_)),
        }
    }
}

impl From<Error> for LockError {
    fn from(error: Error) -> Self {
        Self::Call(Arc::new(error))
    }
}

impl fmt::Display for LockError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Held => f.write_str("another holder has the lock"),
            Self::Evicts(node) => write!(
                f,
                "node {node} evicts keys when it is full, and locks would go first: set storage.when_full to \"refuse\" on all nodes, \
                 or keep locks in another cluster"
            ),
            Self::EvictionUnknown(node) => write!(
                f,
                "it is not known whether node {node} evicts keys, which would remove locks: it has probably just started, so try again"
            ),
            Self::Removed => f.write_str("the key of the lock was deleted or overwritten"),
            Self::Released => f.write_str("the lock was released"),
            Self::NotRenewed(None) => f.write_str("the lock was not renewed in time"),
            Self::NotRenewed(Some(error)) => write!(f, "the lock was not renewed in time: {error}"),
            Self::Call(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for LockError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::NotRenewed(Some(error)) | Self::Call(error) => Some(error.as_ref()),
            _ => None,
        }
    }
}
