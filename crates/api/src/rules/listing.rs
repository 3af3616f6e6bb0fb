//! Listings: the bounds of a range, and the step from one page to the next.

use std::fmt::Display;

use bytes::Bytes;
use ringfort_request::{Code, Page, Refusal};
use ringfort_types::Key;
use ringfort_types::limits::KEY_BYTES_MAX;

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
