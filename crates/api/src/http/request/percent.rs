//! Percent-decoding, strict: `%` must be followed by two hexadecimal digits, `+` is a plus, and what was decoded is never
//! decoded again.

use std::borrow::Cow;

use bytes::Bytes;
use percent_encoding::percent_decode_str;

/// A `%` that no two hexadecimal digits follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BadEscape {
    /// Offset of the `%` in the undecoded text.
    pub(crate) at: usize,
}

/// Decodes once. The library would keep a malformed escape as it is, which would name another key.
pub(crate) fn decode(raw: &str) -> Result<Bytes, BadEscape> {
    let is_escape = |at: &usize| {
        raw.as_bytes().get(at + 1..at + 3).is_some_and(|two| two.iter().all(u8::is_ascii_hexdigit))
    };
    match memchr::memchr_iter(b'%', raw.as_bytes()).find(|at| !is_escape(at)) {
        Some(at) => Err(BadEscape { at }),
        None => Ok(Cow::from(percent_decode_str(raw)).into_owned().into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_once_and_strictly() {
        for (raw, decoded) in [
            ("plain/key", Ok(&b"plain/key"[..])),
            ("a+b", Ok(b"a+b")),
            ("a%2Bb%2fc", Ok(b"a+b/c")),
            ("%2541", Ok(b"%41")),
            ("%00%fF", Ok(b"\x00\xff")),
            ("100%", Err(BadEscape { at: 3 })),
            ("a%4", Err(BadEscape { at: 1 })),
            ("%41%zz", Err(BadEscape { at: 3 })),
            ("%+1", Err(BadEscape { at: 0 })),
        ] {
            assert_eq!(decode(raw).as_deref().map_err(|e| *e), decoded, "{raw}");
        }
    }
}
