//! Why a command has no result.

use std::borrow::Cow;

use ringfort_request::redis::Obstacle;

pub type Result<T> = std::result::Result<T, Error>;

/// Each text is an error reply without the `-`. It begins with a code in capitals, such as `ERR`, which clients parse.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// The command has failed. The earlier commands of its program keep their effects, and a script can catch the error.
    Failed(Cow<'static, str>),
    /// The caller lacks a permission. A script can catch the error, but a `MULTI` block changes nothing.
    Denied(String),
    /// The program has exceeded a limit, and changes nothing.
    Limit(String),
    /// The program is undone, and runs again later.
    Obstacle(Obstacle),
}

impl Error {
    pub const SYNTAX: Self = Self::of("ERR syntax error");
    pub const WRONG_TYPE: Self =
        Self::of("WRONGTYPE Operation against a key holding the wrong kind of value");
    pub const NOT_AN_INTEGER: Self = Self::of("ERR value is not an integer or out of range");
    pub const NOT_A_FLOAT: Self = Self::of("ERR value is not a valid float");
    pub const NO_SUCH_KEY: Self = Self::of("ERR no such key");
    pub const DAMAGED: Self = Self::of(
        "ERR the collection is damaged, because its key or its pages were changed through another API: delete the key, or restore the whole database",
    );

    /// A failure with a fixed text.
    #[must_use]
    pub const fn of(text: &'static str) -> Self {
        Self::Failed(Cow::Borrowed(text))
    }

    /// Turns an exceeded limit into [`Obstacle::Long`], if the program may become long.
    pub(crate) fn or_long(self, allows_long: bool) -> Self {
        let is_limit = matches!(self, Self::Limit(_) | Self::Obstacle(Obstacle::Disk));
        if is_limit && allows_long { Obstacle::Long.into() } else { self }
    }

    /// The failure of a long program whose caller takes no reply in pieces.
    pub(crate) fn reply_too_long(limit: impl std::fmt::Display) -> Self {
        Self::Limit(format!(
            "ERR the reply exceeds {limit} bytes (limits.max_request_bytes), and nothing was changed: only a connection to listen.redis without subscriptions can receive more"
        ))
    }

    /// The failure of a command that has the wrong number of arguments.
    #[must_use]
    pub fn arity(command: &str) -> Self {
        format!("ERR wrong number of arguments for '{command}' command").into()
    }
}

impl From<String> for Error {
    fn from(text: String) -> Self {
        Self::Failed(text.into())
    }
}

impl From<Obstacle> for Error {
    fn from(obstacle: Obstacle) -> Self {
        Self::Obstacle(obstacle)
    }
}

/// A client's bytes as they appear in an error: as text, and cut to 128 bytes.
#[must_use]
pub(crate) fn shown(bytes: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(&bytes[..bytes.len().min(128)])
}
