//! Listings: the bounds of a range, the listing that counts a range, and the step from one page to the next.

use std::fmt::Display;

use bytes::Bytes;
use ringfort_request::{Code, Consistency, DeleteRange, List, Page, Refusal};
use ringfort_types::Key;
use ringfort_types::limits::{KEY_BYTES_MAX, LIST_LIMIT_MAX, LIST_PAGE_BYTES_MAX};

/// Refuses a prefix, start or end that is longer than a key. `part` names it.
pub(crate) fn bound(bytes: Bytes, part: impl Display) -> Result<Bytes, Refusal> {
    if bytes.len() > KEY_BYTES_MAX {
        let detail =
            format!("{part} has {} bytes; the limit of a key is {KEY_BYTES_MAX}", bytes.len());
        return Err(Refusal::new(Code::TooLarge, detail));
    }
    Ok(bytes)
}

/// The key after which the next page begins. `None`: this is the last page.
pub(crate) fn continues_after(page: &Page) -> Result<Option<&Key>, Refusal> {
    match (page.more, page.items.last()) {
        (false, _) => Ok(None),
        (true, Some(last)) => Ok(Some(&last.key)),
        (true, None) => {
            Err(Refusal::new(Code::Internal, "a page without items says that more follow"))
        }
    }
}

/// The listing that counts a range.
pub(crate) fn counting(prefix: Bytes, start: Bytes, end: Bytes, consistency: Consistency) -> List {
    List {
        prefix,
        start,
        end: Some(end).filter(|end| !end.is_empty()),
        after: None,
        limit: LIST_LIMIT_MAX,
        bytes_max: LIST_PAGE_BYTES_MAX,
        keys_only: true,
        consistency,
        reverse: false,
        of_streams: false,
        max_staleness: None,
    }
}

/// The listing that counts what a delete would remove.
pub(crate) fn keys_of(delete: &DeleteRange) -> List {
    let (prefix, start, end) = (delete.prefix.clone(), delete.start.clone(), delete.end.clone());
    counting(prefix, start, end.unwrap_or_default(), Consistency::Linearizable)
}
