//! Why an import or an export has ended early.

use std::io::{self, IsTerminal};

/// The failure of an import or an export. Its texts are written for the user.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An option or the input is wrong, so a repetition fails in the same way.
    #[error("{0}")]
    Invalid(String),
    /// The work could not be done. A repetition may succeed.
    #[error("{0}")]
    Failed(String),
    /// Another client has changed a key that a following import had written.
    #[error("{0}")]
    Conflict(String),
    /// A call to the cluster has failed, also after its retries.
    #[error(transparent)]
    Call(Box<ringfort_client::Error>),
    /// The destination of an export cannot be written.
    #[error("{name} cannot be written: {source}")]
    Unwritable { name: String, source: io::Error },
    /// A thread cannot be started, or signals cannot be handled.
    #[error(transparent)]
    System(#[from] io::Error),
    /// An export of all Redis databases cannot read one of them.
    #[error(transparent)]
    UnreadableDatabase(Box<Self>),
    /// The "import" or "export" of Redis keys has stopped after this many keys. A repetition continues it.
    #[error("{source}")]
    Stopped { verb: &'static str, copied: u64, source: Box<Self> },
    /// A following import has stopped, so Ringfort may lack changes of the source.
    #[error(transparent)]
    NotFollowing(Box<Self>),
}

impl From<ringfort_client::Error> for Error {
    fn from(error: ringfort_client::Error) -> Self {
        Self::Call(Box::new(error))
    }
}

/// Bytes as text for a message. More characters are escaped if the process writes to a terminal.
pub(crate) fn escape(bytes: &[u8]) -> String {
    ringfort_status::text::escape(bytes, io::stdout().is_terminal())
}
