//! What a replica tells the reaper of expired fields about the alarms of one database.

use bytes::Bytes;

/// Hints that save the reaper work. If they are lost, an alarm without a hash stays until the alarm rings.
#[derive(Debug, Default)]
pub struct AlarmHints {
    /// An internal name up to which the database has no alarm.
    pub after: Option<Bytes>,
    /// The names of keys that were removed, and may have left an alarm.
    pub removed: Vec<Bytes>,
    /// The internal name after which a walk over all alarms continues, in search of those without a hash.
    pub walk: Option<Bytes>,
    /// Whether another walk has to begin, because `removed` lacks some names.
    pub walks_again: bool,
}

impl AlarmHints {
    /// The hints of a replica that has not seen the earlier removals.
    #[must_use]
    pub fn unknown() -> Self {
        Self { walks_again: true, ..Self::default() }
    }
}
