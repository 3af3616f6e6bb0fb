//! Closed groups: groups that are not served because their replica is damaged or had to stop. Describes why, and whether the replica can be
//! replaced.

use std::fmt;

use ringfort_engine::Generation;
use ringfort_raft::Configuration;
use ringfort_request::{Code, Refusal};
use ringfort_types::{GroupId, ReplicaId};

use crate::worker::name_of;

/// A group that is not served.
#[derive(Debug)]
pub(crate) struct ClosedGroup {
    pub(crate) replica: ReplicaId,
    pub(crate) reason: Reason,
    /// The group has other members, so this replica can be replaced.
    pub(crate) quarantined: bool,
    /// The log has records of the group.
    pub(crate) in_log: bool,
    /// The generation of its base; 0 if there is none.
    pub(crate) generation: Generation,
}

impl ClosedGroup {
    /// The catalog shows that the group has other members. A group that began with one replica can have grown, and what is left of a
    /// damaged log may not show that.
    pub(in crate::worker) fn quarantine(&mut self) {
        (self.reason.sequel, self.quarantined) = (QUARANTINED, true);
    }
}

/// Why a group is not served and what follows, in words for operators.
#[derive(Debug)]
pub(crate) struct Reason {
    what: String,
    /// The end of the sentence, with its punctuation.
    sequel: &'static str,
}

impl<T: Into<String>> From<T> for Reason {
    fn from(what: T) -> Self {
        Self { what: what.into(), sequel: "" }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.what, self.sequel)
    }
}

const QUARANTINED: &str = "; its replica is quarantined until it is replaced";

/// The remedy if the group has no other copy.
pub(crate) const RESTORE: &str = "; restore the data directory or a backup";

/// The remedy if the log does not contain a group. The present log files must be removed first: they were
/// started without the missing ones and may have the same names, so that they could count as newer.
pub(crate) const RESTORE_LOG: &str = ": stop the node, remove its log-*.seg files and put back those that it had before, or restore a backup";

/// A quarantined replica is replaced. Otherwise `cure` says what the operator can do.
pub(crate) fn reason_of(quarantined: bool, what: &str, cure: &'static str) -> Reason {
    Reason { what: what.to_owned(), sequel: if quarantined { QUARANTINED } else { cure } }
}

/// Whether a replica's group has other members. A blank configuration does not show them, and counts as if it did.
pub(crate) fn has_others(configuration: &Configuration, replica: ReplicaId) -> bool {
    configuration.is_blank() || configuration.members() != [replica]
}

pub(in crate::worker) fn closed(group: GroupId, reason: &Reason) -> Refusal {
    Refusal::new(Code::Unavailable, format!("{} is closed: {reason}", name_of(group)))
}
