//! Checks that blocking pops deliver each element of the list `jobs` exactly once.

use std::collections::BTreeSet;

use super::require;
use crate::cluster::report::Violation;

#[derive(Debug, Default)]
pub(super) struct Deliveries {
    /// The elements whose pushes were acknowledged.
    pub(super) pushed: BTreeSet<u64>,
    /// The number of pops that may have taken an element without a reply.
    pub(super) pops_in_doubt: usize,
    popped: BTreeSet<u64>,
}

impl Deliveries {
    pub(super) fn handle_popped(&mut self, id: u64) -> Result<(), Violation> {
        require(self.popped.insert(id), "redis_delivers_once", &format!("{id} appears twice"))
    }

    /// `left` has the elements that are still in the list.
    pub(super) fn check(mut self, left: &[u64]) -> Result<(), Violation> {
        left.iter().try_for_each(|id| self.handle_popped(*id))?;
        let lost = Vec::from_iter(self.pushed.difference(&self.popped));
        let what = format!("{lost:?} are lost, and {} pops are in doubt", self.pops_in_doubt);
        require(lost.len() <= self.pops_in_doubt, "redis_delivers_once", &what)
    }
}
