//! Idempotency keys with and without quotes, on current nodes and on those of 6e9fdf9, which treat
//! them as different keys.

use ringfort_replica::command::{CommandIdentity, PayloadBuilder};
use ringfort_replica::{Answer, ApplyOutput, Reply, Ticket};
use ringfort_request::Operation;
use ringfort_types::{Entry, FeatureLevel, HardState, Levels, Monotonic, NamespaceId, ShardTime};

use crate::replica::Host;
use crate::support::{self, Enqueue, done_put, engine, idempotent, put};

const BARE: &str = "k1";
const QUOTED: &str = "\"k1\"";

fn host(entries: Vec<Entry>) -> Host {
    let hard_state = HardState {
        term: entries.last().map_or_default(|entry| entry.term),
        ..HardState::default()
    };
    let levels = Levels::active(FeatureLevel::NEWEST);
    Host::start(levels, hard_state, entries, Monotonic(1_000_000_000))
}

impl Host {
    fn keyed(&mut self, ticket: u64, key: &'static str, atomic: bool, operations: &[Operation]) {
        let (now, ticket) = (self.now, Ticket(ticket));
        let identity = idempotent(key);
        self.replica.enqueue(&self.engine, now, ticket, &identity, atomic, operations).unwrap();
    }

    fn last(&self) -> &Answer {
        &self.answers.last().unwrap().1
    }
}

fn replayed(reply: Reply) -> Answer {
    Answer { reply, replayed: true }
}

/// The entry that a leader of 6e9fdf9 writes: the key as sent, regardless of remembered answers.
fn entry_of_old_leader(before: &Entry, identity: &CommandIdentity, operation: Operation) -> Entry {
    let mut payload = PayloadBuilder::new();
    payload.operations(NamespaceId::default(), identity, false, &[operation]);
    let payload = payload.finish(ShardTime(1000), FeatureLevel(1));
    Entry { term: before.term, index: before.index.next(), payload }
}

#[test]
fn a_retry_is_recognised_in_the_other_spelling() {
    for (first, second) in [(BARE, QUOTED), (QUOTED, BARE)] {
        let mut host = host(Vec::new());
        host.keyed(1, first, false, &[put("a", "1")]);
        // In the same turn, in the next one before anything is written, and when the answer is
        // remembered.
        host.keyed(2, second, false, &[put("a", "1")]);
        let mut out = ringfort_replica::Output::default();
        host.replica.poll(&mut host.engine, host.now, &mut out).unwrap();
        host.keyed(3, second, false, &[put("a", "1")]);
        host.take(out);
        host.settle();
        host.keyed(4, second, false, &[put("a", "1")]);
        host.settle();
        let answers: Vec<_> = host.answers.iter().map(|(_, answer)| answer.clone()).collect();
        let again = || replayed(done_put(1));
        assert_eq!(answers[0], Answer { reply: done_put(1), replayed: false });
        assert_eq!(answers[1..], [again(), again(), again()], "{first}, then {second}");
        host.keyed(5, second, false, &[put("a", "2")]);
        host.settle();
        assert_eq!(host.last().reply, Reply::Mismatch);
        let mut host = host.restart(std::time::Duration::ZERO);
        host.keyed(6, second, false, &[put("a", "1")]);
        host.settle();
        assert_eq!(*host.last(), again());
    }
}

#[test]
fn an_atomic_batch_reserves_its_scopes_in_both_spellings() {
    let mut host = host(Vec::new());
    let batch = [put("a", "1"), put("b", "1")];
    host.keyed(1, BARE, true, &batch);
    host.keyed(2, QUOTED, true, &batch);
    host.settle();
    assert!(host.last().replayed);
    // Its second operation has the scope of the first request.
    host.keyed(3, QUOTED, true, &[put("c", "1"), put("b", "1")]);
    host.settle();
    assert_eq!(host.last().reply, Reply::Mismatch);
}

/// A write that an old leader executed is repeated at a new one.
#[test]
fn a_write_of_an_old_leader_is_not_executed_again() {
    for sent in [BARE, QUOTED] {
        let first = host(Vec::new()).entries.last().unwrap().clone();
        let written = entry_of_old_leader(&first, &idempotent(sent), put("a", "1"));
        let mut host = host(vec![first, written]);
        for (ticket, again) in [(1, sent), (2, BARE), (3, QUOTED)] {
            host.keyed(ticket, again, false, &[put("a", "1")]);
            host.settle();
            assert_eq!(*host.last(), replayed(done_put(1)), "{sent}, then {again}");
        }
    }
}

/// A write that a new leader executed is repeated at an old one, with the same spelling.
#[test]
fn a_write_of_a_new_leader_is_not_executed_again_by_an_old_one() {
    for sent in [BARE, QUOTED] {
        let mut host = host(Vec::new());
        host.keyed(1, sent, false, &[put("a", "1")]);
        host.settle();
        let mut entries = host.entries.clone();
        let last = entries.last().unwrap().clone();
        entries.push(entry_of_old_leader(&last, &idempotent(sent), put("a", "1")));
        let mut engine = engine();
        let mut out = ApplyOutput::default();
        support::machine(&engine, 1).apply(&mut engine, &entries, &mut out).unwrap();
        assert_eq!(out.answers.last(), Some(&replayed(done_put(1))), "{sent}");
    }
}

/// If both spellings were used for different requests before the upgrade, each keeps its own
/// answer.
#[test]
fn keys_used_in_both_spellings_before_an_upgrade_keep_their_answers() {
    let first = host(Vec::new()).entries.last().unwrap().clone();
    let bare = entry_of_old_leader(&first, &idempotent(BARE), put("a", "1"));
    let quoted = entry_of_old_leader(&bare, &idempotent(QUOTED), put("a", "2"));
    let mut host = host(vec![first, bare, quoted]);
    for (ticket, key, value, version) in [(1, BARE, "1", 1), (2, QUOTED, "2", 2)] {
        host.keyed(ticket, key, false, &[put("a", value)]);
        host.settle();
        assert_eq!(*host.last(), replayed(done_put(version)));
    }
}
