//! Reads the arguments that several commands have.

use ringfort_redis::{Error, Result};

/// The longest name of a connection or a library.
const NAME_BYTES_MAX: usize = 1024;

/// A keyword in lower case. The text is cut, because an error may repeat it.
pub(super) fn lower(word: &[u8]) -> String {
    String::from_utf8_lossy(&word[..word.len().min(128)]).to_ascii_lowercase()
}

pub(super) fn unsupported(command: &str, subcommand: &str, supported: &str) -> Error {
    format!("ERR unknown subcommand '{subcommand}'. Ringfort supports only {command} {supported}.")
        .into()
}

/// The error for a user who lacks the permission `cluster`.
pub(super) fn forbidden(user: &str, command: &str) -> Error {
    format!("NOPERM User {user} has no permissions to run the '{command}' command, which needs the permission cluster").into()
}

/// A text that appears in `CLIENT LIST`, where spaces separate the fields.
pub(super) fn name(what: &str, word: &[u8]) -> Result<String> {
    if !word.iter().all(u8::is_ascii_graphic) {
        let error = format!("ERR {what} cannot contain spaces, newlines or special characters.");
        return Err(error.into());
    }
    if word.len() > NAME_BYTES_MAX {
        return Err(format!("ERR {what} cannot be longer than {NAME_BYTES_MAX} bytes.").into());
    }
    Ok(String::from_utf8_lossy(word).into_owned())
}
