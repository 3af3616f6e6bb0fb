//! The parts of an operation on a key, a channel or a stream: key, value, times and idempotency key, and the version in the answer.

use std::ffi::OsString;
use std::io::Read;
use std::os::unix::ffi::OsStringExt;
use std::time::Duration;

use bytes::Bytes;
use ringfort_client::random_idempotency_key;
use ringfort_types::{Key, Version};
use serde_json::json;

use crate::exit::{Exit, Failure};
use crate::output::{self, Format};

/// A value from standard input is read up to here, which is more than any server takes.
const INPUT_BYTES_MAX: u64 = 32 << 20;

pub(super) fn key(text: OsString) -> Result<Key, Failure> {
    Key::new(text.into_vec()).map_err(Failure::usage)
}

/// Lets the client try again without writing twice.
pub(super) fn identity() -> Result<Option<String>, Failure> {
    let key = random_idempotency_key();
    key.map(Some)
        .ok_or_else(|| Failure::not_done("the operating system provides no random numbers"))
}

pub(super) fn say_version(version: Version, format: Format) -> Exit {
    match format {
        Format::Table => output::say(&format!("version {version}")),
        Format::Json => output::print_answer(&json!({ "version": version.0 })),
    }
    Exit::Done
}

pub(super) fn positive(ttl: Option<Duration>, name: &str) -> Result<Option<Duration>, Failure> {
    match ttl {
        Some(Duration::ZERO) => Err(Failure::usage(format_args!("{name}: at least 1ms"))),
        ttl => Ok(ttl),
    }
}

/// The value as it was given, or all of standard input for `-`.
pub(super) fn value(argument: OsString) -> Result<Bytes, Failure> {
    if argument != "-" {
        return Ok(argument.into_vec().into());
    }
    let mut value = Vec::new();
    let read = std::io::stdin().lock().take(INPUT_BYTES_MAX + 1).read_to_end(&mut value);
    read.map_err(|error| Failure::not_done(format_args!("standard input: {error}")))?;
    if value.len() as u64 > INPUT_BYTES_MAX {
        return Err(Failure::usage(
            "standard input has more than 32 MiB: no server takes such a value",
        ));
    }
    // The previous command of a pipe may have failed.
    if value.is_empty() {
        return Err(Failure::usage(
            "standard input is empty. For an empty value, write '' in place of -",
        ));
    }
    Ok(value.into())
}
