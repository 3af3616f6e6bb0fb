//! Closed groups: groups that are not served because their replica is damaged or had to stop. Describes why, and whether the replica can be
//! replaced.

use std::fmt;

use ringfort_engine::Generation;
use ringfort_raft::Configuration;
use ringfort_replica::MachineError;
use ringfort_request::{Code, Refusal};
use ringfort_types::{GroupId, ReplicaId};

use super::table::Slot;
use crate::worker::{Worker, describe, name_of};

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

impl Worker {
    /// Closes a group whose replica had to stop, and answers all requests that wait for it. Returns the refusal for the request at hand.
    pub(in crate::worker) fn close(&mut self, group: GroupId, error: &MachineError) -> Refusal {
        let reason = self.reason(group, error);
        self.close_for(group, reason)
    }

    /// Closes a group like [`Worker::close`], for any reason.
    pub(in crate::worker) fn close_for(&mut self, group: GroupId, reason: Reason) -> Refusal {
        let refusal = closed(group, &reason);
        self.messages.push_back(format!("{} is closed: {reason}", name_of(group)));
        if let Some(open) = self.end_replica(group) {
            let (replica, generation) =
                (open.replica.id(), Generation(open.replica.base().generation));
            let quarantined = has_others(open.replica.configuration(), replica);
            let closed = ClosedGroup { replica, reason, quarantined, in_log: true, generation };
            self.replicas.set(group, Slot::Closed(closed));
            // The map may already name a successor.
            self.placement.retry();
        }
        refusal
    }

    /// Why a group's replica had to stop. If its store is malformed, names the file that it was read from.
    fn reason(&self, group: GroupId, error: &MachineError) -> Reason {
        let what = describe(error);
        match (error, self.replicas.get(group)) {
            (MachineError::Malformed(_), Ok(open)) if open.replica.base().generation > 0 => {
                let file =
                    self.replicas.engine.file(group, Generation(open.replica.base().generation));
                let quarantined = has_others(open.replica.configuration(), open.replica.id());
                reason_of(quarantined, &format!("{file}: {what}"), RESTORE)
            }
            _ => what.into(),
        }
    }
}

pub(in crate::worker) fn closed(group: GroupId, reason: &Reason) -> Refusal {
    Refusal::new(Code::Unavailable, format!("{} is closed: {reason}", name_of(group)))
}
