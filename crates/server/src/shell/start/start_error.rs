//! Why a server could not start.

use std::net::SocketAddr;

use ringfort_disk::{DiskError, DiskErrorKind};
use ringfort_listener::listeners::ListenError;
use ringfort_node::OpenError;
use ringfort_node::host::LogError;

use crate::shell::directory::data_dir::DataDirError;
use crate::shell::directory::identity::IdentityError;
use crate::shell::peers::TlsError;

/// Why a server could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory cannot be used, or another process holds it.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The data directory belongs to another node, or its identity is damaged.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The log cannot be reopened.
    #[error("the log cannot be reopened: {0}")]
    Log(#[source] LogError),
    /// The disk has no space for the beginning of a log segment, which every start writes.
    #[error(
        "the disk of the data directory is full ({0}). Its data is intact: free a little more than a sixteenth of storage.segment_bytes there, \
         without deleting any of the node's files, and start it again"
    )]
    DiskFull(#[source] DiskError),
    /// The node cannot be opened.
    #[error("the node cannot be opened: {0}")]
    Open(#[from] OpenError),
    /// The node's part in a recovery from a lost majority has failed. The next start continues it.
    #[error("the recovery cannot be completed: {0}")]
    Recovery(String),
    /// The data directory is refused, as an outdated copy or as a second cluster.
    #[error("{0}")]
    Refused(String),
    /// A setting is out of range.
    #[error("{setting}: {reason}")]
    Setting {
        setting: &'static str,
        /// What is wrong with it.
        reason: String,
    },
    /// The files of TLS cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The node was stopped before it had a cluster.
    #[error("stopped before the cluster was formed")]
    Stopped,
    /// An address cannot be bound.
    #[error("{setting} {address} cannot be bound: {source}")]
    Listen { setting: &'static str, address: SocketAddr, source: std::io::Error },
    /// The operating system refused a thread, a runtime or random bytes.
    #[error("the operating system refused {what}: {source}")]
    System { what: &'static str, source: std::io::Error },
}

impl StartError {
    /// The setting to change, if the error is about one.
    #[must_use]
    pub fn setting(&self) -> Option<&'static str> {
        match self {
            Self::Listen { setting, .. } | Self::Setting { setting, .. } => Some(setting),
            Self::Tls(error) => Some(error.setting()),
            Self::Log(LogError::Option { setting: "log_bytes_target", .. }) => {
                Some("storage.log_bytes")
            }
            Self::Log(LogError::Option { .. } | LogError::SegmentTooSmall { .. }) => {
                Some("storage.segment_bytes")
            }
            _ => None,
        }
    }
}

impl From<LogError> for StartError {
    fn from(error: LogError) -> Self {
        match error {
            LogError::Disk(error) if error.kind == DiskErrorKind::Full => Self::DiskFull(error),
            error => Self::Log(error),
        }
    }
}

impl From<ListenError> for StartError {
    fn from(error: ListenError) -> Self {
        match error {
            ListenError::Tls(error) => Self::Tls(error.into()),
            ListenError::Bind { setting, address, source } => {
                Self::Listen { setting, address, source }
            }
        }
    }
}

/// Makes an error of the operating system one of the start.
pub(crate) fn system(what: &'static str) -> impl Fn(std::io::Error) -> StartError {
    move |source| StartError::System { what, source }
}
