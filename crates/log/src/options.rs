//! Defaults and limits of the log's settings.

use std::time::Duration;

use crate::format::{DIRECTORY_ENTRY_BYTES, state_bytes};
use crate::{LogError, LogOptions};

/// Smallest segment size in bytes.
pub const SEGMENT_BYTES_MIN: u64 = 256 << 10;
/// Largest segment size in bytes. Lengths within a segment have 32 bits.
pub const SEGMENT_BYTES_MAX: u64 = 1 << 30;
/// Segment sizes are multiples of this.
const SEGMENT_BYTES_MULTIPLE: u64 = 4096;
/// Target size of a batch. A larger entry gets a batch of its own.
const BATCH_BYTES_SOFT_MAX: u64 = 4 << 20;
/// Share of a segment, in eighths, for the largest payload.
const PAYLOAD_EIGHTHS: u64 = 3;
/// Share of a segment, in eighths, for the states of all groups with [`USUAL_TERMS`] each. The rest
/// is for further terms, entries that a start carries over, and headers.
const STATES_EIGHTHS: u64 = 2;
/// Number of terms per group that the minimum segment size allows for. Each start adds a term, and
/// each flush removes the older ones.
const USUAL_TERMS: usize = 4;
/// If no segment can be created, the log is exhausted when this fraction of a segment is left. The
/// segment of a start may have only [`SHORT_SHARE`] beyond its opening.
const EXHAUSTED_SHARE: u64 = 32;
/// If a start has to create a segment, this fraction of the usual size follows its opening.
pub(crate) const SHORT_SHARE: u64 = 16;

const _: () = assert!(EXHAUSTED_SHARE > SHORT_SHARE);
const _: () = assert!(PAYLOAD_EIGHTHS + STATES_EIGHTHS < 8);

/// Bytes that the state of a group with this number of terms takes in an opening.
pub(crate) fn opening_bytes(terms: usize) -> u64 {
    (state_bytes(terms) + DIRECTORY_ENTRY_BYTES) as u64
}

impl LogOptions {
    /// The default settings, with the salt of a node.
    #[must_use]
    pub fn new(salt: u64) -> Self {
        Self {
            segment_bytes: 64 << 20,
            groups_max: 64,
            log_bytes_target: 256 << 20,
            salt,
            reopen_bytes_max: u64::MAX,
            sync_delay_max: Duration::from_millis(1),
            marker_delay: Duration::from_millis(100),
        }
    }

    /// Largest payload that always fits: three eighths of a segment. The rest holds the states of
    /// groups and the entries that a start carries over.
    #[must_use]
    pub fn payload_bytes_max(&self) -> u64 {
        self.segment_bytes / 8 * PAYLOAD_EIGHTHS
    }

    /// Size of a segment that can hold its opening and a batch of `batch` bytes. A leader with
    /// larger segments may accept entries that do not fit into a usual segment here; they get a
    /// longer one.
    pub(crate) fn segment_for(&self, batch: u64) -> u64 {
        // Half of a segment always suffices for the opening.
        if batch <= self.segment_bytes / 2 {
            return self.segment_bytes;
        }
        self.segment_bytes + batch.next_multiple_of(SEGMENT_BYTES_MULTIPLE)
    }

    /// If the group states in an opening exceed this size, groups with several terms are asked to
    /// compact their logs.
    pub(crate) fn states_bytes_soft(&self) -> u64 {
        self.segment_bytes / 8 * STATES_EIGHTHS
    }

    /// Checks that segments can hold openings of `states` bytes and the largest entry.
    pub(crate) fn check_states(&self, states: u64) -> Result<(), LogError> {
        let eighths = 8 - PAYLOAD_EIGHTHS - 1;
        if states <= self.segment_bytes / 8 * eighths {
            return Ok(());
        }
        let needed = (states.div_ceil(eighths) * 8).next_multiple_of(SEGMENT_BYTES_MULTIPLE);
        Err(LogError::SegmentTooSmall { segment_bytes: self.segment_bytes, needed })
    }

    /// The smallest segment size for this number of groups.
    fn segment_bytes_min(&self) -> u64 {
        let states = u64::from(self.groups_max) * opening_bytes(USUAL_TERMS);
        let least = states.div_ceil(STATES_EIGHTHS) * 8;
        least.next_multiple_of(SEGMENT_BYTES_MULTIPLE).max(SEGMENT_BYTES_MIN)
    }

    /// Below this headroom, nothing more should be submitted. It is reserved for compaction
    /// records, which free segments.
    pub(crate) fn exhausted_bytes(&self) -> u64 {
        self.segment_bytes / EXHAUSTED_SHARE
    }

    /// Target size of a batch.
    pub(crate) fn batch_bytes_soft(&self) -> u64 {
        BATCH_BYTES_SOFT_MAX.min(self.segment_bytes / 8)
    }

    /// Checks the settings.
    ///
    /// # Errors
    /// [`LogError::Option`] names the invalid setting.
    pub fn check(&self) -> Result<(), LogError> {
        let bounds = SEGMENT_BYTES_MIN..=SEGMENT_BYTES_MAX;
        if !bounds.contains(&self.segment_bytes)
            || !self.segment_bytes.is_multiple_of(SEGMENT_BYTES_MULTIPLE)
        {
            let reason = format!(
                "{} is not a multiple of {SEGMENT_BYTES_MULTIPLE} between {SEGMENT_BYTES_MIN} and {SEGMENT_BYTES_MAX}",
                self.segment_bytes
            );
            return Err(LogError::Option { setting: "segment_bytes", reason });
        }
        let least = self.segment_bytes_min();
        if self.segment_bytes < least {
            let reason = format!(
                "{} is too small for {} groups, because every segment begins with the state of each group: set at least {least}",
                self.segment_bytes, self.groups_max
            );
            return Err(LogError::Option { setting: "segment_bytes", reason });
        }
        if self.log_bytes_target < 2 * self.segment_bytes {
            let least = 2 * self.segment_bytes;
            let reason = format!(
                "{} is less than two segments: set at least {least}",
                self.log_bytes_target
            );
            return Err(LogError::Option { setting: "log_bytes_target", reason });
        }
        Ok(())
    }
}
