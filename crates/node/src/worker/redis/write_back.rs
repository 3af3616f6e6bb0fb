//! Gives the [write-back](write_back) of journals a bounded part of a round.

use std::time::Duration;

use ringfort_redis::{Db, Error, Leader, Round, TreeGuard, write_back};
use ringfort_replica::{RedisReader, Replica};
use ringfort_request::redis::keys::{self, TreeId};
use ringfort_types::{FeatureLevel, GroupId};

use super::room::{Room, Size};
use crate::guard::{NodeGuard, NodeGuards};
use crate::worker::WorkerConfig;

/// The leaves of one step. If the engine's cache is too small for so many, the step's reads wait for the disk, and the step is smaller.
const STEP_LEAVES: usize = 32;
const BLOCKING_STEP_LEAVES: usize = 2;
/// A round writes back at most about this much.
const ROUND_SIZE: Size = Size { bytes: 256 << 10, effects: 512 };

/// The write-back in one round.
#[derive(Default)]
pub(super) struct WriteBack {
    /// The trees that are due, each with the work to spend.
    trees: Vec<(TreeId, Duration)>,
    pub(super) effects: usize,
    /// The trees whose write-back has ended because they are damaged, or exceed the limits of a round.
    pub(super) failures: u64,
}

impl WriteBack {
    pub(super) fn of(
        leader: &Leader,
        config: &WorkerConfig,
        (group, replica): (GroupId, &Replica),
    ) -> Self {
        let is_own = |database| group_of(database, config) == group && replica.may_change_pages();
        Self { trees: leader.trees.due(is_own), ..Self::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.trees.is_empty()
    }

    /// Leaves the journals as they are while a node has no room to overwrite pages.
    pub(super) fn admit(&mut self, room: &Room<'_>) {
        if !room.admits_overwrites(ROUND_SIZE) {
            self.trees.clear();
        }
    }

    /// Adds steps to a round that has no requests yet.
    pub(super) fn run(
        &mut self,
        round: &mut Round,
        (store, leader): (&mut RedisReader<'_>, &mut Leader),
    ) {
        let (effects, start) = (round.size().1, round.work());
        let leaves = store.reading.blocking_reads.map_or(STEP_LEAVES, |_| BLOCKING_STEP_LEAVES);
        for (tree, work) in &self.trees {
            while round.work() - start < *work
                && !round.is_full()
                && store.failure.is_none()
                && leader.trees.is_due(*tree)
            {
                let step = |db: &mut Db<'_>| write_back(db, tree.id, leaves);
                if let Err(error) = round.run_internal((store, leader), tree.database, step) {
                    // After an obstacle, a later round repeats the step.
                    self.failures += u64::from(!matches!(error, Error::Obstacle(_)));
                    break;
                }
            }
        }
        self.effects = round.size().1 - effects;
    }
}

pub(super) fn group_of(database: u32, config: &WorkerConfig) -> GroupId {
    GroupId::of_shard(keys::shard_of(database, config.shards))
}

/// Whether all nodes can read journals.
pub(super) fn allows_journals(config: &WorkerConfig, replica: &Replica) -> bool {
    replica.proposals().active_level() >= FeatureLevel::REDIS_JOURNALS
        || !config.guards.has(NodeGuard::JournalsNeedTheirLevel)
}

/// The guard of open trees that a mutant lacks.
pub(super) fn missing_guard(guards: NodeGuards) -> Option<TreeGuard> {
    let all = [
        (NodeGuard::OpenTreesFollowTheirKeys, TreeGuard::OpenTreesFollowTheirKeys),
        (NodeGuard::JournalsAreChecked, TreeGuard::JournalsAreChecked),
        (NodeGuard::StoredPagesVoidTheirEdits, TreeGuard::StoredPagesVoidTheirEdits),
        (NodeGuard::JournalsAreSwept, TreeGuard::JournalsAreSwept),
        (NodeGuard::JournalsAreBounded, TreeGuard::JournalsAreBounded),
    ];
    all.into_iter().find(|(guard, _)| !guards.has(*guard)).map(|(_, guard)| guard)
}
