//! The bytes that all keys of a leaf have in common. The leaf stores them once, and stores only the remaining bytes of each key, which
//! are that key's *own* bytes.
//!
//! Neighbouring keys usually share a prefix. Keys that are ordered by a time differ early, in the last bytes of that time, and then agree
//! again. So a template can also have an *infix*, which begins at a fixed offset:
//!
//! ```text
//!  02 00 00 01 9b 3c 5e   71 0a   00 00 00 00 {redis0}/session:   4f2a
//!  02 00 00 01 9b 3c 5e   72 e4   00 00 00 00 {redis0}/session:   09c1
//!  └────── prefix ────┘   └own┘   └────────── infix ──────────┘   └own┘
//! ```

use std::cmp::Ordering;

/// An infix follows the first byte of a key and a number of 64 bits.
const INFIX_START: usize = 9;

/// A template covers no byte of a key after this many. That limits how much a leaf grows when its template becomes shorter.
pub(super) const TEMPLATE_BYTES_MAX: usize = 128;

/// The common bytes of some keys. The infix is empty unless the prefix ends before [`INFIX_START`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Template<'a> {
    pub(super) prefix: &'a [u8],
    pub(super) infix: &'a [u8],
}

impl<'a> Template<'a> {
    /// The longest template that fits `key` and `count` sorted keys. `write` puts the key at a position into a buffer.
    pub(super) fn covering(
        key: &'a [u8],
        count: usize,
        write: impl Fn(usize, &mut Vec<u8>),
    ) -> Self {
        let mut prefix = &key[..key.len().min(TEMPLATE_BYTES_MAX)];
        let (mut infix, mut other) = (from_infix(prefix), Vec::new());
        // All sorted keys have the prefix that the first and the last one share.
        for position in (0..count).take(1).chain(count.checked_sub(1)) {
            write(position, &mut other);
            prefix = &prefix[..common_len(prefix, &other)];
        }
        if prefix.len() >= INFIX_START {
            infix = &[];
        }
        for position in 0..count {
            if infix.is_empty() {
                break;
            }
            write(position, &mut other);
            infix = &infix[..common_len(infix, from_infix(&other))];
        }
        Self { prefix, infix }
    }

    /// The number of common bytes.
    pub(super) fn len(self) -> usize {
        self.prefix.len() + self.infix.len()
    }

    /// Whether a key has the common bytes.
    pub(super) fn fits(self, key: &[u8]) -> bool {
        key.starts_with(self.prefix)
            && (self.infix.is_empty() || from_infix(key).starts_with(self.infix))
    }

    /// The own bytes of a key that fits, in two parts.
    pub(super) fn own(self, key: &[u8]) -> [&[u8]; 2] {
        let (before, rest) = key[self.prefix.len()..].split_at(self.gap());
        [before, &rest[self.infix.len()..]]
    }

    /// Replaces the content of `key` with the key that has these own bytes.
    #[inline]
    pub(super) fn join(self, own: &[u8], key: &mut Vec<u8>) {
        let (before, after) = own.split_at(self.gap());
        key.clear();
        key.reserve(self.len() + own.len());
        key.extend_from_slice(self.prefix);
        if !self.infix.is_empty() {
            key.extend_from_slice(before);
            key.extend_from_slice(self.infix);
        }
        key.extend_from_slice(after);
    }

    /// What follows the prefix in a key. The error tells how every key with the prefix compares to a key without it.
    #[inline]
    pub(super) fn strip(self, key: &[u8]) -> Result<&[u8], Ordering> {
        strip(self.prefix, key)
    }

    /// Compares the key that has these own bytes to another key, from which the prefix was [stripped](Self::strip).
    #[inline]
    pub(super) fn compare(self, own: &[u8], stripped: &[u8]) -> Ordering {
        if self.infix.is_empty() {
            return own.cmp(stripped);
        }
        let (before, after) = own.split_at(self.gap());
        let rest = strip(before, stripped).and_then(|rest| strip(self.infix, rest));
        rest.map_or_else(|order| order, |rest| after.cmp(rest))
    }

    /// The number of own bytes before the infix.
    #[inline]
    fn gap(self) -> usize {
        if self.infix.is_empty() { 0 } else { INFIX_START - self.prefix.len() }
    }
}

/// The length of the longest common prefix.
pub(super) fn common_len(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

fn from_infix(key: &[u8]) -> &[u8] {
    key.get(INFIX_START..).unwrap_or_default()
}

#[inline]
fn strip<'k>(part: &[u8], key: &'k [u8]) -> Result<&'k [u8], Ordering> {
    let (start, rest) = key.split_at(part.len().min(key.len()));
    match part.cmp(start) {
        Ordering::Equal => Ok(rest),
        order => Err(order),
    }
}
