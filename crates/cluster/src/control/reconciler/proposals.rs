//! Proposals to the catalog: at most one at a time for each record, a bounded number in total, and none for a
//! short time after a failure.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_types::Monotonic;

use super::super::catalog::RecordKey;
use super::super::effect::{ControlEffect, ProposalId, ProposalOutcome, RecordUpdate};

/// The maximum number of open proposals.
const PROPOSALS_MAX: usize = 64;
/// Pause after a proposal that was refused or whose outcome is unknown.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(200);

#[derive(Clone, Debug, Default)]
pub(super) struct Proposals {
    open: BTreeMap<ProposalId, Vec<RecordKey>>,
    last: ProposalId,
    paused_until: Monotonic,
}

impl Proposals {
    /// Begins a proposal. Returns `None` if an open one changes the same record, or if a limit applies.
    pub(super) fn begin(
        &mut self,
        now: Monotonic,
        updates: Vec<RecordUpdate>,
    ) -> Option<ControlEffect> {
        let keys: Vec<_> = updates.iter().map(|update| update.key).collect();
        let is_busy = self.open.values().flatten().any(|key| keys.contains(key));
        if is_busy || self.open.len() >= PROPOSALS_MAX || now < self.paused_until {
            return None;
        }
        self.last.0 += 1;
        self.open.insert(self.last, keys);
        Some(ControlEffect::Propose { id: self.last, updates })
    }

    pub(super) fn finish(&mut self, now: Monotonic, id: ProposalId, outcome: ProposalOutcome) {
        if self.open.remove(&id).is_some() && outcome != ProposalOutcome::Applied {
            self.paused_until = now + PAUSE_AFTER_FAILURE;
        }
    }

    /// Forgets the open proposals. Their outcome no longer matters to this node.
    pub(super) fn clear(&mut self) {
        self.open.clear();
    }
}
