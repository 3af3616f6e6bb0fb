//! The trace context of a request, as W3C Trace Context defines it.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

/// The headers of a trace context. They are passed on unchanged, except by a process that exports spans of its own.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trace {
    /// `traceparent`. Empty: there is no context.
    pub parent: Bytes,
    /// `tracestate`. Routers pass it to nodes. Nodes do not pass it to each other, because the first one exports all spans.
    pub state: Option<Arc<str>>,
}

/// The length of a `traceparent` of version 00, in bytes. Later versions begin with the same fields.
const TRACE_BYTES: usize = 55;
/// The maximum length of a `traceparent` of a later version, in bytes. Each open request stores one.
const TRACE_BYTES_MAX: usize = 256;

impl Trace {
    /// Parses a `traceparent`. The result is empty if it is malformed.
    ///
    /// Versions after 00 may have additional fields after a dash. If the text is too long, it is reduced to the fields of version 00.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Self {
        let Some((known, more)) = bytes.split_at_checked(TRACE_BYTES) else {
            return Self::default();
        };
        let is_hex =
            |part: &[u8]| part.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        let names = |part: &[u8]| is_hex(part) && part.iter().any(|byte| *byte != b'0');
        let version = &known[..2];
        // The specification forbids the version ff.
        let is_one = is_hex(version)
            && version != b"ff"
            && known[2] == b'-'
            && names(&known[3..35])
            && known[35] == b'-'
            && names(&known[36..52])
            && known[52] == b'-'
            && is_hex(&known[53..]);
        Self::from(match more {
            [] if is_one => Bytes::copy_from_slice(known),
            [b'-', ..] if is_one && version != b"00" => {
                if bytes.len() <= TRACE_BYTES_MAX {
                    Bytes::copy_from_slice(bytes)
                } else {
                    [b"00", &known[2..]].concat().into()
                }
            }
            _ => Bytes::new(),
        })
    }

    /// The fields of `traceparent`, if there is one.
    #[must_use]
    pub fn fields(&self) -> Option<TraceParent> {
        let field = |range| str::from_utf8(self.parent.get(range)?).ok();
        Some(TraceParent {
            trace_id: u128::from_str_radix(field(3..35)?, 16).ok()?,
            span_id: u64::from_str_radix(field(36..52)?, 16).ok()?,
            flags: u8::from_str_radix(field(53..55)?, 16).ok()?,
        })
    }
}

impl From<Bytes> for Trace {
    fn from(parent: Bytes) -> Self {
        Self { parent, state: None }
    }
}

/// The fields of a `traceparent`. It is displayed as one of version 00.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceParent {
    /// The trace. Never zero.
    pub trace_id: u128,
    /// The span of the caller. Never zero.
    pub span_id: u64,
    pub flags: u8,
}

impl TraceParent {
    /// The flag that says that the caller records its span.
    pub const SAMPLED: u8 = 1;
    /// The flag that says that the trace id is random.
    pub const RANDOM: u8 = 2;
}

impl fmt::Display for TraceParent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "00-{:032x}-{:016x}-{:02x}", self.trace_id, self.span_id, self.flags)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fields_of_any_version_are_written_as_version_00() {
        let fields = |text: &str| Trace::parse(text.as_bytes()).fields().map(|of| of.to_string());
        let known = "00-0af7651916cd43dd8448eb211c80319c-00ad6b7169203331-01";
        assert_eq!(fields(known).as_deref(), Some(known));
        assert_eq!(fields(&format!("cc{}-more", &known[2..])).as_deref(), Some(known));
        assert_eq!((fields(""), fields(&known.to_uppercase())), (None, None));
    }
}
