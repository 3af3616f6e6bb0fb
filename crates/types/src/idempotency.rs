//! The two forms of an idempotency key: plain, as in `k1`, or as a string of HTTP structured fields, as in `"k1"`.
//!
//! Both forms are the same key. Keys are sent and stored in the form in which they arrived, and stored entries are applied by
//! comparing the bytes. So the leader looks for both forms before it proposes a write.
//!
//! # Sources
//! draft-ietf-httpapi-idempotency-key-header, which has a string; RFC 8941, section 3.3.3, for what a string is.

use std::borrow::Cow;

use crate::limits::IDEMPOTENCY_KEY_BYTES_MAX;

const QUOTE: u8 = b'"';
const ESCAPE: u8 = b'\\';

/// Why a key that begins with a quote is not a valid string.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum QuoteError {
    /// The closing quote is missing.
    #[error("begins with a quote and has no closing quote")]
    Open,
    /// Other characters follow the string.
    #[error("has characters after its closing quote")]
    Behind,
    /// Only quotes and backslashes can be escaped.
    #[error("has a backslash inside the quotes that precedes neither a quote nor a backslash")]
    Escape,
}

/// Returns the key without quotes and escapes.
///
/// # Errors
/// The text begins with a quote and is not a valid string.
pub fn unquoted(written: &[u8]) -> Result<Cow<'_, [u8]>, QuoteError> {
    let Some(mut rest) = written.strip_prefix(&[QUOTE]) else { return Ok(Cow::Borrowed(written)) };
    let mut key = Vec::with_capacity(rest.len());
    while let Some((byte, following)) = rest.split_first() {
        rest = following;
        match (*byte, rest.split_first()) {
            (QUOTE, None) => return Ok(Cow::Owned(key)),
            (QUOTE, Some(_)) => return Err(QuoteError::Behind),
            (ESCAPE, Some((escaped, following))) if [QUOTE, ESCAPE].contains(escaped) => {
                key.push(*escaped);
                rest = following;
            }
            (ESCAPE, Some(_)) => return Err(QuoteError::Escape),
            (byte, _) => key.push(byte),
        }
    }
    Err(QuoteError::Open)
}

/// Returns the other form of the same key: `"k1"` for `k1`, and `k1` for `"k1"`. `None` if nodes would refuse it.
#[must_use]
pub fn written_otherwise(written: &[u8]) -> Option<Vec<u8>> {
    let other = match unquoted(written).ok()? {
        Cow::Owned(key) => key,
        Cow::Borrowed(key) => {
            let mut quoted = vec![QUOTE];
            for byte in key {
                if [QUOTE, ESCAPE].contains(byte) {
                    quoted.push(ESCAPE);
                }
                quoted.push(*byte);
            }
            quoted.push(QUOTE);
            return Some(quoted).filter(|quoted| quoted.len() <= IDEMPOTENCY_KEY_BYTES_MAX);
        }
    };
    // A plain key that begins with a quote would be parsed as a string.
    Some(other).filter(|key| key.first().is_some_and(|first| *first != QUOTE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_the_same_with_quotes_and_without() {
        for (written, key, other) in [
            ("k1", "k1", Some(r#""k1""#)),
            (r#""k1""#, "k1", Some("k1")),
            (r#"a"b\c"#, r#"a"b\c"#, Some(r#""a\"b\\c""#)),
            (r#""a\"b\\c""#, r#"a"b\c"#, Some(r#"a"b\c"#)),
            // Without its quotes it would be another one.
            (r#""\"k1\"""#, r#""k1""#, None),
            (r#""""#, "", None),
        ] {
            assert_eq!(unquoted(written.as_bytes()).unwrap(), key.as_bytes(), "{written}");
            let found = written_otherwise(written.as_bytes());
            assert_eq!(found.as_deref(), other.map(str::as_bytes), "{written}");
        }
        let longest = "k".repeat(IDEMPOTENCY_KEY_BYTES_MAX);
        assert_eq!(written_otherwise(longest.as_bytes()), None, "no node takes it in quotes");
    }

    #[test]
    fn what_begins_with_a_quote_is_a_string_or_refused() {
        for (written, why) in [
            (r#"""#, QuoteError::Open),
            (r#""k1"#, QuoteError::Open),
            (r#""k1\""#, QuoteError::Open),
            (r#""k1\"#, QuoteError::Open),
            (r#""k1";a=1"#, QuoteError::Behind),
            (r#""k"1""#, QuoteError::Behind),
            (r#""k\1""#, QuoteError::Escape),
        ] {
            assert_eq!(unquoted(written.as_bytes()), Err(why), "{written}");
            assert_eq!(written_otherwise(written.as_bytes()), None, "{written}");
        }
    }
}
