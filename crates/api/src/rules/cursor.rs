//! Cursors of listings: where a page ended, and a checksum that ties it to the parameters it came from.
//!
//! ```text
//! base64url without padding of
//!   0        1                          9
//!   ├ format ┼ checksum, little endian ─┼ last key of the page …
//!
//! checksum = XXH3-64, seed 0, over
//!   format · flags · limit (8) · len (4) prefix · len (4) start · len (4) end · [len (4) delimiter] · last key
//!   flags: bit 0 keys_only, bit 1 stale, bit 2 base64, bit 3 there is an end, bit 4 a delimiter, bit 5 a count or a dry run,
//!   bit 6 reverse, bit 7 a delete; numbers little endian
//! ```
//!
//! Frozen: a cursor outlives restarts, and moves of shards, as it names no place but a key. The checksum is no secret: who
//! forges a cursor can list what they could have listed anyway.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use ringfort_request::{Code, Consistency, List, Refusal};
use ringfort_types::Key;
use xxhash_rust::xxh3::Xxh3;

const FORMAT: u8 = 1;
const HEADER_BYTES: usize = 9;

/// The parameters of a page that are not part of its [`List`].
#[derive(Clone, Debug, Default)]
pub(crate) struct Form {
    pub(crate) base64: bool,
    /// Empty: none.
    pub(crate) delimiter: Bytes,
    pub(crate) is_count: bool,
    pub(crate) is_delete: bool,
}

/// The cursor behind a page that ended with this key.
pub(crate) fn write(list: &List, form: &Form, last: &Key) -> String {
    let key = last.as_bytes();
    let mut token = Vec::with_capacity(HEADER_BYTES + key.len());
    token.push(FORMAT);
    token.extend_from_slice(&checksum(list, form, key).to_le_bytes());
    token.extend_from_slice(key);
    URL_SAFE_NO_PAD.encode(token)
}

/// The key behind which a page goes on.
pub(crate) fn read(list: &List, form: &Form, cursor: &[u8]) -> Result<Key, Refusal> {
    let bad = |detail| Refusal::new(Code::InvalidArgument, detail);
    let (sum, key) =
        decode(cursor).ok_or_else(|| bad("the cursor is not a cursor of this server"))?;
    if sum != checksum(list, form, key.as_bytes()) {
        let detail = "the cursor came with other parameters than these; all others stay as they were on the first page";
        return Err(bad(detail));
    }
    Ok(key)
}

/// The key in a cursor that a node has given to a router.
///
/// # Errors
/// It is malformed.
pub fn key_of_cursor(cursor: &str) -> Result<Key, Refusal> {
    let malformed =
        || Refusal::unknown(Code::Internal, "a node has answered with a malformed cursor");
    decode(cursor.as_bytes()).map(|(_, key)| key).ok_or_else(malformed)
}

fn decode(cursor: &[u8]) -> Option<(u64, Key)> {
    let token = URL_SAFE_NO_PAD.decode(cursor).ok()?;
    let ([FORMAT, sum @ ..], key) = token.split_first_chunk::<HEADER_BYTES>()? else { return None };
    Some((u64::from_le_bytes(*sum), Key::new(key.to_vec()).ok()?))
}

fn checksum(list: &List, form: &Form, last: &[u8]) -> u64 {
    let flags = u8::from(list.keys_only)
        | u8::from(list.consistency == Consistency::Stale) << 1
        | u8::from(form.base64) << 2
        | u8::from(list.end.is_some()) << 3
        | u8::from(!form.delimiter.is_empty()) << 4
        | u8::from(form.is_count) << 5
        | u8::from(list.reverse) << 6
        | u8::from(form.is_delete) << 7;
    let mut hasher = Xxh3::new();
    hasher.update(&[FORMAT, flags]);
    hasher.update(&(list.limit as u64).to_le_bytes());
    let bounds = [&list.prefix[..], &list.start, list.end.as_deref().unwrap_or_default()];
    for part in bounds.into_iter().chain(Some(&form.delimiter[..]).filter(|it| !it.is_empty())) {
        // Parts of a URL are far shorter than 4 GiB.
        hasher.update(&u32::try_from(part.len()).unwrap_or(u32::MAX).to_le_bytes());
        hasher.update(part);
    }
    hasher.update(last);
    hasher.digest()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn list() -> List {
        List {
            prefix: Bytes::from_static(b"p"),
            start: Bytes::from_static(b"pa"),
            end: None,
            after: None,
            limit: 100,
            bytes_max: 1,
            keys_only: false,
            consistency: Consistency::Linearizable,
            reverse: false,
            of_streams: false,
            max_staleness: None,
        }
    }

    #[test]
    fn the_format_is_frozen() {
        let cursor = write(&list(), &Form::default(), &Key::new("pab").unwrap());
        assert_eq!(cursor, FROZEN);
    }
    const FROZEN: &str = "AY9B3T2FSlG1cGFi";

    #[test]
    fn every_parameter_counts() {
        let key = Key::new("pab").unwrap();
        let cursor = write(&list(), &Form::default(), &key);
        assert_eq!(read(&list(), &Form::default(), cursor.as_bytes()), Ok(key));
        let others = [
            List { prefix: Bytes::from_static(b"q"), ..list() },
            List { prefix: Bytes::from_static(b"pp"), start: Bytes::from_static(b"a"), ..list() },
            List { start: Bytes::new(), ..list() },
            List { end: Some(Bytes::new()), ..list() },
            List { limit: 101, ..list() },
            List { keys_only: true, ..list() },
            List { reverse: true, ..list() },
            List { consistency: Consistency::Stale, ..list() },
        ];
        for other in others {
            let refusal = read(&other, &Form::default(), cursor.as_bytes()).unwrap_err();
            assert!(refusal.detail.contains("other parameters"), "{other:?}");
        }
        for other in [
            Form { base64: true, ..Form::default() },
            Form { delimiter: "/".into(), ..Form::default() },
            Form { is_count: true, ..Form::default() },
            Form { is_delete: true, ..Form::default() },
        ] {
            assert!(read(&list(), &other, cursor.as_bytes()).is_err());
        }
    }

    proptest! {
        #[test]
        fn any_key_comes_back_and_no_other_text_is_a_cursor(
            key in proptest::collection::vec(any::<u8>(), 1..300),
            noise: Vec<u8>,
        ) {
            let key = Key::new(key).unwrap();
            let mut cursor = write(&list(), &Form::default(), &key).into_bytes();
            prop_assert_eq!(read(&list(), &Form::default(), &cursor), Ok(key));
            let last = cursor.len() - 1;
            cursor[last] = if cursor[last] == b'A' { b'Q' } else { b'A' };
            prop_assert!(read(&list(), &Form::default(), &cursor).is_err());
            prop_assert!(read(&list(), &Form::default(), &noise).is_err());
        }
    }
}
