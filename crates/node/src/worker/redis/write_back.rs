//! Gives the [write-back](ringfort_redis::write_back) of journals a bounded part of a round.

use std::time::Duration;

use ringfort_redis::{Leader, Round, TreeGuard};
use ringfort_replica::{RedisReader, Replica};
use ringfort_request::redis::keys::{self, TreeId};
use ringfort_types::{FeatureLevel, GroupId};

use crate::guard::{NodeGuard, NodeGuards};
use crate::worker::WorkerConfig;

/// The leaves of one step. If the engine's cache is too small for so many, the step's reads wait for the disk, and the step is smaller.
const STEP_LEAVES: usize = 32;
const BLOCKING_STEP_LEAVES: usize = 2;

/// The trees of a shard that its next round should write back, each with the work to spend.
pub(super) fn due(
    leader: &Leader,
    config: &WorkerConfig,
    (group, replica): (GroupId, &Replica),
) -> Vec<(TreeId, Duration)> {
    let is_own = |database| group_of(database, config) == group && replica.may_change_pages();
    leader.trees.due(is_own)
}

pub(super) fn group_of(database: u32, config: &WorkerConfig) -> GroupId {
    GroupId::of_shard(keys::shard_of(database, config.shards))
}

/// Adds steps to a round that has no requests yet. Returns the number of their effects.
pub(super) fn write_back(
    round: &mut Round,
    (store, leader): (&mut RedisReader<'_>, &mut Leader),
    due: &[(TreeId, Duration)],
) -> usize {
    let (effects, start) = (round.size().1, round.work());
    let leaves = store.reading.blocking_reads.map_or(STEP_LEAVES, |_| BLOCKING_STEP_LEAVES);
    for (tree, work) in due {
        while round.work() - start < *work
            && !round.is_full()
            && store.failure.is_none()
            && leader.trees.is_due(*tree)
        {
            let step =
                |db: &mut ringfort_redis::Db<'_>| ringfort_redis::write_back(db, tree.id, leaves);
            // After an obstacle, a later round repeats the step. The commands on a damaged tree report the damage.
            if round.run_internal((store, leader), tree.database, step).is_err() {
                break;
            }
        }
    }
    round.size().1 - effects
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
