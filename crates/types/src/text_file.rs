//! Text files as editors and shells save them.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8};

/// Why bytes with a zero among them are refused, as the rest of a sentence about them.
pub const ZERO_BYTES: &str =
    "contains zero bytes (NUL), like UTF-16 without a byte-order mark or UTF-32: save it as UTF-8";
const MALFORMED: &str = "is neither UTF-8 nor UTF-16 with a byte-order mark: save it as UTF-8";

/// Bytes that are not text. The error contains nothing of the content, which may be a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotText {
    /// The line of the fault, from 1.
    pub line: usize,
    /// The rest of a sentence about the file.
    pub cause: &'static str,
}

/// Decodes UTF-8, or the encoding that a byte-order mark names. The mark is dropped, and UTF-8 is not copied.
///
/// # Errors
/// The bytes are malformed, or the text contains a zero.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    let (text, _, is_malformed) = UTF_8.decode(bytes);
    let (offset, cause) = match text.find('\0') {
        Some(offset) => (offset, ZERO_BYTES),
        None if is_malformed => (text.find(char::REPLACEMENT_CHARACTER).unwrap_or(0), MALFORMED),
        None => return Ok(text),
    };
    Err(NotText { line: line_at(&text, offset), cause })
}

/// Whether the bytes begin with a byte-order mark. Without a mark, [`decode`] only validates them.
#[must_use]
pub fn has_mark(bytes: &[u8]) -> bool {
    Encoding::for_bom(bytes).is_some()
}

/// The line of a byte offset, from 1.
#[must_use]
pub fn line_at(text: &str, offset: usize) -> usize {
    1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count()
}

/// The only line of a file with a password or a token. Empty lines do not count; spaces in the line do.
///
/// # Errors
/// The cause, as the rest of a sentence about the file.
pub fn only_line(bytes: &[u8]) -> Result<String, &'static str> {
    let text = decode(bytes).map_err(|error| error.cause)?;
    let mut lines = text.split(['\r', '\n']).filter(|line| !line.trim().is_empty());
    match (lines.next(), lines.next()) {
        (Some(line), None) => Ok(line.to_owned()),
        (None, _) => Err("is empty"),
        (Some(_), Some(_)) => Err("has more than one line"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str) -> [Vec<u8>; 2] {
        [u16::to_le_bytes, u16::to_be_bytes]
            .map(|unit| text.encode_utf16().flat_map(unit).collect())
    }

    #[test]
    fn a_password_is_the_same_however_it_was_saved() {
        for text in ["pä ss", "pä ss\n", "pä ss\r\n", "\r\npä ss\r \n\n"] {
            let marked = format!("\u{feff}{text}");
            let [little, big] = utf16(&marked);
            for bytes in [text.as_bytes(), marked.as_bytes(), &little, &big] {
                assert_eq!(only_line(bytes).as_deref(), Ok("pä ss"), "{bytes:?}");
            }
        }
        assert_eq!(only_line(b" \n"), Err("is empty"));
        assert_eq!(only_line(b"a\nb"), Err("has more than one line"));
    }

    #[test]
    fn utf_8_is_not_copied() {
        for text in ["ä\u{fffd}", "\u{feff}ä\u{fffd}"] {
            assert!(matches!(decode(text.as_bytes()), Ok(Cow::Borrowed("ä\u{fffd}"))));
        }
    }

    #[test]
    fn what_is_not_text_is_refused_with_its_line() {
        let [little, big] = utf16("pä ss");
        for (bytes, line, cause) in [
            (&b"a\np\xe4ss"[..], 2, MALFORMED),
            (b"\xef\xbb\xbf\xff", 1, MALFORMED),
            (b"\xff\xfea", 1, MALFORMED),
            (b"\xff\xfe\n\0\0\xd8", 2, MALFORMED),
            (&little, 1, ZERO_BYTES),
            (&big, 1, ZERO_BYTES),
            (b"\xff\xfe\0\0a\0\0\0", 1, ZERO_BYTES),
        ] {
            assert_eq!(decode(bytes), Err(NotText { line, cause }), "{bytes:?}");
        }
    }
}
