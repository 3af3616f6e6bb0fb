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
    /// The level at which a cluster is formed, because founders may have different versions.
    pub const FIRST: Self = Self(1);
    /// Nodes join, leave and are replaced.
    pub const MEMBERSHIP: Self = Self(2);
    /// The catalog has users and roles.
    pub const ACCOUNTS: Self = Self(3);
    /// Writes can belong to sessions.
    pub const SESSIONS: Self = Self::ACCOUNTS;
    /// Nodes probe each other and spread what they find, and the replicas of a dead node are rebuilt without a command.
    pub const GOSSIP: Self = Self(4);
    /// A full node can have the leaders of its shards evict keys.
    pub const EVICTION: Self = Self::GOSSIP;
    /// The catalog records recoveries from a lost majority.
    pub const RECOVERY: Self = Self::GOSSIP;
    /// Nodes produce streams for each other.
    pub const STREAMS: Self = Self(5);
    /// Increments, changes of a time to live, and conditions on values.
    pub const OPERATIONS: Self = Self::STREAMS;
    /// The record of the backups has the cause of a gap, and details of the last good backup.
    pub const BACKUP_DETAILS: Self = Self(6);
    /// The history of a shard has fingerprints, and a promotion ends the sessions of the old primary.
    pub const FINGERPRINTS: Self = Self(6);
    /// Streams are job queues: they have delays, dead messages and retention.
    pub const QUEUES: Self = Self(6);
    /// Leaders run Redis commands, and log their effects as rounds.
    pub const REDIS: Self = Self(6);
    /// The catalog has flags for Redis's keyspace events, and entries carry those flags.
    pub const KEYSPACE_EVENTS: Self = Self(7);
    /// Nodes tell each other about their Redis subscribers and connections.
    pub const REDIS_COUNTS: Self = Self(7);
    /// Each user's Redis scripts have limits of their own.
    pub const SCRIPT_OWNERS: Self = Self(7);
    /// A long Redis program locks its database, and commits its effects in pieces.
    pub const LONG_PROGRAMS: Self = Self(7);
    /// A round logs only the changed parts of a large value.
    pub const PATCHES: Self = Self(7);
    /// Redis streams have consumer groups.
    pub const CONSUMER_GROUPS: Self = Self(7);
    /// Redis clients have shard channels.
    pub const SHARD_CHANNELS: Self = Self(7);
    /// The catalog has quotas, and shards count the bytes below their prefixes.
    pub const QUOTAS: Self = Self(7);
    /// The record of a node says whether the node is cordoned.
    pub const CORDON: Self = Self(7);
    /// Nodes exchange echoes, and connect through a relay if their link is bad.
    pub const TUNNELS: Self = Self(7);
    /// The record of the backups has their progress, the proof that their files exist, and the backups that were started by hand.
    pub const BACKUP_PROOF: Self = Self(7);
    /// The record of the backups says whether a backup is encrypted.
    pub const BACKUP_ENCRYPTION: Self = Self(8);
    /// The record of a mirror can mark a drill, and remembers promotions.
    pub const DRILLS: Self = Self(7);
    /// A cut of a mirror continues from the pages that an interrupted cut has staged.
    pub const RESUMED_CUTS: Self = Self(7);
    /// Job queues keep the errors of failed jobs, cancel delayed jobs, and add jitter to a backoff.
    pub const JOB_ERRORS: Self = Self(7);
    /// A consumer group changes single settings, and a claim can require that its group exists.
    pub const GROUP_UPDATES: Self = Self(8);
    /// The lowest level at which this version serves requests and works with other programs. It is the level of version 0.4.0.
    pub const FLOOR: Self = Self(7);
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
