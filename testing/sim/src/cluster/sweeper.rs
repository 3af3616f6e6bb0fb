//! A client that deletes a range. No other client writes its keys, so it knows each answer exactly.
//!
//! In each round it puts keys, deletes them part by part, puts one again, repeats the first part, and lists what is left. Each request
//! has an idempotency key, and is sent to any node until it is answered.

use std::time::Duration;

use bytes::Bytes;
use ringfort_node::KeyRequest;
use ringfort_request::{
    Batch, Code, Condition, Consistency, DeleteRange, Identity, List, Operation, RangeDeleted,
    successor,
};
use ringfort_types::Key;

use super::Run;
use super::clients::Wake;
use super::mix::{MILLI, SECOND, about};
use super::node::{ClientRequest, Reply};
use super::queue::Event;
use super::report::{Count, Violation};

/// Its number among the clients.
pub(super) const CLIENT: usize = 1 << 16;
/// What its keys begin with.
pub(super) const PREFIX: &str = "range.";
const KEYS: u64 = 24;

#[derive(Clone, Copy, Debug, Default)]
enum Phase {
    #[default]
    Fill,
    Delete,
    PutAgain,
    Repeat,
    Look,
}

#[derive(Debug, Default)]
pub(super) struct Sweeper {
    round: u64,
    phase: Phase,
    /// The answers to the parts of this round.
    parts: Vec<RangeDeleted>,
    request: u64,
}

fn key(number: u64) -> Key {
    Key::new(format!("{PREFIX}{number}")).expect("it is short")
}

impl Sweeper {
    fn body(&self) -> KeyRequest {
        let identity =
            |name: &str| Identity::IdempotencyKey(format!("{}.{name}", self.round).into());
        let put = |keys, name| {
            let put = |number| Operation::Put {
                key: key(number),
                value: Bytes::new(),
                ttl: None,
                condition: Condition::Always,
            };
            KeyRequest::Batch(Batch {
                operations: (0..keys).map(put).collect(),
                atomic: false,
                identity: identity(name),
            })
        };
        let delete = |before: &[RangeDeleted]| {
            let last = before.last().and_then(|part| part.next_after.as_ref());
            KeyRequest::DeleteRange(DeleteRange {
                prefix: PREFIX.into(),
                start: last.and_then(successor).unwrap_or_default(),
                end: None,
                keys_max: 12,
                dry_run: false,
                identity: identity(&before.len().to_string()),
            })
        };
        match self.phase {
            Phase::Fill => put(KEYS, "fill"),
            Phase::Delete => delete(&self.parts),
            Phase::PutAgain => put(1, "again"),
            Phase::Repeat => delete(&[]),
            Phase::Look => KeyRequest::List(List {
                prefix: PREFIX.into(),
                start: Bytes::new(),
                end: None,
                after: None,
                limit: 100,
                bytes_max: 1 << 20,
                keys_only: true,
                reverse: true,
                of_streams: false,
                max_staleness: None,
                consistency: Consistency::Linearizable,
            }),
        }
    }

    /// Handles an answer without a refusal. Returns whether it is right.
    fn advance(&mut self, reply: &Reply) -> bool {
        let deleted = reply.other.clone().and_then(|other| other.into_range_deleted().ok());
        let (phase, is_right) = match (self.phase, &deleted, &reply.page) {
            (Phase::Fill, ..) => (Phase::Delete, true),
            (Phase::Delete, Some(part), _) => {
                self.parts.push(part.clone());
                let sum: u64 = self.parts.iter().map(|part| part.keys).sum();
                if part.next_after.is_some() {
                    (Phase::Delete, true)
                } else {
                    (Phase::PutAgain, sum == KEYS)
                }
            }
            (Phase::PutAgain, ..) => (Phase::Repeat, true),
            (Phase::Repeat, Some(part), _) => {
                (Phase::Look, *part == RangeDeleted { replayed: true, ..self.parts[0].clone() })
            }
            (Phase::Look, _, Some(page)) => {
                (self.round, self.parts) = (self.round + 1, Vec::new());
                (Phase::Fill, page.items.iter().map(|item| &item.key).eq([&key(0)]))
            }
            _ => return false,
        };
        self.phase = phase;
        is_right
    }
}

impl Run {
    pub(super) fn start_sweeper(&mut self) {
        if self.options.counters {
            self.queue.push(self.now, Event::Client { client: CLIENT, wake: Wake::Think });
        }
    }

    /// Sends the next request, or the same one again.
    pub(super) fn wake_sweeper(&mut self, wake: Wake) {
        let sweeper = &mut self.clients.sweeper;
        if self.clients.script_only
            || matches!(wake, Wake::GiveUp(request) if request != sweeper.request)
        {
            return;
        }
        sweeper.request += 1;
        let (request, timeout) =
            (sweeper.request, self.random.between(self.mix.timeout / 20, self.mix.timeout));
        let inbound = ClientRequest {
            client: CLIENT,
            request,
            timeout: Duration::from_nanos(timeout),
            body: sweeper.body(),
            stream: None,
        };
        let node = self.random.index(self.machines.len());
        self.queue.push(self.now + self.mix.latency, Event::Request { node, inbound });
        // It often gives up early, so that two attempts run at the same time.
        let late = self.now + self.random.between(MILLI, 2 * timeout);
        self.queue.push(late, Event::Client { client: CLIENT, wake: Wake::GiveUp(request) });
    }

    pub(super) fn answer_sweeper(&mut self, request: u64, reply: &Reply) -> Result<(), Violation> {
        let sweeper = &mut self.clients.sweeper;
        if request != sweeper.request {
            return Ok(());
        }
        let refusal = match &reply.results {
            Ok(results) => results.iter().find_map(|result| result.as_ref().err()),
            Err(refusal) => Some(refusal),
        };
        let is_right = match refusal.map(|refusal| refusal.code) {
            Some(
                Code::Unavailable
                | Code::Timeout
                | Code::Overloaded
                | Code::StorageFull
                | Code::Conflict,
            ) => return Ok(()),
            Some(_) => false,
            None => sweeper.advance(reply),
        };
        if !is_right {
            return Err(Violation {
                name: "ranges_are_deleted_once",
                what: format!("{sweeper:?} after {reply:?}"),
            });
        }
        sweeper.request += 1;
        let is_round_over = matches!(sweeper.phase, Phase::Fill);
        self.totals.add(Count::RangesDeleted, is_round_over.into());
        let at = self.now + about(&mut self.random, if is_round_over { 2 * SECOND } else { MILLI });
        self.queue.push(at, Event::Client { client: CLIENT, wake: Wake::Think });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::{RunOptions, run};
    use super::*;

    #[test]
    fn ranges_are_deleted_once_under_faults() {
        for (seed, on_disk) in [(2, false), (3, true)] {
            let (mutant, outages, counters, trace) = (None, false, true, false);
            let outcome = run(RunOptions {
                seed,
                seconds: 30,
                mutant,
                on_disk,
                outages,
                counters,
                sites: false,
                redis: false,
                quotas: false,
                stopped_clocks: false,
                clocks: false,
                trace,
            });
            assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
            assert!(outcome.totals.of(Count::RangesDeleted) > 0);
        }
    }
}
