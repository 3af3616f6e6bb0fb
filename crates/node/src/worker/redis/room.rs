//! Asks admission about the effects of a Redis program, and decides what follows if a node has no room for them.
//!
//! On a full node, a program that needs space fails with `OOM`, and the other programs of its round proceed. A program whose first
//! write removes or moves something may grow a little, so that workers can still empty a queue. While room is about to be made, or a
//! node is only silent, the program waits instead.

use std::collections::BTreeMap;

use ringfort_engine::StorageEngine;
use ringfort_redis::long::Outcome;
use ringfort_redis::{Admission, Growth};
use ringfort_replica::Replica;
use ringfort_types::GroupId;

use super::reply_pace::ReplyPace;
use crate::pending::Kind;
use crate::worker::admission::{Demand, DiskAdmission, Full, Gate, Limit, Shard, growth, judge};
use crate::worker::quotas::Verdict;
use crate::worker::{Replicas, WorkerConfig};

/// By how much exempt programs may let the data of a full node grow, over all its workers. It is a quarter of the smallest reserve.
const EXEMPT_BYTES_MAX: u64 = 8 << 20;
/// A pop rewrites a few pages. Beyond this size, what an exempt program writes to a full disk counts, even if the data does not grow.
const REWRITTEN_BYTES_MAX: usize = 64 << 10;

/// What exempt programs have taken from full nodes.
#[derive(Debug, Default)]
pub(super) struct Exemptions {
    /// The growth in each shard since there was last room for a program that adds data.
    growths: BTreeMap<GroupId, u64>,
    pub(super) replies: ReplyPace,
}

impl Exemptions {
    /// Forgets the shards that have left this node, or have room again.
    pub(super) fn handle_tick(
        &mut self,
        config: &WorkerConfig,
        replicas: &Replicas,
        disk: &DiskAdmission,
    ) {
        self.growths.retain(|group, exempt| {
            let shard = Shard::of(config, disk, replicas, *group);
            shard.configuration.is_some()
                && (shard.full_for(*exempt).is_some() || shard.backlog.is_some())
        });
    }
}

/// Whether a long program may stage its next piece.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Staging {
    Admitted,
    /// The program may put all its pieces into the reserve of a full node.
    Exempt,
    /// A node has no room for this growth.
    Lacks(u64),
}

/// What becomes of a lack of room.
pub(super) enum Shortage {
    /// Eviction is making the room.
    Evicting,
    /// The lack ends by itself.
    Passing,
    /// The lack stays, for this reason.
    Lasting(String),
}

/// The effects of programs, as admission charges them.
#[derive(Clone, Copy)]
pub(super) struct Size {
    pub(super) bytes: usize,
    pub(super) effects: usize,
}

/// The room of one shard during one round. The default is that of requests that only read.
#[derive(Default)]
pub(super) struct Room<'a> {
    shard: Option<(Shard<'a>, &'a mut Exemptions)>,
    /// How often each write is stored.
    copies: u64,
    exempt_bytes_max: u64,
    /// The growth that the last program had to wait for.
    pub(super) wanted: u64,
    /// What admission would charge for the sweeper's deletions.
    excluded: u64,
}

impl<'a> Room<'a> {
    pub(super) fn new(
        config: &WorkerConfig,
        disk: &'a DiskAdmission,
        (group, replica, engine): (GroupId, &'a Replica, &dyn StorageEngine),
        exemptions: &'a mut Exemptions,
    ) -> Self {
        Self {
            shard: Some((Shard::new(config, disk, (group, Some(replica), engine)), exemptions)),
            copies: 1 + u64::from(replica.state().is_recording()),
            exempt_bytes_max: EXEMPT_BYTES_MAX / u64::from(config.workers),
            ..Self::default()
        }
    }

    /// What admission charges for effects of this size and number.
    pub(super) fn growth_of(&self, Size { bytes, effects }: Size) -> u64 {
        let all = self.copies * (growth(bytes as u64) - growth(0) + effects as u64 * growth(0));
        all.saturating_sub(self.excluded)
    }

    /// The first effects of the round, of this size and number, are deletions and need no room.
    pub(super) fn exclude(&mut self, size: Size) {
        self.excluded += self.growth_of(size);
    }

    pub(super) fn judge(&self, demand: Demand) -> Option<Limit> {
        judge(&self.shard.as_ref()?.0, demand)
    }

    /// The limit that a program meets, after its quotas have given this verdict.
    pub(super) fn judge_program(&self, quota: Verdict, program: &Growth) -> Option<Limit> {
        let bytes = (program.effects > 0)
            .then(|| self.growth_of(Size { bytes: program.bytes, effects: program.effects }));
        self.judge(Demand::Growth { quota, bytes })
    }

    /// Whether effects of this size may replace stored values. An overwrite frees its memory at once, but not its space on a disk.
    pub(super) fn admits_overwrites(&self, size: Size) -> bool {
        let growth = self.growth_of(size);
        match (
            &self.shard,
            self.judge(Demand::Growth { quota: Verdict::Admit, bytes: Some(growth) }),
        ) {
            (Some((shard, _)), Some(Limit::Full(Full::Memory(_), _))) => {
                shard.can_overwrite(growth)
            }
            (_, limit) => limit.is_none(),
        }
    }

    /// Whether a node cannot grow this much until something is removed.
    pub(super) fn lacks(&self, growth: u64) -> bool {
        self.shard.as_ref().is_some_and(|(shard, _)| shard.lacks_room(growth))
    }

    /// By about how many bytes a program that removes data may let the data grow: a part of the free space, or the rest of the reserve.
    pub(super) fn spare_bytes(&self) -> usize {
        let Some((shard, exemptions)) = &self.shard else { return usize::MAX };
        let mut sizes = [512 << 20, 128 << 20, 32 << 20, 8 << 20].into_iter();
        let free = sizes.find(|bytes| shard.backlog.is_none() && !self.lacks(growth(*bytes)));
        let reserve = || self.exempt_bytes_max.saturating_sub(exemptions.growths.values().sum());
        usize::try_from(free.unwrap_or_else(reserve)).unwrap_or(usize::MAX)
    }

    /// Decides about the next piece of a long program. All its remaining pieces have to fit, and also the history of the `staged` bytes.
    pub(super) fn admit_piece(
        &mut self,
        outcome: &Outcome,
        staged: u64,
        piece_bytes: usize,
    ) -> Staging {
        let Some((Shard { disk, .. }, _)) = self.shard else { return Staging::Admitted };
        let (rest, reply_bytes) = (&outcome.growth, outcome.reply_bytes() as u64);
        let all = self.growth_of(Size { bytes: rest.bytes, effects: rest.effects })
            + growth(reply_bytes)
            + (self.copies - 1) * staged;
        let (next, lacks) = (all.min(growth(piece_bytes as u64)), self.lacks(all));
        let limit = self.judge(Demand::Growth { quota: Verdict::Admit, bytes: Some(next) });
        if !lacks && limit != Some(Limit::Backlog) {
            return limit.map_or(Staging::Admitted, |_| Staging::Lacks(next));
        }
        let reserve =
            (disk.memory.smallest_reserve() / 2).min(disk.free / 4).max(2 * EXEMPT_BYTES_MAX);
        let fits = staged + rest.bytes as u64 + reply_bytes <= reserve;
        let program = Growth { reply_bytes: outcome.reply_bytes(), ..rest.clone() };
        let limit = self.judge_program(Verdict::Admit, &program);
        match fits.then(|| self.admit(&program, limit.as_ref(), None)) {
            Some(Admission::Admit) => Staging::Exempt,
            Some(_) if self.wanted == 0 => Staging::Lacks(0),
            _ => Staging::Lacks(if lacks { all } else { next }),
        }
    }

    /// Decides what follows from the `limit` that [`Self::judge_program`] has found.
    ///
    /// `lacks_room` explains why an earlier run of the program found no room, if that will not change by itself.
    pub(super) fn admit(
        &mut self,
        program: &Growth,
        limit: Option<&Limit>,
        lacks_room: Option<&str>,
    ) -> Admission {
        if self.pace_of(program).is_some_and(|pace| pace.is_exceeded()) {
            // No node lacks room for a growth of 0, so the program runs again.
            self.wanted = 0;
            return Admission::Wait;
        }
        if program.effects > 0
            && let Err(wanted) = self.admit_effects(program, limit)
        {
            self.wanted = wanted;
            return lacks_room
                .map_or(Admission::Wait, |it| Admission::Refuse(explain(it, program)));
        }
        if let Some(pace) = self.pace_of(program) {
            pace.count(program.reply_bytes as u64);
        }
        Admission::Admit
    }

    /// `None`: the reply is small, or the disks have space for it.
    fn pace_of(&mut self, program: &Growth) -> Option<&mut ReplyPace> {
        let (shard, exemptions) =
            self.shard.as_mut().filter(|_| program.reply_bytes > Growth::SMALL_REPLY_BYTES)?;
        let full = shard.full_for(growth(program.reply_bytes as u64))?;
        (!matches!(full, Full::Memory(_))).then_some(&mut exemptions.replies)
    }

    /// The error is the growth for which a node has no room.
    fn admit_effects(&mut self, program: &Growth, limit: Option<&Limit>) -> Result<(), u64> {
        let growth = self.growth_of(Size { bytes: program.bytes, effects: program.effects });
        let Some((shard, exemptions)) = &mut self.shard else { return Ok(()) };
        let Some(limit) = limit else {
            exemptions.growths.remove(&shard.group);
            return Ok(());
        };
        // An overwrite frees its memory at once, but not its space on a disk.
        let lacks_only_memory =
            matches!(limit, Limit::Full(Full::Memory(_), _)) && shard.can_overwrite(growth);
        let rewritten = program.value_bytes.saturating_sub(REWRITTEN_BYTES_MAX);
        let is_counted = !lacks_only_memory && rewritten > program.freed_bytes;
        let charge = program.net_bytes.max(if is_counted { rewritten } else { 0 }) as u64;
        let fits = charge + exemptions.growths.values().sum::<u64>() <= self.exempt_bytes_max;
        if lacks_only_memory && charge == 0 || program.removes_first && fits {
            let exempt = exemptions.growths.entry(shard.group).or_default();
            *exempt = (*exempt + charge).saturating_sub(program.freed_bytes as u64);
            return Ok(());
        }
        Err(growth)
    }
}

/// Why a program is refused, if `detail` says which node is full. That text promises that deletes work, so a refused removal needs its own
/// remedy. A small removal that lets no data grow is always exempt.
pub(super) fn explain(detail: &str, program: &Growth) -> String {
    if !program.removes_first || program.net_bytes > 0 {
        return detail.to_owned();
    }
    format!(
        "{detail}; however, this removal has to rewrite more data than fits, so remove fewer elements at once, for example with a smaller count"
    )
}

/// Finds out whether room will be made for a program that has found none.
pub(super) fn shortage(gate: &mut Gate<'_>, growth: u64) -> Shortage {
    gate.disk.memory.note_need(growth);
    if gate.awaits_eviction(growth) {
        return Shortage::Evicting;
    }
    let shard = gate.shard();
    match shard.configuration.and_then(|_| judge(&shard, Demand::Wait(growth))) {
        Some(limit) => Shortage::Lasting(gate.refuse(Kind::Write, limit).detail.into()),
        None => Shortage::Passing,
    }
}

#[cfg(test)]
mod tests {
    use ringfort_raft::Configuration;
    use ringfort_types::{NodeNumber, ReplicaId};

    use super::*;

    #[test]
    fn only_a_removal_that_rewrites_too_much_is_told_to_use_a_smaller_count() {
        let (disk, mut exemptions) = (DiskAdmission::default(), Exemptions::default());
        let voters = Configuration::initial([ReplicaId::new(1, NodeNumber(0))]);
        let shard = Some((Shard::for_test(&disk, &voters), &mut exemptions));
        let mut room = Room { shard, copies: 1, exempt_bytes_max: 1 << 20, ..Room::default() };
        let mut admit = |removes_first, value_bytes, net_bytes| {
            let program =
                Growth { effects: 1, value_bytes, net_bytes, removes_first, ..Growth::default() };
            room.admit(&program, Some(&Limit::Full(Full::OwnDisk, 1)), Some("full"))
        };
        let refusal = admit(true, 2 << 20, 0);
        assert!(
            matches!(&refusal, Admission::Refuse(it) if it.contains("a smaller count")),
            "{refusal:?}"
        );
        assert_eq!(admit(true, 1 << 19, 0), Admission::Admit);
        assert_eq!(admit(true, 2 << 20, 2 << 20), Admission::Refuse("full".into()));
        assert_eq!(admit(false, 2 << 20, 0), Admission::Refuse("full".into()));
    }
}
