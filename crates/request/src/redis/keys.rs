//! How a Redis database is stored as ordinary keys. `docs/formats/redis.md` describes the bytes.
//!
//! ```text
//! {redis3}/NAME      the key NAME of database 3
//! {redis3}~p…        a page of a large collection, or a part of its journal
//! {redis3}~pt…       a timer: the clock or an alarm for the deadlines of fields
//! {redis3}~s…        a script
//! {redis-functions}~f…   the libraries of functions, which all databases share
//! {redis-functions}~r    the token of a revocation of libraries
//!
//! value   a string that does not begin with the marker
//!         marker(4)  00  string                                                         a string that begins with the marker
//!         marker(4)  kind(1)       elements(8)  content                                 a small collection
//!         marker(4)  80 + kind(1)  elements(8)  id(8)  bytes of pages(8)  checksum(4)   a collection with pages
//!         marker(4)  7f  content                                                        a page
//! ```
//!
//! (n): n bytes, little endian.

use core::fmt::NumBuffer;

use bytes::{Buf, BufMut, Bytes};
use ringfort_types::{NamespaceId, ShardId, shard_of_token, token_of};

/// The number of databases. They are numbered from 0.
pub const DATABASES: u32 = 256;
/// The number under which requests address the libraries of functions. No client can select it, and [`split`] does not know its tag.
pub const LIBRARIES: u32 = DATABASES;
/// The hash tag of the libraries.
pub const LIBRARIES_TAG: &str = "{redis-functions}";
/// The maximum length of the name of a key or a channel. The rest of a Ringfort key is left for the prefix.
pub const NAME_BYTES_MAX: usize = 4080;
/// What `MEMORY USAGE` counts for a key besides its name, its value and its pages: an estimate for the key's prefix, version and deadline.
pub const REPORTED_OVERHEAD_BYTES: u64 = 64;
/// The keys and channels of all databases begin with these bytes.
pub const PREFIX: &[u8] = b"{redis";
/// Follows the hash tag in the keys that clients name.
pub const NAMES: u8 = b'/';
/// Follows the hash tag in the keys of pages and scripts.
pub const INTERNAL: u8 = b'~';
/// Follows [`INTERNAL`] in the key of a page.
pub const PAGES: u8 = b'p';
/// Follows [`INTERNAL`] in the key of a timer. Timers sort among the pages, because they must not be separated from their hashes either.
pub const TIMERS: &[u8] = b"pt";
/// The timers: the clock of a database, the alarms of its hashes by their times, and those alarms by the names of the hashes.
pub const FIELD_CLOCK: &[u8] = b"ptc";
pub const FIELD_ALARMS: &[u8] = b"pta";
pub const FIELD_ALARMS_BY_NAME: &[u8] = b"ptn";
/// Follows [`INTERNAL`] in the key of a script.
pub const SCRIPTS: u8 = b's';
/// Follows [`INTERNAL`] in the key of the token with which a change of the libraries revokes their copies.
pub const REVOCATION: u8 = b'r';
/// Follows [`INTERNAL`] in the channel of a keyspace event.
pub const EVENTS: u8 = b'e';
/// Follows [`INTERNAL`] in a shard channel.
pub const SHARD_CHANNELS: u8 = b'c';
/// Every value that is not a plain string begins with these bytes. No UTF-8 text does.
pub const MARKER: &[u8; 4] = b"\xf5RF\x00";
/// Follows the marker in a string that begins with the marker.
pub const ESCAPED: u8 = 0;
/// Follows the marker in a page.
pub const PAGE: u8 = 0x7f;
/// Is added to the kind of a collection that has pages.
const PAGED: u8 = 0x80;
/// Is added to the length of a hash whose fields have deadlines. Version 0.4.0 then calls the hash damaged, and keeps its pages.
const WITH_DEADLINES: u64 = 1 << 63;
const HEX: &[u8; 16] = b"0123456789abcdef";

/// The hash tag with which all keys of a database begin, such as `{redis3}`. It decides the shard.
#[must_use]
pub fn tag(database: u32) -> Vec<u8> {
    // Most callers append a name.
    let mut tag = Vec::with_capacity(64);
    write_tag(database, |bytes| tag.put_slice(bytes));
    tag
}

/// Passes the parts of a [`tag`] to `write`.
#[inline]
pub fn write_tag(database: u32, mut write: impl FnMut(&[u8])) {
    if database == LIBRARIES {
        return write(LIBRARIES_TAG.as_bytes());
    }
    write(PREFIX);
    write(database.format_into(&mut NumBuffer::new()).as_bytes());
    write(b"}");
}

/// The Ringfort key of a Redis key or channel.
#[must_use]
pub fn key(database: u32, name: &[u8]) -> Bytes {
    [&tag(database)[..], &[NAMES], name].concat().into()
}

/// The Ringfort channel of a shard channel. Its permissions are those of the [`key`] with the same name.
#[must_use]
pub fn shard_channel(database: u32, name: &[u8]) -> Bytes {
    [&tag(database)[..], &[INTERNAL, SHARD_CHANNELS], name].concat().into()
}

/// The shard of a database, in a cluster with this many shards.
#[must_use]
pub fn shard_of(database: u32, shards: u32) -> ShardId {
    shard_of_token(token_of(NamespaceId::default(), &tag(database)), shards)
}

/// Splits a Ringfort key into its database and what follows the hash tag. `None`: the key has no tag of a database.
#[inline]
#[must_use]
pub fn split(key: &[u8]) -> Option<(u32, &[u8])> {
    let rest = key.strip_prefix(PREFIX)?;
    let (digits, rest) = match rest {
        [b'0'..=b'9', b'}', ..] => rest.split_at(1),
        [b'1'..=b'9', b'0'..=b'9', b'}', ..] => rest.split_at(2),
        [b'1'..=b'9', b'0'..=b'9', b'0'..=b'9', b'}', ..] => rest.split_at(3),
        _ => return None,
    };
    let database = digits.iter().fold(0, |number, digit| 10 * number + u32::from(digit - b'0'));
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
    /// Whether the collection is a hash in which some fields have deadlines. Expired fields count as elements until they are removed.
    pub has_deadlines: bool,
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

/// Identifies the pages of one collection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TreeId {
    pub database: u32,
    pub id: u64,
}

/// Whether a key whose value has this length can be a collection with pages.
#[inline]
#[must_use]
pub fn may_have_pages(key: &[u8], value_len: usize) -> bool {
    value_len == CollectionHead::PAGED_BYTES && is_name(key)
}

impl CollectionHead {
    /// The length of the whole value of a collection with pages.
    pub const PAGED_BYTES: usize = MARKER.len() + 1 + 8 + 8 + 8 + 4;

    /// Appends the head to a value.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_slice(MARKER);
        out.put_u8(self.kind as u8 | self.pages.map_or(0, |_| PAGED));
        out.put_u64_le(self.elements | if self.has_deadlines { WITH_DEADLINES } else { 0 });
        if let Some(Pages { id, bytes, checksum }) = self.pages {
            out.put_u64_le(id);
            out.put_u64_le(bytes);
            out.put_u32_le(checksum);
        }
    }

    /// Returns the head of a value, and the content that follows the head. `None`: the value is no well-formed collection.
    #[inline]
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
        let has_deadlines = kind == Kind::Hash && elements >= WITH_DEADLINES;
        let elements = if has_deadlines { elements - WITH_DEADLINES } else { elements };
        Some((Self { kind, elements, has_deadlines, pages }, rest))
    }
}

/// What follows [`INTERNAL`] in the key of a page. The root page has the number 0, and its name is a prefix of all others.
#[must_use]
pub fn page_name(id: u64, number: u64) -> Vec<u8> {
    let mut name = Vec::new();
    write_page_name(id, number, |bytes| name.put_slice(bytes));
    name
}

/// Passes the parts of a [`page_name`] to `write`.
#[inline]
pub fn write_page_name(id: u64, number: u64, mut write: impl FnMut(&[u8])) {
    // Computes all digits at once, because each access to a page needs its name.
    let hex = |value: u64| {
        let nibbles = value.to_be_bytes().map(|byte| [byte >> 4, byte & 15]);
        nibbles.map(|pair| pair.map(|it| it + if it < 10 { b'0' } else { b'a' - 10 }))
    };
    // The count of digits comes first, so that the pages of a queue are stored in their order.
    let digits = (u64::BITS - number.leading_zeros()).div_ceil(4) as usize;
    write(&[PAGES]);
    write(hex(id).as_flattened());
    if digits > 0 {
        write(&[HEX[digits % 16]]);
        write(&hex(number).as_flattened()[16 - digits..]);
    }
}

/// The database and the id of the collection to which a page belongs, and whether it is the root page. `None`: the key is no page's.
#[inline]
#[must_use]
pub fn page_of(key: &[u8]) -> Option<(u32, u64, bool)> {
    let (database, [INTERNAL, PAGES, digits @ ..]) = split(key)? else { return None };
    let is_hex = digits.iter().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
    let (id, number) = digits.split_at_checked(16).filter(|_| is_hex)?;
    Some((database, u64::from_str_radix(str::from_utf8(id).ok()?, 16).ok()?, number.is_empty()))
}

/// Whether a key is the clock or an alarm for the deadlines of fields.
#[inline]
#[must_use]
pub fn is_timer(key: &[u8]) -> bool {
    matches!(split(key), Some((_, [INTERNAL, name @ ..])) if name.starts_with(TIMERS))
}

/// Whether a key is the token of a revocation of libraries. The token is no data, and has a meaning only in its own cluster.
#[inline]
#[must_use]
pub fn is_revocation(key: &[u8]) -> bool {
    matches!(key.strip_prefix(LIBRARIES_TAG.as_bytes()), Some([INTERNAL, REVOCATION]))
}

/// The key of a database's clock for the deadlines of fields.
#[must_use]
pub fn field_clock(database: u32) -> Bytes {
    [&tag(database)[..], &[INTERNAL], FIELD_CLOCK].concat().into()
}

/// Whether a key is a clock for the deadlines of fields. Its own deadline only measures time, so it is never evicted.
#[inline]
#[must_use]
pub fn is_field_clock(key: &[u8]) -> bool {
    matches!(split(key), Some((_, [INTERNAL, name @ ..])) if name == FIELD_CLOCK)
}

/// Whether a key belongs to the journal of a collection, or is a later part of a page. Such a key needs feature level 8.
#[must_use]
pub fn needs_journals(key: &[u8]) -> bool {
    // The number of a page has at most 12 digits, and follows the id and the count of its digits.
    page_of(key).is_some() && split(key).is_some_and(|(_, name)| name.len() > 2 + 16 + 1 + 12)
}

/// Why the key API must not write this key, or must not store this value under any key. `None`: the write is harmless to Redis.
#[inline]
#[must_use]
pub fn write_fault(key: &[u8], value: Option<&[u8]>) -> Option<&'static str> {
    if page_of(key).is_some() {
        return Some(
            "the key is a page of a large Redis collection, and writing or deleting it would destroy that collection. Use Redis commands to change the collection, or delete the collection's own key, which frees its pages",
        );
    }
    if is_timer(key) {
        return Some(
            "the key measures the times to live of the fields of Redis hashes, and writing or deleting it would change when those fields expire. The key is removed after the last of those fields",
        );
    }
    // A range delete needs no such rule. It takes turns with the rounds, and a change that misses its token begins again.
    if is_revocation(key) {
        return Some(
            "the key belongs to a change of the Redis libraries, and writing it could let a replaced function run again. Leave the key out. The next replacement or deletion of a library removes the key",
        );
    }
    let (head, _) = CollectionHead::decode(value?)?;
    if head.has_deadlines {
        return Some(
            "the value is a Redis hash whose fields expire by the clock of its own database. Move the hash with the Redis command RENAME, or copy its database with `ringfort backup` or `ringfort redis export`",
        );
    }
    head.pages.map(|_| {
        "the value only refers to the pages of a large Redis collection, and does not contain its elements. Move the collection with the Redis command RENAME, or copy its database with `ringfort backup`"
    })
}

/// What follows the marker in the value of a page. `None`: the value is no page.
#[must_use]
pub fn page_content(value: &[u8]) -> Option<&[u8]> {
    value.strip_prefix(MARKER)?.strip_prefix(&[PAGE])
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
        let alarm = [&b"{redis255}~"[..], FIELD_ALARMS_BY_NAME, &[0; NAME_BYTES_MAX]].concat();
        assert!(alarm.len() <= ringfort_types::limits::KEY_BYTES_MAX);
        assert!(is_timer(&alarm) && page_of(&alarm).is_none());
        let root = [&b"{redis7}~"[..], &page_name(0xab, 0)].concat();
        assert_eq!((page_of(&root), is_name(&root)), (Some((7, 0xab, true)), false));
    }
}
