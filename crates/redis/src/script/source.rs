//! The text of a script or a library: its digest, and what its first line declares.

use sha1::{Digest as _, Sha1};

use crate::error::{Error, Result, shown};

/// Within this length of a script, the [survey](super::survey) decides whether a script is compiled.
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

/// The flags of scripts and functions, from the lowest bit on. The bits are stored. The last three flags concern only Redis's replicas and
/// its cluster mode.
pub(super) const FLAG_NAMES: [&str; 5] =
    ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];
pub(super) const NAME_RULE: &str =
    "names can only contain letters, numbers, or underscores(_) and must have 1 to 256 characters";

/// What a text is compiled as.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Form {
    Script,
    Library,
}

/// What a line such as `#!lua flags=no-writes` declares, or what a function was registered with.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Flags {
    /// `None`: the script has no such line.
    writes: Option<bool>,
    pub(super) allows_oom: bool,
}

impl Flags {
    pub(super) fn of_bits(bits: u32) -> Self {
        Self { writes: Some(bits & 1 == 0), allows_oom: bits & 2 != 0 }
    }

    /// Returns whether the code may write. `may_write` is false for the commands with `_RO`.
    pub(super) fn permit(self, may_write: bool) -> Result<bool> {
        match self.writes {
            Some(true) if !may_write => {
                Err(Error::of("ERR Can not execute a script with write flag using *_ro command."))
            }
            writes => Ok(writes.unwrap_or(may_write)),
        }
    }
}

/// Splits a script into its flags and its code. The code keeps its line numbers.
pub(super) fn parse(source: &[u8]) -> Result<(Flags, &[u8])> {
    let (Some(options), code) = split(source)? else { return Ok((Flags::default(), source)) };
    let mut bits = 0;
    for word in options {
        let unknown = || format!("ERR Unknown lua shebang option: {}", shown(word));
        let flags = word.strip_prefix(b"flags=").ok_or_else(unknown)?.split(|byte| *byte == b',');
        for flag in flags.filter(|flag| !flag.is_empty()) {
            let unknown = || format!("ERR Unexpected flag in script shebang: {}", shown(flag));
            let bit = FLAG_NAMES.iter().position(|name| name.as_bytes() == flag);
            bits |= 1 << bit.ok_or_else(unknown)?;
        }
    }
    Ok((Flags::of_bits(bits), code))
}

/// Splits a library into its name and its code.
pub(super) fn parse_library(source: &[u8]) -> Result<(&[u8], &[u8])> {
    let (options, code) = split(source)?;
    let mut found = None;
    for word in options.ok_or(Error::of("ERR Missing library metadata"))? {
        let name = word.split_at_checked(5).filter(|it| it.0.eq_ignore_ascii_case(b"name="));
        if name.is_none_or(|(_, name)| found.replace(name).is_some()) {
            return Err(format!("ERR Invalid metadata value given: {}", shown(word)).into());
        }
    }
    match found {
        Some(name) if is_name(name) => Ok((name, code)),
        Some(_) => Err(format!("ERR Library {NAME_RULE}").into()),
        None => Err(Error::of("ERR Library name was not given")),
    }
}

/// Whether a library or a function may have this name.
pub(super) fn is_name(name: &[u8]) -> bool {
    (1..=256).contains(&name.len())
        && name.iter().all(|it| it.is_ascii_alphanumeric() || *it == b'_')
}

/// The words after `#!lua`, if the text has such a line, and the code.
fn split(source: &[u8]) -> Result<(Option<impl Iterator<Item = &[u8]>>, &[u8])> {
    // Luau would take a zero byte for the end, and ignore the rest of the script.
    if source.contains(&0) {
        return Err(Error::of("ERR a script cannot contain a zero byte: write \\0 in its strings"));
    }
    let Some(rest) = source.strip_prefix(b"#!") else { return Ok((None, source)) };
    let end = memchr::memchr(b'\n', rest).ok_or(Error::of("ERR Invalid script shebang"))?;
    let mut words = rest[..end].split(u8::is_ascii_whitespace);
    if let Some(engine) = words.next().filter(|engine| !engine.eq_ignore_ascii_case(b"lua")) {
        return Err(format!("ERR Could not find scripting engine '{}'", shown(engine)).into());
    }
    Ok((Some(words.filter(|word| !word.is_empty())), &rest[end..]))
}
