//! Decides about a new record of the users and roles.

use ringfort_types::{Version, join_names};

use super::super::catalog::{AccountsRecord, RecordKey, RecordValue};
use super::super::effect::RecordUpdate;
use super::CommandDone;
use super::decide::{Decision, Situation, conflict};

impl Situation<'_> {
    /// Replaces the record of the accounts if it has this version. A late repetition therefore never undoes a newer change.
    pub(super) fn accounts(&self, version: Version, new: &AccountsRecord) -> Decision {
        let present = self.catalog.accounts();
        if present.is_some_and(|(_, record)| record == new) {
            return Decision::Answer(Ok(CommandDone::default()));
        }
        if present.map_or(Version::ABSENT, |(version, _)| version) != version {
            let reason = "users or roles were changed at the same time";
            return conflict(reason).into();
        }
        // A node that misses this change has no reason to distrust its copy.
        if new.is_enabled && present.is_none_or(|(_, record)| !record.is_enabled) {
            let members = self.map.members();
            let silent = members.filter(|member| !(self.nodes)(member.number).is_heard);
            let silent: Vec<_> = silent.map(|member| member.info.name.id.as_str()).collect();
            if !silent.is_empty() {
                let reason = format!(
                    "all nodes must run when authentication is turned on: start or remove {}",
                    join_names(&silent, "and")
                );
                return Decision::Wait(conflict(reason));
            }
        }
        let value = RecordValue::Accounts(new.clone());
        let updates = vec![RecordUpdate { key: RecordKey::Accounts, version, value }];
        Decision::Write { updates, done: CommandDone::default() }
    }
}
