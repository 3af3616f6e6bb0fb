//! The text of a script: its digest, and the flags in its first line.

use sha1::{Digest as _, Sha1};

use crate::error::{Error, Result, shown};

/// Within this length, the [survey](super::survey) decides whether a script is compiled.
pub(super) const BYTES_MAX: usize = 128 << 10;
/// The estimated time of SHA-1 for each byte, in nanoseconds.
pub(super) const DIGEST_WORK: usize = 2;

/// A SHA-1 in lower-case hexadecimal digits.
pub(super) type Digest = [u8; 40];

pub(super) fn digest(bytes: &[u8]) -> Digest {
    let hash = Sha1::digest(bytes);
    std::array::from_fn(|at| {
        b"0123456789abcdef"[usize::from(hash[at / 2] >> (4 - at % 2 * 4) & 15)]
    })
}

/// What a line such as `#!lua flags=no-writes` declares.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Flags {
    /// `None`: the script has no such line.
    pub(super) writes: Option<bool>,
    pub(super) allows_oom: bool,
}

/// Splits a script into its flags and its code. The code keeps its line numbers.
pub(super) fn parse(source: &[u8]) -> Result<(Flags, &[u8])> {
    // Luau would take a zero byte for the end, and ignore the rest of the script.
    if source.contains(&0) {
        return Err(Error::of("ERR a script cannot contain a zero byte: write \\0 in its strings"));
    }
    let Some(rest) = source.strip_prefix(b"#!") else { return Ok((Flags::default(), source)) };
    let end = memchr::memchr(b'\n', rest).ok_or(Error::of("ERR Invalid script shebang"))?;
    let mut words = rest[..end].split(u8::is_ascii_whitespace);
    if let Some(engine) = words.next().filter(|engine| !engine.eq_ignore_ascii_case(b"lua")) {
        return Err(format!("ERR Could not find scripting engine '{}'", shown(engine)).into());
    }
    let mut flags = Flags { writes: Some(true), allows_oom: false };
    for word in words.filter(|word| !word.is_empty()) {
        let unknown = || format!("ERR Unknown lua shebang option: {}", shown(word));
        for flag in word.strip_prefix(b"flags=").ok_or_else(unknown)?.split(|byte| *byte == b',') {
            match flag {
                b"no-writes" => flags.writes = Some(false),
                b"allow-oom" => flags.allows_oom = true,
                // These concern only Redis's replicas and its cluster mode.
                b"" | b"allow-stale" | b"no-cluster" | b"allow-cross-slot-keys" => {}
                _ => {
                    let flag = shown(flag);
                    return Err(format!("ERR Unexpected flag in script shebang: {flag}").into());
                }
            }
        }
    }
    Ok((flags, &rest[end..]))
}
