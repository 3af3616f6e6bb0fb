//! Decides whether the quotas have room for the operations of a command.
//!
//! A write is first taken to replace nothing, which needs no read. Only if that much does not fit are the stored sizes looked up.

use std::collections::BTreeMap;

use ringfort_request::quota::{plain_usage, usage_of};
use ringfort_request::{Code, Condition, ConsumeStep, MARKS_STREAM, Operation, Refusal, Step};
use ringfort_types::Monotonic;

use super::account::Verdict;
use super::ledger::{Charge, Ledger, add};

impl Ledger {
    /// Decides about operations that take effect together. `stored` gives the present usage of an operation's key or stream.
    pub(in crate::worker) fn judge(
        &mut self,
        now: Monotonic,
        operations: &[Operation],
        stored: impl Fn(&Operation) -> u64,
    ) -> Verdict {
        if let Err(refusal) = self.estimate(operations) {
            return Verdict::Refuse(refusal);
        }
        for index in 0..self.judged.len() {
            let Charge { position, bytes } = self.judged[index];
            if !self.accounts[position].has_room(bytes) {
                let own = operations.iter().filter(|it| self.position_of(it) == Some(position));
                self.judged[index].bytes = net_growth(own, &stored);
                let verdict = self.accounts[position].judge(now, self.judged[index].bytes, false);
                if verdict != Verdict::Admit {
                    self.judged = vec![self.judged[index]];
                    return verdict;
                }
            }
        }
        Verdict::Admit
    }

    /// Refuses a transaction that could empty a cache. Each of its shards sees only a part of the operations.
    pub(in crate::worker) fn check_transaction(
        &mut self,
        operations: &[Operation],
    ) -> Result<(), Refusal> {
        self.estimate(operations)?;
        self.judged.retain(|it| self.accounts[it.position].is_too_large(it.bytes));
        self.count_refusal();
        self.judged.first().map_or(Ok(()), |it| Err(self.accounts[it.position].refusal(it.bytes)))
    }

    /// Counts the refusal of the command that was judged last.
    pub(in crate::worker) fn count_refusal(&mut self) {
        self.judged.iter().for_each(|charge| self.accounts[charge.position].refused += 1);
    }

    /// Whether the decision about a put would read the size of the stored value.
    #[inline]
    pub(in crate::worker) fn needs_stored_size(&self, put: &Operation) -> bool {
        !self.is_empty()
            && self
                .position_of(put)
                .is_some_and(|it| !self.accounts[it].has_room(usage_after(put, 0)))
    }

    fn position_of(&self, operation: &Operation) -> Option<usize> {
        self.definitions.position_of(operation.key().as_bytes())
    }

    /// Computes the largest growth that the operations can cause in each quota.
    fn estimate(&mut self, operations: &[Operation]) -> Result<(), Refusal> {
        self.judged.clear();
        for operation in operations {
            let bytes = usage_after(operation, 0);
            let Some(position) = (bytes > 0).then(|| self.position_of(operation)).flatten() else {
                continue;
            };
            let quota = &self.accounts[position].quota;
            let fault = match operation {
                _ if quota.is_removing => continue,
                Operation::Put { condition: Condition::Absent, ttl: Some(_), .. }
                    if quota.is_cache =>
                {
                    "is a cache, which could evict a held lock, and a put with a time to live and the condition \"absent\" acquires a lock; use a key outside the cache"
                }
                Operation::Put { key, value, .. } | Operation::PutKeepingTtl { key, value, .. }
                    if usage_of(key.as_bytes(), value) != bytes =>
                {
                    "counts the size that a Redis collection states, so only Redis commands and restores may write such a value"
                }
                _ => {
                    add(&mut self.judged, position, bytes);
                    continue;
                }
            };
            self.judged.clear();
            return Err(Refusal::not_applied(
                Code::InvalidArgument,
                format!("the quota \"{}\" {fault}", quota.name),
            ));
        }
        Ok(())
    }
}

/// The usage of an operation's key or stream after the operation, if that usage was `before`.
fn usage_after(operation: &Operation, before: u64) -> u64 {
    let record = |value_len| plain_usage(operation.key().as_bytes().len(), value_len);
    match operation {
        Operation::Put { value, .. } | Operation::PutKeepingTtl { value, .. } => {
            record(value.len())
        }
        // An existing counter may gain digits at the limit, because it has at most 20 of them.
        Operation::Increment { .. } if before == 0 => record(Step::TEXT_BYTES_MAX),
        Operation::Append { key, value, .. } if key.as_bytes() != MARKS_STREAM => {
            before.max(record(0)) + record(value.len())
        }
        Operation::Consume { consume, .. } if consume.step == Some(ConsumeStep::Create(())) => {
            before.max(record(0))
        }
        Operation::Delete { .. } => 0,
        _ => before,
    }
}

fn net_growth<'a>(
    operations: impl Iterator<Item = &'a Operation>,
    stored: impl Fn(&Operation) -> u64,
) -> u64 {
    let mut usages = BTreeMap::new();
    for operation in operations {
        let [_, new] = usages
            .entry((operation.namespace(), operation.key()))
            .or_insert_with(|| [stored(operation); 2]);
        *new = usage_after(operation, *new);
    }
    let sum = |side: usize| usages.values().map(|usage| usage[side]).sum::<u64>();
    sum(1).saturating_sub(sum(0))
}
