//! How a Redis database is stored as ordinary keys. `docs/formats/redis.md` describes the bytes.
//!
//! ```text
//! {redis3}/NAME      the key NAME of database 3
//! {redis3}~p…        a page of a large collection
//! {redis3}~s…        a script
//!
//! value   a string that does not begin with the marker
//!         marker(4)  00  string                                                         a string that begins with the marker
//!         marker(4)  kind(1)       elements(8)  content                                 a small collection
//!         marker(4)  80 + kind(1)  elements(8)  id(8)  bytes of pages(8)  checksum(4)   a collection with pages
//!         marker(4)  7f  content                                                        a page
//! ```
//!
//! (n): n bytes, little endian.

use bytes::{Buf, BufMut, Bytes};
use ringfort_types::{NamespaceId, ShardId, shard_of_token, token_of};

/// The number of databases. They are numbered from 0.
pub const DATABASES: u32 = 256;
/// The maximum length of the name of a key or a channel. The rest of a Ringfort key is left for the prefix.
pub const NAME_BYTES_MAX: usize = 4080;
/// The keys and channels of all databases begin with these bytes.
pub const PREFIX: &[u8] = b"{redis";
/// Follows the hash tag in the keys that clients name.
pub const NAMES: u8 = b'/';
/// Follows the hash tag in the keys of pages and scripts.
pub const INTERNAL: u8 = b'~';
/// Follows [`INTERNAL`] in the key of a page.
pub const PAGES: u8 = b'p';
/// Follows [`INTERNAL`] in the key of a script.
pub const SCRIPTS: u8 = b's';
/// Every value that is not a plain string begins with these bytes. No UTF-8 text does.
pub const MARKER: &[u8; 4] = b"\xf5RF\x00";
/// Follows the marker in a string that begins with the marker.
pub const ESCAPED: u8 = 0;
/// Follows the marker in a page.
pub const PAGE: u8 = 0x7f;
/// Is added to the kind of a collection that has pages.
const PAGED: u8 = 0x80;

/// The hash tag with which all keys of a database begin, such as `{redis3}`. It decides the shard.
#[must_use]
pub fn tag(database: u32) -> Vec<u8> {
    format!("{{redis{database}}}").into_bytes()
}

/// The Ringfort key of a Redis key or channel.
#[must_use]
pub fn key(database: u32, name: &[u8]) -> Bytes {
    [&tag(database)[..], &[NAMES], name].concat().into()
}

/// The shard of a database, in a cluster with this many shards.
#[must_use]
pub fn shard_of(database: u32, shards: u32) -> ShardId {
    shard_of_token(token_of(NamespaceId::default(), &tag(database)), shards)
}

/// Splits a Ringfort key into its database and what follows the hash tag. `None`: the key has no tag of a database.
#[must_use]
pub fn split(key: &[u8]) -> Option<(u32, &[u8])> {
    let rest = key.strip_prefix(PREFIX)?;
    let (digits, rest) = rest.split_at(rest.iter().take(4).position(|byte| *byte == b'}')?);
    let is_plain = matches!(digits, [b'0'] | [b'1'..=b'9', ..]);
    let database: u32 = str::from_utf8(digits).ok().filter(|_| is_plain)?.parse().ok()?;
    (database < DATABASES).then(|| (database, &rest[1..]))
}

/// Whether a Ringfort key is a key that Redis clients can name.
#[inline]
#[must_use]
pub fn is_name(key: &[u8]) -> bool {
    matches!(split(key), Some((_, [NAMES, ..])))
}

/// The type of a Redis key. The numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    String = 0,
    Hash = 1,
    List = 2,
    Set = 3,
    SortedSet = 4,
    Stream = 5,
}

impl Kind {
    /// Every kind, in the order of their numbers.
    pub const ALL: [Self; 6] =
        [Self::String, Self::Hash, Self::List, Self::Set, Self::SortedSet, Self::Stream];

    /// The name in the reply to `TYPE`.
    #[must_use]
    pub fn name(self) -> &'static str {
        ["string", "hash", "list", "set", "zset", "stream"][self as usize]
    }
}

/// The beginning of the value of a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CollectionHead {
    pub kind: Kind,
    /// The number of elements, as clients count them.
    pub elements: u64,
    /// `None`: the content follows the head.
    pub pages: Option<Pages>,
}

/// The pages of a large collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pages {
    /// The random number that the keys of all pages share.
    pub id: u64,
    /// The size of the keys and values of all pages.
    pub bytes: u64,
    /// The checksum of the root page.
    pub checksum: u32,
}

impl CollectionHead {
    /// The length of the whole value of a collection with pages.
    pub const PAGED_BYTES: usize = MARKER.len() + 1 + 8 + 8 + 8 + 4;

    /// Appends the head to a value.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_slice(MARKER);
        out.put_u8(self.kind as u8 | self.pages.map_or(0, |_| PAGED));
        out.put_u64_le(self.elements);
        if let Some(Pages { id, bytes, checksum }) = self.pages {
            out.put_u64_le(id);
            out.put_u64_le(bytes);
            out.put_u32_le(checksum);
        }
    }

    /// Returns the head of a value, and the content that follows the head. `None`: the value is no well-formed collection.
    #[must_use]
    pub fn decode(value: &[u8]) -> Option<(Self, &[u8])> {
        let mut rest = value.strip_prefix(MARKER)?;
        let (tag, elements) = (rest.try_get_u8().ok()?, rest.try_get_u64_le().ok()?);
        let kind = *Kind::ALL.get(usize::from(tag & !PAGED)).filter(|it| **it != Kind::String)?;
        let pages = match tag & PAGED {
            0 => None,
            _ if value.len() != Self::PAGED_BYTES => return None,
            _ => Some(Pages {
                id: rest.get_u64_le(),
                bytes: rest.get_u64_le(),
                checksum: rest.get_u32_le(),
            }),
        };
        Some((Self { kind, elements, pages }, rest))
    }
}

/// What follows [`INTERNAL`] in the keys of all pages of one collection. The key of the root page has nothing more.
#[must_use]
pub fn pages_name(id: u64) -> Vec<u8> {
    format!("{}{id:016x}", char::from(PAGES)).into_bytes()
}

/// The database and the id of the collection to which a page belongs, and whether it is the root page. `None`: the key is no page's.
#[must_use]
pub fn page_of(key: &[u8]) -> Option<(u32, u64, bool)> {
    let (database, [INTERNAL, PAGES, rest @ ..]) = split(key)? else { return None };
    let (id, number) = rest.split_at_checked(16)?;
    let id = u64::from_str_radix(str::from_utf8(id).ok()?, 16).ok()?;
    Some((database, id, number.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_tags_of_databases_are_recognised() {
        assert_eq!(split(&key(255, b"a}b")), Some((255, &b"/a}b"[..])));
        assert_eq!(split(b"{redis0}"), Some((0, &b""[..])));
        for other in ["{redis256}/a", "{redis03}/a", "{redis+3}/a", "{redis}/a", "{redis3", "a"] {
            assert_eq!(split(other.as_bytes()), None, "{other}");
        }
        assert!(key(255, &[0; NAME_BYTES_MAX]).len() <= ringfort_types::limits::KEY_BYTES_MAX);
        let root = [&b"{redis7}~"[..], &pages_name(0xab)].concat();
        assert_eq!((page_of(&root), is_name(&root)), (Some((7, 0xab, true)), false));
    }
}
