//! The opening of a segment: its first batches. They contain the state of every group and, after a
//! start, the entries that were not proven durable in their old segment.
//!
//! All batches of an opening but the last have the flag `MORE`. A segment counts only when the last
//! one is on disk, so an opening of any size takes effect as a whole.

use std::collections::BTreeMap;

use ringfort_types::GroupId;

use crate::builder::{Batch, BatchBuilder};
use crate::chain::Chain;
use crate::format::{Rewrite, flags, kinds, push_rewritten, push_state, state_bytes};
use crate::group::Group;

/// Builds the batches of an opening. The builder's segment is the active one of the chain.
pub(crate) struct Opening<'a> {
    pub(crate) builder: &'a mut BatchBuilder,
    pub(crate) chain: &'a Chain,
    /// Number of the first batch.
    pub(crate) sequence: u64,
    /// Target size of a batch.
    pub(crate) batch_bytes: u64,
}

impl Opening<'_> {
    /// Returns the batches of the opening in order; at least one.
    pub(crate) fn build(
        mut self,
        groups: &BTreeMap<GroupId, Group>,
        carried_over: &[Rewrite],
    ) -> Vec<Batch> {
        let mut batches = Vec::new();
        let mut offset = 0;
        self.builder.begin(offset, self.sequence);
        for (id, group) in groups {
            let state = group.state();
            self.end_batch_if_full(&mut batches, &mut offset, state_bytes(state.terms.len()));
            push_state(&mut self.builder.record(), *id, group.sequence, &state);
            self.builder.list(&mut None, *id, kinds::STATE, group.sequence);
        }
        for entry in carried_over {
            self.end_batch_if_full(&mut batches, &mut offset, entry.record_bytes());
            push_rewritten(&mut self.builder.record(), entry);
        }
        batches.push(self.builder.finish(flags::OPENING, self.chain.oldest_needed()));
        batches
    }

    /// Ends the batch if the next record would make it too long.
    fn end_batch_if_full(&mut self, batches: &mut Vec<Batch>, offset: &mut u64, record: usize) {
        let full = self.builder.length_with(record) > self.batch_bytes;
        if !full || self.builder.is_empty() {
            return;
        }
        let more = flags::OPENING | flags::MORE;
        let batch = self.builder.finish(more, self.chain.oldest_needed());
        *offset = batch.header.end();
        batches.push(batch);
        self.sequence += 1;
        self.builder.begin(*offset, self.sequence);
    }
}
