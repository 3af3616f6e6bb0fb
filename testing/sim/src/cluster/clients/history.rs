//! Adds a call and its outcomes to the history that the checker reads.

use ringfort_check::{Event as Asking, Member, Operation, Outcome};

use super::{Call, PendingCall};
use crate::cluster::Run;
use crate::cluster::mix::MILLI;

impl Run {
    pub(super) fn record(
        &mut self,
        client: usize,
        pending: &PendingCall,
        outcomes: &[Outcome],
        staleness_ms: Option<u64>,
    ) {
        let Call { operations, batch, keyed, .. } = &pending.call;
        // The bound for clocks: the node's own clock may be fast or slow.
        let slack = |time: u64| time * 3 * self.mix.drift / 1_000_000;
        let real =
            |ms| self.stops.real_age(pending.invoked..self.now, (ms + slack(ms) + 1) * MILLI);
        let staleness_us = staleness_ms.map(|ms| real(ms).div_ceil(1_000));
        let known = &mut self.clients.list[client].known;
        for ((position, (key, operation)), outcome) in (0..).zip(operations).zip(outcomes) {
            match outcome {
                Outcome::Written { version } | Outcome::Found { version, .. } => {
                    known.insert(key.clone(), *version);
                }
                Outcome::Absent => drop(known.remove(key)),
                _ => {}
            }
            let is_check = matches!(operation, Operation::Check { .. });
            let outcome =
                outcomes.iter().find(|it| is_check && **it == Outcome::Unknown).unwrap_or(outcome);
            let mut operation = operation.clone();
            if let Operation::Put { ttl_ms: Some(ttl), .. } = &mut operation {
                let least = if self.sizes.evicts { 0 } else { ttl.saturating_sub(slack(*ttl)) };
                *ttl = least.saturating_sub(1).max(1);
            }
            self.clients.history.push(Asking {
                client: u32::try_from(client).unwrap_or(u32::MAX),
                key: key.clone(),
                write: (*keyed && operation != Operation::Get)
                    .then_some(pending.number << 10 | u64::from(position)),
                operation,
                invoked_us: pending.invoked / 1_000,
                returned_us: self.now / 1_000 + 1,
                outcome: outcome.clone(),
                batch: batch.map(|atomic| Member { batch: pending.number, position, atomic }),
                staleness_us,
            });
        }
    }
}
