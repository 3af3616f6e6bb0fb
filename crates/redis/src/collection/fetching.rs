//! Lets the disk read many pages at once for one command.

use ringfort_request::redis::Obstacle;

use crate::db::Db;
use crate::error::{Error, Result};

/// The most pages that one attempt of a command asks the disk for.
pub(super) const FETCHES_MAX: usize = 256;

/// Visits items, and continues after those that wait for the disk. The disk then reads many pages at once, and not one in each attempt.
pub(crate) fn fetching_together<T>(
    items: impl IntoIterator<Item = T>,
    mut visit: impl FnMut(T) -> Result<()>,
) -> Result<()> {
    let mut fetches = 0;
    for item in items {
        match visit(item) {
            Err(Error::Obstacle(Obstacle::Fetch)) if fetches < FETCHES_MAX => fetches += 1,
            result => result?,
        }
    }
    if fetches == 0 { Ok(()) } else { Err(Obstacle::Fetch.into()) }
}

/// Like [`fetching_together`], but the disk also reads many pages at once for a long program. Such a program has no further attempt, so it
/// repeats the visits that have missed a page.
pub(crate) fn fetching_in_any_order<T>(
    db: &mut Db<'_>,
    items: impl IntoIterator<Item = T>,
    mut visit: impl FnMut(&mut Db<'_>, &T) -> Result<()>,
) -> Result<()> {
    /// After so many misses of one item, the cache is probably too small for the pages of all waiting items.
    const MISSES_MAX: u32 = 16;
    if !db.is_long() {
        return fetching_together(items, |item| visit(db, &item));
    }
    let (mut items, mut waiting) = (items.into_iter().map(|item| (item, 0)).fuse(), Vec::new());
    loop {
        for (item, misses) in std::mem::take(&mut waiting).into_iter().chain(&mut items) {
            db.running.is_probing = misses < MISSES_MAX;
            let result = visit(db, &item);
            db.running.is_probing = false;
            match result {
                Err(Error::Obstacle(Obstacle::Fetch)) => waiting.push((item, misses + 1)),
                result => result?,
            }
            if waiting.len() == FETCHES_MAX {
                break;
            }
        }
        // This visit pauses the program while the disk reads.
        let Some((last, _)) = waiting.pop() else { return Ok(()) };
        visit(db, &last)?;
    }
}
