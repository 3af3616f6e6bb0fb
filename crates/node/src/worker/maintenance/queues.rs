//! Schedules the surveys of streams, and adds up their results. Owns the shards whose pass is under way.
//!
//! The shards take turns within a budget of work for each tick. A shard whose records are on the disk continues when the engine has read them.

use std::collections::BTreeSet;
use std::time::Duration;

use ringfort_replica::QueueFigures;
use ringfort_types::{GroupId, Monotonic};

use crate::worker::{Fetches, Replicas, Stores};

/// A tick begins no further step after this much work, which is counted in reads of small records.
const TICK_WORK: u64 = 128;
/// The most shards that wait for the disk at the same time.
const WAITING_MAX: usize = 4;

/// The streams of the shards that a worker or a node leads.
#[derive(Clone, Debug, Default)]
pub struct LedQueues {
    pub figures: QueueFigures,
    /// The age of the oldest of these figures.
    pub age: Duration,
    /// Whether the figures lack a shard, because its first pass under this leader has not ended.
    pub is_partial: bool,
    /// The number of shards in the figures.
    pub shards: u64,
}

impl LedQueues {
    /// Adds the streams of other shards.
    pub fn add(&mut self, other: &Self) {
        self.figures.add(&other.figures);
        self.age = self.age.max(other.age);
        self.is_partial |= other.is_partial;
        self.shards += other.shards;
    }
}

#[derive(Debug, Default)]
pub(in crate::worker) struct Surveys {
    ready: BTreeSet<GroupId>,
    waiting: BTreeSet<GroupId>,
    /// The shard that had the latest step of a tick.
    latest: Option<GroupId>,
}

/// The streams of the shards that a worker leads.
pub(in crate::worker) fn led(replicas: &Replicas, now: Monotonic) -> LedQueues {
    let mut all = LedQueues::default();
    for (_, replica) in replicas.open_shards().filter(|(_, replica)| replica.leads()) {
        match replica.queue_figures(now) {
            Some((figures, age)) => {
                all.add(&LedQueues { figures, age, is_partial: false, shards: 1 });
            }
            None => all.is_partial = true,
        }
    }
    all
}

impl Surveys {
    /// Finds the shards whose pass is due.
    pub(in crate::worker) fn begin(&mut self, now: Monotonic, replicas: &Replicas) {
        let due = replicas.open_shards().filter(|(_, replica)| replica.wants_survey(now));
        self.ready = due.map(|(shard, _)| GroupId::of_shard(shard)).collect();

        // The read for which a shard waits never ends if the shard's store is replaced, so such shards try again too.
        self.waiting.clear();
    }

    pub(in crate::worker) fn handle_tick(
        &mut self,
        now: Monotonic,
        stores: &mut Stores<'_>,
        fetches: &mut Fetches,
    ) {
        let mut work = 0;
        while work < TICK_WORK
            && let Some(group) = self.take_next()
        {
            work += self.step(now, stores, fetches, group);
        }
    }

    /// Continues the pass of a shard that has waited for the disk.
    pub(in crate::worker) fn handle_fetched(
        &mut self,
        now: Monotonic,
        stores: &mut Stores<'_>,
        fetches: &mut Fetches,
        group: GroupId,
    ) {
        if self.waiting.remove(&group) {
            self.step(now, stores, fetches, group);
        }
    }

    /// Runs one step, and returns its work.
    fn step(
        &mut self,
        now: Monotonic,
        stores: &mut Stores<'_>,
        fetches: &mut Fetches,
        group: GroupId,
    ) -> u64 {
        let Ok((open, engine)) = stores.replicas.with_engine(group) else { return 1 };
        let stepped = open.replica.survey_streams(engine, now);
        let continues = open.replica.wants_survey(now);
        match stepped {
            Ok(step) => {
                if step.waits {
                    self.waiting.insert(group);
                    // The next turn passes the reads on to the host.
                    fetches.due = true;
                } else if continues {
                    self.ready.insert(group);
                }
                step.work
            }
            Err(error) => {
                drop(stores.close(group, &error));
                1
            }
        }
    }

    /// Takes the shard whose turn it is.
    fn take_next(&mut self) -> Option<GroupId> {
        let first = self.ready.first().filter(|_| self.waiting.len() < WAITING_MAX)?;
        let later = self.latest.and_then(|latest| self.ready.range(GroupId(latest.0 + 1)..).next());
        let group = *later.unwrap_or(first);
        self.ready.remove(&group);
        self.latest = Some(group);
        Some(group)
    }
}
