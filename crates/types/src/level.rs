//! Feature levels. They allow a cluster to run different versions during an upgrade.
//!
//! A level stands for everything that a version must support to apply log entries in the same way as all others. The catalog stores
//! the *active* level. Leaders add it to their proposals, and each entry is applied according to its own level. Leaders with different
//! copies of the catalog therefore do no harm. A replica stops before an entry with a level that its version does not support.

use std::fmt;

use crate::id::number;

number! {
    /// A feature level. The first is 1.
    FeatureLevel(u8)
}

impl FeatureLevel {
    /// The level of an entry without a stamp. The levels below [`Self::FLOOR`] matter only to the replay of stored data.
    pub const FIRST: Self = Self(1);
    /// The catalog records recoveries from a lost majority.
    pub const RECOVERY: Self = Self(4);
    /// Shards keep a history, and a cluster can be a mirror.
    pub const STREAMS: Self = Self(5);
    /// Increments, changes of a time to live, and conditions on values.
    pub const OPERATIONS: Self = Self(5);
    /// The history of a shard has fingerprints, and a promotion ends the sessions of the old primary.
    pub const FINGERPRINTS: Self = Self(6);
    /// Streams are job queues: they have delays, dead messages and retention.
    pub const QUEUES: Self = Self(6);
    /// A long Redis program locks its database, and commits its effects in pieces.
    pub const LONG_PROGRAMS: Self = Self(7);
    /// A cut of a mirror continues from the pages that an interrupted cut has staged.
    pub const RESUMED_CUTS: Self = Self(7);
    /// Job queues keep the errors of failed jobs, cancel delayed jobs, and add jitter to a backoff.
    pub const JOB_ERRORS: Self = Self(7);
    /// The lowest level at which this version serves requests and works with other programs. It is the level of version 0.4.0.
    pub const FLOOR: Self = Self(7);
    /// The record of the backups says whether a backup is encrypted.
    pub const BACKUP_ENCRYPTION: Self = Self(8);
    /// The schedule of backups can exclude prefixes.
    pub const BACKUP_EXCLUSIONS: Self = Self(8);
    /// The record of the backups says where a backup is, which backup is lost, and whether a target is missing.
    pub const BACKUP_LOCATIONS: Self = Self(8);
    /// One message between two nodes confirms the reads of all their shards.
    pub const TERM_CHECKS: Self = Self(8);
    /// Replicas remove the keys of a flushed Redis database by ranges.
    pub const FLUSHES: Self = Self(8);
    /// The counters of Redis databases include the deadlines, and Redis's consumer groups have clocks of their own.
    pub const REDIS_FIGURES: Self = Self(8);
    /// Leaders run trials, which are Redis requests that may write but have no session.
    pub const REDIS_TRIALS: Self = Self(8);
    /// A large Redis collection can have a journal, and its inner pages can have several parts.
    pub const REDIS_JOURNALS: Self = Self(8);
    /// Every leader runs Redis functions, and knows the database of their libraries.
    pub const REDIS_FUNCTIONS: Self = Self(8);
    /// The engine `memory` of every node packs short values.
    pub const PACKED_VALUES: Self = Self(8);
    /// A consumer group changes single settings, and a claim can require that its group exists.
    pub const GROUP_UPDATES: Self = Self(8);
    /// A message can be looked up by its id, and a retry or a discard can require its state. Both, and a delete, can require the generation
    /// of the stream.
    pub const JOB_CONDITIONS: Self = Self(8);
    /// A user's old password can stay valid for a while after a change.
    pub const OLD_PASSWORDS: Self = Self(8);
    /// A cluster can change how it confirms reads.
    pub const READS_SETTING: Self = Self(8);
    /// The history records a small change of a large value as a patch, and mirrors and restores apply such patches.
    pub const RECORDED_PATCHES: Self = Self(8);
    /// A primary keeps the proof that it continues its mirrors, and a mirror copies shards again by itself.
    pub const RECOPIES: Self = Self(8);
    /// A new leader counts the time for which its shard was down.
    pub const DOWNTIME: Self = Self(8);
    /// The highest level that this version supports. It increases with every change that an earlier version could not apply.
    pub const NEWEST: Self = Self(8);
}

/// The feature levels of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Levels {
    /// The level that a leader adds to its proposals: the active one, as far as the node knows.
    pub active: FeatureLevel,
    /// The highest level that the replica applies: [`FeatureLevel::NEWEST`], except in tests.
    pub known: FeatureLevel,
}

impl Levels {
    /// The levels of this version, with this active level.
    #[must_use]
    pub fn active(active: FeatureLevel) -> Self {
        Self { active, known: FeatureLevel::NEWEST }
    }
}
