//! The delete of a range: which bounds are accepted, and which prefix its permission has to cover.

use bytes::Bytes;
use ringfort_request::redis::keys::{self, INTERNAL, NAMES, PAGES};
use ringfort_request::{Code, DeleteRange, Identity, Refusal, end_of_prefix, successor};
use ringfort_types::Key;
use ringfort_types::limits::KEY_BYTES_MAX;

use super::listing::bound;

/// About so many keys are deleted by one request.
const KEYS_MAX: usize = 8192;

/// What a client has asked for.
pub(crate) struct Asked {
    pub(crate) prefix: Bytes,
    pub(crate) start: Bytes,
    pub(crate) end: Option<Bytes>,
    pub(crate) all: bool,
    pub(crate) dry_run: bool,
    /// The request has the form in which a router passes on a range (`docs/formats/gateway.md`). Its `start` may be the position of a
    /// cursor.
    pub(crate) is_forwarded: bool,
}

impl Asked {
    /// The request. A bound that is empty by mistake must not delete more than was meant.
    pub(crate) fn check(self, identity: Identity) -> Result<DeleteRange, Refusal> {
        let Self { prefix, start, end, all, dry_run, is_forwarded } = self;
        let is_everything = prefix.is_empty() && start.is_empty() && end.is_none();
        let mistake = match (is_everything, all) {
            _ if end.as_ref().is_some_and(Bytes::is_empty) => {
                "end is empty: leave it out to delete up to the last key"
            }
            (true, false) => {
                "the range has neither prefix, start nor end: set all to delete all keys"
            }
            (false, true) => "all excludes prefix, start and end",
            _ => {
                let (prefix, start) = (bound(prefix, "prefix")?, bound(start, "start")?);
                let end = end.map(|end| bound(end, "end")).transpose()?;
                // A cursor's position is the successor of a key. The earlier parts have deleted the keys before it.
                let is_resumed =
                    is_forwarded && (start.ends_with(&[0]) || start.len() == KEY_BYTES_MAX);
                check_pages(&prefix, if is_resumed { &[] } else { &start[..] }, end.as_deref())?;
                return Ok(DeleteRange {
                    prefix,
                    start,
                    end,
                    keys_max: KEYS_MAX,
                    dry_run,
                    identity,
                });
            }
        };
        Err(Refusal::not_applied(Code::InvalidArgument, mistake))
    }
}

/// The refusal of a bound that a request names without a value.
pub(crate) fn empty_bound(name: &str) -> Refusal {
    let detail = format!(
        "{name} is empty or null, which would widen the delete: leave {name} out if the range has no such bound, or set all to \
         delete all keys"
    );
    Refusal::not_applied(Code::InvalidArgument, detail)
}

/// Refuses a range that has pages of a Redis database, but not all keys that may own those pages. The keys sort before the pages, so
/// only the database in which the range begins can be divided in that way.
fn check_pages(prefix: &[u8], start: &[u8], end: Option<&[u8]>) -> Result<(), Refusal> {
    let Some((database, first)) = keys::split(prefix.max(start)) else { return Ok(()) };
    let pages = [&keys::tag(database)[..], &[INTERNAL, PAGES]].concat();
    let has_pages = first < &[INTERNAL, PAGES + 1][..]
        && (pages.starts_with(prefix) || prefix.starts_with(&pages))
        && end.is_none_or(|end| end > &pages[..]);
    if !has_pages || first <= &[NAMES][..] {
        return Ok(());
    }
    let detail = format!(
        "the range covers the pages of Redis database {database} but not all of its keys, so the delete would destroy large collections. \
         Use the prefix {{redis{database}}} for the whole database, or a prefix that begins with {{redis{database}}}/ for some of its \
         keys, whose pages are then freed in the background"
    );
    Err(Refusal::not_applied(Code::InvalidArgument, detail))
}

/// The rest of a delete behind a key.
pub(crate) fn after(delete: DeleteRange, last: Option<&Key>) -> Result<DeleteRange, Refusal> {
    let Some(last) = last else { return Ok(delete) };
    let no_key = || Refusal::not_applied(Code::InvalidArgument, "no key follows this position");
    Ok(DeleteRange { start: delete.start.max(successor(last).ok_or_else(no_key)?), ..delete })
}

/// The longest prefix that all keys of the range have.
pub(crate) fn common_prefix(delete: &DeleteRange) -> &[u8] {
    let DeleteRange { prefix, start, end: Some(end), .. } = delete else { return &delete.prefix };
    let shared = start.iter().zip(end).take_while(|(one, other)| one == other).count();
    // All keys from `a/` to `a0` begin with `a/`.
    let longer = start
        .get(..=shared)
        .filter(|longer| end_of_prefix(longer).is_some_and(|behind| *end <= behind));
    let of_bounds = longer.unwrap_or(&start[..shared]);
    if of_bounds.len() > prefix.len() { of_bounds } else { prefix }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn delete(
        prefix: &[u8],
        start: &[u8],
        end: Option<&[u8]>,
        all: bool,
    ) -> Result<DeleteRange, Refusal> {
        let bytes = Bytes::copy_from_slice;
        let (prefix, start, end) = (bytes(prefix), bytes(start), end.map(bytes));
        Asked { prefix, start, end, all, dry_run: false, is_forwarded: false }.check(Identity::None)
    }

    #[test]
    fn all_keys_are_deleted_only_on_purpose() {
        assert!(delete(b"", b"", None, true).is_ok());
        assert!(delete(b"", b"", None, false).is_err());
        assert!(delete(b"a", b"", None, true).is_err());
        assert!(delete(b"", b"a", Some(b""), false).is_err());
    }

    #[test]
    fn pages_of_redis_are_deleted_only_with_all_keys_of_their_database() {
        for (prefix, start, end, is_allowed) in [
            ("{redis3}", "", None, true),
            ("{redis", "", None, true),
            ("{redis3}/jobs", "", None, true),
            ("{redis3}/", "{redis3}/m", None, true),
            ("{redis3}~s", "", None, true),
            ("", "{redis3}/", Some("{redis3}~p5"), true),
            ("", "{redis3}/m", Some("{redis3}0"), true),
            ("", "{redis3}~q", None, true),
            ("{redis3}~", "", None, false),
            ("{redis3}~p00ab", "", None, false),
            ("{redis3}", "{redis3}/m", None, false),
            ("", "{redis3}/m", None, false),
            ("", "{redis3}~p1", Some("{redis3}~p2"), false),
        ] {
            let checked =
                delete(prefix.as_bytes(), start.as_bytes(), end.map(str::as_bytes), false);
            assert_eq!(checked.is_ok(), is_allowed, "{prefix} {start} {end:?}");
        }
    }

    #[test]
    fn a_forwarded_range_may_begin_inside_a_redis_database_only_at_a_cursor() {
        let forward = |start| {
            let (prefix, end) = ("{redis3}".into(), None);
            Asked { prefix, start, end, all: false, dry_run: false, is_forwarded: true }
                .check(Identity::None)
        };
        assert!(forward("{redis3}/m".into()).is_err());
        for length in [10, KEY_BYTES_MAX] {
            let last = Key::new(format!("{:m<length$}", "{redis3}/")).unwrap();
            assert!(forward(successor(&last).unwrap()).is_ok());
        }
    }

    #[test]
    fn bounds_within_a_prefix_need_only_its_permission() {
        for (start, end, common) in [("a/1", "a/5", "a/"), ("a/", "a0", "a/"), ("a/", "a1", "a")] {
            let delete = delete(b"", start.as_bytes(), Some(end.as_bytes()), false).unwrap();
            assert_eq!(common_prefix(&delete), common.as_bytes());
        }
    }

    fn text(lengths: std::ops::Range<usize>) -> impl Strategy<Value = Vec<u8>> {
        proptest::collection::vec(prop::sample::select(&[0, 1, 254, 255][..]), lengths)
    }

    proptest! {
        #[test]
        fn no_key_of_the_range_lacks_the_common_prefix(
            (prefix, start, end) in (text(0..2), text(0..4), text(1..4)),
            keys in proptest::collection::vec(text(1..5), 200),
        ) {
            let delete = delete(&prefix, &start, Some(&end), false).unwrap();
            for key in keys.iter().filter(|key| key.starts_with(&prefix) && start <= **key && **key < end) {
                prop_assert!(key.starts_with(common_prefix(&delete)));
            }
        }
    }
}
