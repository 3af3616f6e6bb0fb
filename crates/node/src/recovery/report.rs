//! What a surviving data directory contains.

use std::collections::BTreeMap;

use ringfort_cluster::control::{CatalogCopy, NodeName, RecoveryId};
use ringfort_raft::Configuration;
use ringfort_types::{Applied, GroupId, Index, NodeNumber, ReplicaId, Term, Version};

/// The content of one data directory, without its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub name: NodeName,
    pub number: NodeNumber,
    /// The latest recovery that it took part in.
    pub recovery: RecoveryId,
    /// Authentication was on when it last ran.
    pub had_authentication: bool,
    /// Its cached copy of the catalog. Everything in it was committed.
    pub cached_catalog: CatalogCopy,
    /// The content of its replica of the catalog, if it has a usable one.
    pub replicated_catalog: Option<CatalogCopy>,
    pub copies: BTreeMap<GroupId, ReplicaCopy>,
}

/// How much of a replica can be read. Better ones are greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum CopyHealth {
    /// Its store cannot be opened, or its log cannot be applied.
    #[default]
    Unusable,
    /// Some keys of its store cannot be read.
    StoreDamaged,
    /// Its log has lost records. The state before them can be read.
    LogDamaged,
    /// No damage was found.
    Whole,
}

/// One replica in a data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaCopy {
    pub replica: ReplicaId,
    /// How much of it can be read.
    pub health: CopyHealth,
    /// Describes the damage. Empty if there is none.
    pub damage: String,
    /// Its last readable entry.
    pub last: Applied,
    /// The highest term that it knows.
    pub term: Term,
    /// How many of its last entries are not known to be committed.
    pub unconfirmed: u64,
    /// The revision after its last entry.
    pub revision: Version,
    /// The number of keys after its last entry.
    pub keys: u64,
    /// The newest configuration in it.
    pub configuration: Configuration,
}

impl ReplicaCopy {
    /// Whether a group can continue from it. A learner that has received nothing has no data.
    pub(super) fn has_data(&self) -> bool {
        self.health > CopyHealth::Unusable && self.last.index > Index(0)
    }

    /// The greatest copy of a group is its source. Raft's order of logs decides, unless keys cannot be read.
    pub(super) fn rank(&self) -> (bool, bool, Term, Index, CopyHealth) {
        let is_readable = self.health > CopyHealth::StoreDamaged;
        (self.has_data(), is_readable, self.last.term, self.last.index, self.health)
    }
}
