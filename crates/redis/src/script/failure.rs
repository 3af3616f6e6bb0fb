//! Why a function that is written in Rust has no result for a script.

use std::borrow::Cow;

use crate::error::Error;

/// The name of every script in errors.
pub(super) const CHUNK_NAME: &str = "@user_script";

pub(super) type Result<T> = std::result::Result<T, Failure>;

/// A failure becomes an error of Luau only after the function has returned.
#[derive(Debug)]
pub(super) enum Failure {
    /// The script has to stop. The [meter](super::meter) has the cause.
    Stopped,
    /// An error reply, whose text begins with its code. Scripts see a table with the field `err`.
    Reply(Cow<'static, str>),
    /// A text that scripts see after the number of the current line, like the errors of Lua's own functions.
    Message(Cow<'static, str>),
    /// A text that scripts see as it is.
    Text(String),
}

impl Failure {
    pub(super) fn reply(text: &'static str) -> Self {
        Self::Reply(text.into())
    }

    pub(super) fn message(text: impl Into<Cow<'static, str>>) -> Self {
        Self::Message(text.into())
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Stopped => Self::of("ERR the script was stopped"),
            Failure::Reply(text) => Self::Failed(text),
            Failure::Message(text) => format!("ERR {text}").into(),
            Failure::Text(text) => format!("ERR {text}").into(),
        }
    }
}
