//! Checks that blocking pops deliver each element of the list `jobs` exactly once, and a consumer group each entry of the stream `work`.

use std::collections::BTreeSet;

use super::require;
use crate::cluster::report::Violation;

#[derive(Debug, Default)]
pub(super) struct Deliveries {
    /// The elements whose pushes were acknowledged.
    pub(super) pushed: BTreeSet<u64>,
    /// The number of pops that may have taken an element without a reply.
    pub(super) pops_in_doubt: usize,
    pub(super) popped: BTreeSet<u64>,
}

impl Deliveries {
    pub(super) fn handle_popped(&mut self, id: u64) -> Result<(), Violation> {
        require(self.popped.insert(id), "redis_delivers_once", &format!("{id} appears twice"))
    }

    /// Like [`Self::check`], for a consumer group that acknowledges nothing. An entry whose reply was lost has to be `pending` too.
    pub(super) fn check_group(mut self, pending: &[u64], left: &[u64]) -> Result<(), Violation> {
        let delivered = std::mem::take(&mut self.popped);
        pending.iter().try_for_each(|id| self.handle_popped(*id))?;
        require(
            delivered.is_subset(&self.popped),
            "redis_delivers_once",
            "a delivered entry is not pending",
        )?;
        self.check(left)
    }

    /// `left` has the elements that are still in the list.
    pub(super) fn check(mut self, left: &[u64]) -> Result<(), Violation> {
        left.iter().try_for_each(|id| self.handle_popped(*id))?;
        let lost = Vec::from_iter(self.pushed.difference(&self.popped));
        let what = format!("{lost:?} are lost, and {} pops are in doubt", self.pops_in_doubt);
        require(lost.len() <= self.pops_in_doubt, "redis_delivers_once", &what)
    }
}

/// The ids of the tasks in the words of a reply to `XREADGROUP`.
pub(super) fn jobs_in(words: &str) -> Vec<u64> {
    words.split(' ').filter_map(|word| word.parse().ok()).collect()
}
