//! Determines where the newest segment ends, and which part of it is proven durable.
//!
//! ```text
//!   | batch | batch | BAD | batch | batch | BAD, or nothing valid behind it
//!   '------------- proven --------'   '-- never acknowledged: not kept
//!                                 '------ last valid batch: perhaps acknowledged, perhaps only in the page cache
//! ```
//!
//! A damaged batch with a valid header anywhere after it is damage, because a batch is written only
//! after the previous one was synced.
//!
//! Unreadable places are damage in these cases:
//! - They are in the last batch, or so close behind it that they may hide another one.
//! - They are further behind, but traces of another batch follow the last one. Whether that batch
//!   was complete cannot be seen.

use super::reader::SegmentReader;
use crate::LogError;
use crate::format::{BatchHeader, BatchRead, SegmentId};

/// What is known of the newest segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Survey {
    /// Everything before this offset was synced.
    pub(super) proven_end: u64,
    /// Number of the batch at that offset, if known.
    pub(super) after: Option<u64>,
    /// End of the last valid batch.
    pub(super) end: u64,
    /// The last valid header. Its batch may be torn.
    pub(super) last: BatchHeader,
    /// The oldest segment in use, according to the last valid batch. A torn batch may already have
    /// freed more.
    pub(super) oldest: SegmentId,
    /// The segment contains only its opening, so the previous segment may still have been in use.
    pub(super) opening_only: bool,
}

/// Examines a segment. Returns `None` if its opening is incomplete, so that it does not count.
pub(super) fn survey(reader: &mut SegmentReader<'_, '_>) -> Result<Option<Survey>, LogError> {
    let mut records = Vec::new();
    let mut counts = false;
    let mut last = None;
    let mut oldest = None;
    let mut offset = 0;
    while let Some(header) = reader.header_from(offset, u64::MAX)? {
        let whole = matches!(reader.batch_at(header.offset, &mut records)?, BatchRead::Valid(_));
        counts |= !header.is_opening() || (whole && !header.more_opening());
        let proven = last.map(|(header, _): (BatchHeader, bool)| header.oldest);
        oldest = if whole { Some(header.oldest) } else { proven.or(oldest) };
        last = Some((header, whole));
        offset = header.end();
    }
    let Some((last, whole)) = last.filter(|_| counts) else {
        return Ok(None);
    };
    let survey = Survey {
        proven_end: last.offset,
        after: Some(last.sequence),
        end: if whole { last.end() } else { last.offset },
        last,
        oldest: oldest.unwrap_or(last.oldest),
        opening_only: last.is_opening(),
    };
    let behind = last.end();
    let hides = reader.may_hide_batches(behind, Some(last.sequence + 1))?;
    if let Some(end) = reader.unreadable_from(behind..u64::MAX).filter(|_| hides) {
        let damaged = Survey { proven_end: end, after: None, end, opening_only: false, ..survey };
        return Ok(Some(damaged));
    }
    if !whole && reader.unreadable_from(last.offset..behind).is_some() {
        let after = Some(last.sequence + 1);
        let (proven_end, end) = (behind, behind);
        let damaged = Survey { proven_end, after, end, opening_only: false, ..survey };
        return Ok(Some(damaged));
    }
    Ok(Some(survey))
}
