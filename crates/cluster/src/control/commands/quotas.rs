//! Replaces the definitions of the quotas.

use ringfort_request::quota::Quotas;
use ringfort_types::Version;

use super::super::catalog::{RecordKey, RecordValue};
use super::super::effect::RecordUpdate;
use super::CommandDone;
use super::decide::{Decision, Situation, conflict, invalid};

impl Situation<'_> {
    /// Only definitions with the version of `new` are replaced. A late repetition therefore never revives a removed cache.
    pub(super) fn quotas(&self, new: &Quotas) -> Decision {
        if let Err(refusal) = new.check() {
            return invalid(refusal.detail).into();
        }
        let present = self.catalog.quotas();
        if present.list == new.list {
            return Decision::Answer(Ok(CommandDone::default()));
        }
        if present.version != new.version {
            return conflict("the quotas were changed at the same time").into();
        }
        let (key, mut next) = (RecordKey::Quotas, new.clone());
        next.version.revision += 1;
        let version = self.catalog.get(key).map_or(Version::ABSENT, |(version, _)| version);
        let updates = vec![RecordUpdate { key, version, value: RecordValue::Quotas(next.into()) }];
        Decision::Write { updates, done: CommandDone::default() }
    }
}
