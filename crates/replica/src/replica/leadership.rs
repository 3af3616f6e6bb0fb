//! The questions about its own role that the parts of a replica ask the Raft group.

use ringfort_raft::{Group, Role};
use ringfort_types::Term;

pub(super) trait Leadership {
    fn leads(&self) -> bool;

    /// Whether the replica accepts requests: it is the leader and is not transferring leadership.
    fn serves(&self) -> bool;

    fn is_only_voter(&self) -> bool;

    /// The term, if the replica leads and has applied the entries of earlier leaders.
    fn led_term(&self) -> Option<Term>;
}

impl Leadership for Group {
    #[inline]
    fn leads(&self) -> bool {
        self.role() == Role::Leader
    }

    #[inline]
    fn serves(&self) -> bool {
        self.leads() && !self.is_transferring()
    }

    fn is_only_voter(&self) -> bool {
        self.configuration().is_alone(self.id())
    }

    fn led_term(&self) -> Option<Term> {
        (self.leads() && self.has_applied_to_current_term()).then(|| self.last().term)
    }
}
