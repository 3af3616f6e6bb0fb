//! The one decision whether a write may proceed, for keys, batches, transactions, Redis rounds and long programs.
//!
//! Each kind of write asks [`judge`] at every [step](Demand) of its way. To add a limit, add a [`Limit`], its rule here, and its text in
//! [`Gate::refuse`](super::Gate::refuse). A limit on growth that does not end by itself needs a rule for [`Demand::Wait`] too.
//!
//! The kinds differ in what they do about a limit:
//!
//! | | [commands](super::commands) | Redis programs |
//! | --- | --- | --- |
//! | wait | for eviction, for the log's next segment, and briefly for a quota | for every limit on growth that ends by itself |
//! | are exempt | if they are repeated, or are [small overwrites](super::exemptions) | if they overwrite or remove data |

use std::time::Duration;

use ringfort_request::Refusal;
use ringfort_types::GroupId;

use super::disk::Full;
use super::shard::{Backlog, Queued, Shard};
use crate::worker::quotas::Verdict;

/// What a write asks for.
#[derive(Clone, Debug)]
pub(in crate::worker) enum Demand {
    /// The write is about to join a queue that holds this much.
    Arrival(Queued),
    /// The write is about to be executed.
    Start {
        /// The time until the deadline.
        time_left: Option<Duration>,
        /// The commands that the replicas hold. `None`: the write is not refused under overload.
        unapplied: Option<Queued>,
        /// Whether the write has to survive a restart.
        needs_files: bool,
    },
    /// The write's effects are known, and its quotas have given this verdict. `bytes` is `None` if it stores nothing.
    Growth { quota: Verdict, bytes: Option<u64> },
    /// The write has found no room for this growth, and wants to wait. Only a limit that does not end by itself forbids that.
    Wait(u64),
}

impl Demand {
    /// The start of a Redis round, or of a piece of a long program.
    ///
    /// It has no deadline, because the queue removes late requests at each tick, and a long program outlives its requests. It needs no
    /// check of the load, because a shard has only one round in flight, and only a few pieces of each program.
    pub(in crate::worker) const REDIS_START: Self =
        Self::Start { time_left: None, unapplied: None, needs_files: true };
}

/// What holds a write up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::worker) enum Limit {
    Deadline,
    Load,
    /// The log takes no more entries.
    Log,
    /// The write would need a node whose files are gone.
    LostFiles,
    Quota(Refusal),
    /// The quota with this id may soon have room.
    BusyQuota(u64),
    /// The shard has too many unmerged files.
    Backlog,
    /// The log's next segment is late.
    Segment,
    /// A disk or a memory has no room for this growth.
    Full(Full, u64),
}

/// The first limit that a write meets. `None`: the write may proceed.
///
/// The order decides what a client is told. [`Limit::Full`] comes last, so a command's exemption from it lifts no other limit. A Redis
/// program that removes data first is exempt from every limit on growth except quotas.
#[inline]
pub(in crate::worker) fn judge(shard: &Shard<'_>, demand: Demand) -> Option<Limit> {
    use Demand::{Arrival, Growth, Start, Wait};
    let Shard { disk, group, backlog, queued_max, .. } = *shard;
    Some(match demand {
        Start { time_left: Some(Duration::ZERO), .. } => Limit::Deadline,
        Arrival(it) | Start { unapplied: Some(it), .. } if it.exceeds(queued_max) => Limit::Load,
        Start { .. } if disk.is_exhausted() => Limit::Log,
        Start { needs_files: true, .. } if shard.lacks_files() => Limit::LostFiles,
        Growth { quota: Verdict::Refuse(refusal), .. } => Limit::Quota(refusal),
        Growth { quota: Verdict::Wait(id), .. } => Limit::BusyQuota(id),
        // The catalog's records are small, and may be what frees space.
        _ if group == GroupId::CATALOG => return None,
        Growth { bytes: Some(_), .. } if backlog.is_some() => Limit::Backlog,
        Growth { bytes: Some(bytes), .. } if disk.awaits_segment(group, bytes) => Limit::Segment,
        Growth { bytes: Some(bytes), .. } => Limit::Full(shard.full_for(bytes)?, bytes),
        Wait(1..) if backlog == Some(Backlog::Stuck) => Limit::Backlog,
        Wait(bytes) if shard.lacks_room(bytes) => Limit::Full(shard.full_for(bytes)?, bytes),
        _ => return None,
    })
}

#[cfg(test)]
mod tests;
