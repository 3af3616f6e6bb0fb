//! Schedules the surveys of streams, and adds up their results. Owns the shards whose pass is under way.
//!
//! The shards take turns within a budget of work for each tick. A shard whose records are on the disk continues when the engine has read them.

use std::collections::BTreeSet;
use std::time::Duration;

use ringfort_replica::QueueFigures;
use ringfort_request::StreamInfo;
use ringfort_types::{GroupId, Monotonic, ShardId};

use crate::worker::replicas::table::Replicas;
use crate::worker::{Worker, open_shards};

/// A tick begins no further step after this much work, which is counted in reads of small records.
const TICK_WORK: u64 = 128;
/// The most shards that wait for the disk at the same time.
const WAITING_MAX: usize = 4;
/// Smaller streams are never named as the cause of a lack of space.
const NOTABLE_BYTES_MIN: u64 = 1 << 20;

/// How much of some replicas' data is in streams.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamSpace {
    /// The size of the streams, in bytes.
    pub stream_bytes: u64,
    /// The size of the streams, keys and values, in bytes.
    pub data_bytes: u64,
}

impl StreamSpace {
    /// Whether removing messages is a remedy for a full node: streams take at least a quarter of its data.
    #[must_use]
    pub fn is_notable(self) -> bool {
        self.stream_bytes >= NOTABLE_BYTES_MIN.max(self.data_bytes / 4)
    }
}

impl std::iter::Sum for StreamSpace {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        parts.fold(Self::default(), |sum, part| Self {
            stream_bytes: sum.stream_bytes + part.stream_bytes,
            data_bytes: sum.data_bytes + part.data_bytes,
        })
    }
}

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
    /// The space of the node's other workers.
    elsewhere: StreamSpace,
}

/// Finds the shards whose pass is due.
pub(crate) fn begin(worker: &mut Worker, now: Monotonic, elsewhere: StreamSpace) {
    let due = open_shards(worker).filter(|(_, replica)| replica.wants_survey(now));
    let due = due.map(|(shard, _)| GroupId::of_shard(shard)).collect();
    let surveys = &mut worker.replicas.surveys;
    // The read for which a shard waits never ends if the shard's store is replaced, so such shards try again too.
    surveys.waiting.clear();
    (surveys.ready, surveys.elsewhere) = (due, elsewhere);
}

pub(in crate::worker) fn tick(worker: &mut Worker, now: Monotonic) {
    let mut work = 0;
    while work < TICK_WORK
        && let Some(group) = worker.replicas.surveys.take_next()
    {
        work += step(worker, now, group);
    }
}

/// Continues the pass of a shard that has waited for the disk.
pub(in crate::worker) fn handle_fetched(worker: &mut Worker, now: Monotonic, group: GroupId) {
    if worker.replicas.surveys.waiting.remove(&group) {
        step(worker, now, group);
    }
}

/// The streams of the shards that a worker leads.
pub(crate) fn led(worker: &Worker, now: Monotonic) -> LedQueues {
    let mut all = LedQueues::default();
    for (_, replica) in open_shards(worker).filter(|(_, replica)| replica.leads()) {
        match replica.queue_figures(now) {
            Some((figures, age)) => {
                all.add(&LedQueues { figures, age, is_partial: false, shards: 1 });
            }
            None => all.is_partial = true,
        }
    }
    all
}

pub(crate) fn recount(
    worker: &Worker,
    shard: ShardId,
    now: Monotonic,
) -> Option<Vec<(StreamInfo, StreamInfo)>> {
    let replica = &worker.replicas.of_shard(shard).ok()?.replica;
    replica.recount_streams(worker.replicas.engine.as_ref(), now).ok()
}

/// The space of all replicas of a worker.
pub(crate) fn space(worker: &Worker) -> StreamSpace {
    spaces(&worker.replicas).sum()
}

/// The space of all replicas of the node.
pub(in crate::worker) fn space_of_node(replicas: &Replicas) -> StreamSpace {
    spaces(replicas).chain([replicas.surveys.elsewhere]).sum()
}

fn spaces(replicas: &Replicas) -> impl Iterator<Item = StreamSpace> {
    let shards = replicas.groups().iter().filter(|group| **group != GroupId::CATALOG);
    let open = shards.filter_map(|group| replicas.replica(*group));
    open.map(|it| StreamSpace { stream_bytes: it.stream_bytes(), data_bytes: it.size().bytes })
}

/// Runs one step, and returns its work.
fn step(worker: &mut Worker, now: Monotonic, group: GroupId) -> u64 {
    let Ok((open, engine)) = worker.replicas.with_engine(group) else { return 1 };
    let stepped = open.replica.survey_streams(engine, now);
    let continues = open.replica.wants_survey(now);
    match stepped {
        Ok(step) => {
            if step.waits {
                worker.replicas.surveys.waiting.insert(group);
                // The next turn passes the reads on to the host.
                worker.fetches.due = true;
            } else if continues {
                worker.replicas.surveys.ready.insert(group);
            }
            step.work
        }
        Err(error) => {
            drop(worker.stores().close(group, &error));
            1
        }
    }
}

impl Surveys {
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
