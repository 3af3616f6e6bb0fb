//! Turns the queued commands into an entry.

use ringfort_raft::{Group, ProposeError};
use ringfort_types::{FeatureLevel, Index, Monotonic};

use super::{Proposal, Proposals};
use crate::replica::cache_use::Caches;
use crate::replica::command_memory::CommandMemory;
use crate::replica::downtime::Timekeeping;
use crate::replica::expiry::ExpiryState;
use crate::replica::floor;
use crate::replica::milestones::Milestones;
use crate::replica::state::AppliedState;

/// The parts of a replica that a proposal needs.
pub(in crate::replica) struct Proposer<'a> {
    pub(in crate::replica) raft: &'a mut Group,
    pub(in crate::replica) proposals: &'a mut Proposals,
    pub(in crate::replica) expiry: &'a mut ExpiryState,
    pub(in crate::replica) state: &'a AppliedState,
    pub(in crate::replica) time: &'a Timekeeping,
    pub(in crate::replica) caches: &'a Caches,
}

impl Proposer<'_> {
    pub(in crate::replica) fn raise_level(&mut self, active: FeatureLevel) {
        self.proposals.level = self.proposals.level.max(active);
        if floor::may_lead(self.state.group, self.proposals.level) {
            self.raft.allow_leading();
        }
    }

    /// Proposes the queue, and returns the index of the entry, unless Raft has refused the entry.
    pub(in crate::replica) fn propose_at_once(&mut self, now: Monotonic) -> Option<Index> {
        self.propose(now);
        let Proposals { proposed, refusing, .. } = &*self.proposals;
        proposed.back().filter(|_| refusing.is_none()).map(|it| it.position.index)
    }

    pub(in crate::replica) fn propose_if_large(&mut self, now: Monotonic) {
        if self.proposals.queue.len() >= self.proposals.payload_bytes_target {
            self.propose(now);
        }
    }

    /// Makes one entry of the queued commands, or refuses them.
    pub(in crate::replica) fn propose(&mut self, now: Monotonic) {
        if self.proposals.queue.is_empty() {
            return;
        }
        let proposals = &mut *self.proposals;
        let commands = proposals.queue.commands();
        let CommandMemory { read, remembered } = std::mem::take(&mut proposals.queued.memory);
        let large_puts = std::mem::take(&mut proposals.queued.large_puts);
        let keyed = std::mem::take(&mut proposals.queued.keyed);
        let trims_history = std::mem::take(&mut proposals.queued.trims_history);
        let prepared = proposals.locking.take_queued();
        // The clock follows the log, so this is not lower than any time stamp in it.
        let stamp = self.state.clock.now(now);
        let clients = proposals.tickets.iter().rev().take(commands).flatten().count();
        proposals.new_commands += u32::try_from(clients).unwrap_or(u32::MAX);
        let payload = proposals.queue.finish(stamp, proposals.level);
        let bytes = payload.len() + read;
        // Later payloads of this turn may have operations of the same batch on the same key, which
        // must not overtake refused ones.
        // The time stamp of a leader that has not counted the downtime would hide that time from all replicas.
        let too_early =
            self.time.is_counting(self.raft).then_some(ProposeError::TooMuchUncommitted);
        let refused = proposals.refusing.or(too_early).map_or(Ok(()), Err);
        match refused.and_then(|()| self.raft.propose(now, payload)) {
            Ok(position) => {
                proposals.stamped = now;
                self.expiry.handle_proposed(position.index, stamp);
                proposals.deadlines.handle_proposed(position.index, stamp);
                proposals.rounds.handle_proposed(Some(position.index));
                proposals.proposed_bytes += bytes;
                let position = position.into();
                let milestones = Milestones::new(now);
                let proposed = Proposal {
                    position,
                    milestones,
                    bytes,
                    commands,
                    remembered,
                    large_puts,
                    keyed,
                    prepared,
                };
                proposals.proposed.push_back(proposed);
            }
            // Leadership was lost since the request arrived, or too much is uncommitted.
            Err(error) => {
                proposals.refusing = Some(error);
                proposals.is_trim_refused |= trims_history;
                proposals.rounds.handle_proposed(None);
                proposals.keyed.end(keyed);
                proposals.locking.end_pending(prepared);
                self.expiry.handle_refused();
                proposals.deadlines.handle_refused();
                let queued = proposals.tickets.split_off(proposals.tickets.len() - commands);
                queued.into_iter().flatten().for_each(|ticket| proposals.refuse(ticket, error));
            }
        }
    }
}
