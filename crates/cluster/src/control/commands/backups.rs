//! Replaces the record of the backups.

use bytes::Bytes;
use ringfort_types::Version;

use super::super::catalog::{RecordKey, RecordValue};
use super::super::effect::RecordUpdate;
use super::decide::{Decision, Situation};
use super::{CommandDone, CommandRefusal, CommandRefusalKind};

impl Situation<'_> {
    /// Only a record with this version is replaced. A late repetition therefore never undoes a newer change.
    pub(super) fn backups(
        &self,
        version: Version,
        new: &Bytes,
    ) -> Result<Decision, CommandRefusal> {
        let conflict = |reason| Err(CommandRefusal::new(CommandRefusalKind::Conflict, reason));
        let present = self.catalog.backups();
        if present.is_some_and(|(_, content)| content == new) {
            return Ok(Decision::Answer(Ok(CommandDone::default())));
        }
        if present.map_or(Version::ABSENT, |(version, _)| version) != version {
            return conflict("the record of the backups was changed at the same time");
        }
        let value = RecordValue::Backups(new.clone());
        let updates = vec![RecordUpdate { key: RecordKey::Backups, version, value }];
        Ok(Decision::Write { updates, done: CommandDone::default() })
    }
}
