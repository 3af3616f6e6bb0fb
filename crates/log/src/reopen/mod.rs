//! Reopens a log, reports its content and any damage, and starts a new segment.
//!
//! 1. Find the newest complete segment, where it ends, and which part of it is proven durable.
//! 2. Follow its headers back to the oldest segment in use. Read all batches in order and rebuild
//!    the groups. [`replay`] describes how damage is handled.
//! 3. Everything after the last proven offset may be only in the page cache. Start a new segment
//!    whose opening contains the states of all groups and the entries of that part, and sync it
//!    before anything else happens.
//! 4. Recycle or delete unused segments later, in the background.
//!
//! A power loss at any point leaves what the next start needs: a segment counts only when its
//! opening is complete, and nothing that it replaces is changed before that.

mod history;
mod location;
mod payload;
mod reader;
mod reads;
mod replay;
mod resume;
mod scan;
mod slots;
mod survey;

use ringfort_disk::Disk;
use ringfort_types::Monotonic;

use crate::{FileLog, LogError, LogOptions, ReopenedLog};
pub use payload::load_payloads_of;
use reads::Reads;

/// Opens the log in a data directory, or creates one. When it returns, the log accepts submissions,
/// and everything that it found is durable in a new segment. Files that do not belong to the log are
/// not touched.
///
/// # Errors
/// See [`LogError`]. Damage is not an error: [`ReopenedLog`] reports it for each group. Unreadable
/// places are damage too, unless there are many.
pub fn reopen(
    disk: &mut dyn Disk,
    options: LogOptions,
    now: Monotonic,
) -> Result<(FileLog, ReopenedLog), LogError> {
    options.check()?;
    let files = history::segments(disk)?;
    let mut reads = Reads::new(disk);
    let history = history::find(&mut reads, &files, options.salt)?;
    let read = history::read(&mut reads, &history, &options)?;
    resume::resume(disk, options, now, &files, read)
}

/// Reads the log like [`reopen()`], and changes nothing. The newest entries may be only in the page cache.
///
/// # Errors
/// See [`reopen()`].
pub fn inspect(disk: &mut dyn Disk, options: &LogOptions) -> Result<ReopenedLog, LogError> {
    let files = history::segments(disk)?;
    let mut reads = Reads::new(disk);
    let history = history::find(&mut reads, &files, options.salt)?;
    let read = history::read(&mut reads, &history, options)?;
    Ok(resume::resolve_only(options, &files, read))
}
