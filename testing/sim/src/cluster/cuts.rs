//! A client that takes cuts, and their comparison with the true state.
//!
//! While it waits, the highest commit index of each shard is noted after every turn. A cut has to equal one of these moments. At the end, each
//! transaction that watchers have seen has to be wholly inside a cut or outside, and inside if it was acknowledged before. Every fourth cut may
//! be partial: it says nothing about its missing shards, or about the transactions that these decide.

#[cfg(test)]
mod scenarios;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringfort_check::Outcome;
use ringfort_node::KeyRequest;
use ringfort_request::{Change, Code, Cut, Response};

use super::Run;
use super::clients::{Wake, shard_of};
use super::mix::{MILLI, SECOND};
use super::node::{ClientRequest, Reply};
use super::queue::Event;
use super::report::{Count, Violation};

/// Its number among the clients.
pub(super) const CLIENT: usize = (1 << 16) + 1;
const TIMEOUT: u64 = SECOND;

#[derive(Debug, Default)]
pub(super) struct Cuts {
    request: u64,
    /// When it was sent, if it has no answer.
    sent: Option<u64>,
    /// The highest commit index that each shard has had, and all such moments since the request.
    committed: Vec<u64>,
    moments: BTreeSet<Vec<u64>>,
    /// Each with the times of its request and its answer.
    taken: Vec<(u64, u64, Cut)>,
    /// What watchers have seen, by key and version: the position and the transaction.
    changes: BTreeMap<(String, u64), (u64, String)>,
}

impl Cuts {
    /// Whether the shards of a cut had these commit indexes at one of the noted moments.
    fn is_moment(&self, cut: &Cut) -> bool {
        self.moments.iter().any(|moment| {
            let mut shards = (0..).zip(&cut.shards).zip(moment);
            shards.all(|((shard, own), index)| own.index == *index || cut.missing.contains(&shard))
        })
    }

    pub(super) fn note_change(&mut self, change: &Change) {
        if change.position > 0 {
            self.changes.insert(
                (String::from_utf8_lossy(&change.key).into_owned(), change.version),
                (change.position, change.txn.clone()),
            );
        }
    }
}

impl Run {
    pub(super) fn start_cuts(&mut self) {
        self.clients.cuts.committed = vec![0; self.mix.shards as usize];
        self.queue.push(self.now + SECOND, Event::Client { client: CLIENT, wake: Wake::Think });
    }

    /// Follows a turn of a node.
    pub(super) fn note_commits(&mut self, node: usize) {
        let cuts = &mut self.clients.cuts;
        let Some(process) = self.machines[node].process.as_ref().filter(|_| cuts.sent.is_some())
        else {
            return;
        };
        for (shard, highest) in (0..).zip(&mut cuts.committed) {
            *highest = process.commit(ringfort_types::ShardId(shard)).max(*highest);
        }
        if !cuts.moments.contains(&cuts.committed) {
            cuts.moments.insert(cuts.committed.clone());
        }
    }

    pub(super) fn ask_for_cut(&mut self, wake: Wake) {
        let cuts = &mut self.clients.cuts;
        if matches!(wake, Wake::GiveUp(request) if request != cuts.request || cuts.sent.is_none()) {
            return;
        }
        (cuts.request, cuts.sent) = (cuts.request + 1, (!self.healed).then_some(self.now));
        if self.healed {
            return;
        }
        let request = cuts.request;
        (0..self.machines.len()).for_each(|node| self.note_commits(node));
        self.clients.cuts.moments = [self.clients.cuts.committed.clone()].into();
        let inbound = ClientRequest {
            client: CLIENT,
            request,
            timeout: Duration::from_nanos(TIMEOUT),
            body: if request.is_multiple_of(4) { KeyRequest::PartialCut } else { KeyRequest::Cut },
            stream: None,
        };
        let node = self.random.index(self.machines.len());
        self.queue.push(self.now + self.mix.latency, Event::Request { node, inbound });
        self.queue.push(
            self.now + 2 * TIMEOUT,
            Event::Client { client: CLIENT, wake: Wake::GiveUp(request) },
        );
    }

    pub(super) fn take_cut(&mut self, request: u64, reply: Reply) -> Result<(), Violation> {
        let cuts = &mut self.clients.cuts;
        let Some(sent) = cuts.sent.take_if(|_| request == cuts.request) else { return Ok(()) };
        self.queue.push(
            self.now + self.random.below(600 * MILLI),
            Event::Client { client: CLIENT, wake: Wake::Think },
        );
        let cut: Cut = match reply.into_other().and_then(Response::into_cut) {
            Ok(cut) => cut,
            Err(refusal)
                if matches!(refusal.code, Code::Timeout | Code::Unavailable | Code::Overloaded) =>
            {
                return Ok(());
            }
            Err(refusal) => {
                return Err(Violation { name: "cuts_are_answered", what: format!("{refusal:?}") });
            }
        };
        if !cuts.is_moment(&cut) {
            return Err(Violation {
                name: "cuts_are_moments",
                what: format!("{cut:?} is none of {:?}", cuts.moments),
            });
        }
        self.totals.add(Count::CutsTaken, 1);
        self.totals.add(Count::CutAttempts, cut.attempts.into());
        self.totals
            .add(Count::LateParts, cut.shards.iter().map(|shard| shard.late.len() as u64).sum());
        cuts.taken.push((sent, self.now, cut));
        Ok(())
    }

    pub(super) fn check_cuts(&self) -> Result<(), Violation> {
        let Cuts { taken, changes, .. } = &self.clients.cuts;
        let placed = |(key, _): &(String, u64), (position, txn)| {
            (shard_of(key, self.mix.shards).0 as usize, position, txn)
        };
        let mut transactions = BTreeMap::<_, Vec<_>>::new();
        for (name, (position, txn)) in changes.iter().filter(|(_, (_, txn))| !txn.is_empty()) {
            transactions.entry(txn).or_default().push(placed(name, (*position, txn)));
        }
        // An attempt of a write with an identity may have got the answer of an earlier one.
        let writes = self.clients.history.iter().filter_map(|event| {
            let Outcome::Written { version } = event.outcome else { return None };
            let (name, (position, txn)) = changes.get_key_value(&(event.key.clone(), version))?;
            Some((event, placed(name, (*position, txn))))
        });
        let writes = Vec::from_iter(writes);
        for (sent, answered, cut) in taken {
            let has = |(shard, position, txn): &(usize, u64, &String)| {
                cut.shards[*shard].has(*position, txn)
            };
            let is_covered = |(shard, _, txn): &(usize, u64, &String)| {
                let lacks = |missing: &u32| {
                    *missing as usize == *shard || txn.starts_with(&format!("{missing}."))
                };
                !cut.missing.iter().any(lacks)
            };
            let is_torn = |parts: &&Vec<_>| {
                parts.iter().any(|part| is_covered(part) && has(part))
                    && parts.iter().any(|part| is_covered(part) && !has(part))
            };
            if let Some(parts) = transactions.values().find(is_torn) {
                return Err(Violation {
                    name: "cuts_have_whole_transactions",
                    what: format!("{cut:?} has some of {parts:?}"),
                });
            }
            let is_wrong = |(event, change): &&(&ringfort_check::Event, _)| {
                if has(change) {
                    event.write.is_none() && event.invoked_us > answered / 1_000
                } else {
                    is_covered(change) && event.returned_us < sent / 1_000
                }
            };
            if let Some(write) = writes.iter().find(is_wrong) {
                return Err(Violation {
                    name: "cuts_follow_real_time",
                    what: format!("{cut:?} from {sent} to {answered} ns, and {write:?}"),
                });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use ringfort_node::NodeGuard;

    use super::super::mutants::{Mutant, try_mutant};
    use super::super::script::usual_cluster;
    use super::*;

    #[test]
    fn a_leader_that_is_lost_during_a_hold_stops_neither_writes_nor_later_cuts() {
        let mut run = usual_cluster(1, 3, 6, |formed| formed);
        run.until(Run::is_upgraded);
        run.start_cuts();
        let taken = |run: &Run| run.totals.of(Count::CutsTaken);
        for (node, delay) in [(0, 500_000), (1, 900_000), (2, 1_300_000)] {
            let before = taken(&run);
            run.until(
                |run| if taken(run) > before + 2 { Ok(()) } else { Err("no cut is taken".into()) },
            );
            let request = run.clients.cuts.request;
            while run.clients.cuts.request == request {
                run.must_step();
            }
            run.pass(delay);
            run.power_off(node);
            let (before, written) = (taken(&run), run.clients.history.len());
            run.until(|run| {
                if taken(run) > before && run.clients.history.len() > written + 50 {
                    Ok(())
                } else {
                    Err("the others are stuck".into())
                }
            });
            run.power_on(node);
            run.until_settled();
        }
        run.check();
    }

    #[test]
    #[ignore = "slow: a campaign for each mutant"]
    fn slow_a_cut_without_its_hold_or_its_late_parts_is_caught() {
        for guard in [NodeGuard::CutsNeedTheirHold, NodeGuard::CutsHaveLateParts] {
            let (_, violation) = try_mutant(Mutant::WithoutNode(guard), 1, 30, 10).caught.unwrap();
            assert!(violation.name.starts_with("cuts_"), "{violation}");
        }
    }
}
