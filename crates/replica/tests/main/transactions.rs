//! The part of one shard in transactions: locks, decisions, and commands that wait.

use std::time::Duration;

use ringfort_raft::Configuration;
use ringfort_replica::command::{CommandIdentity, PayloadBuilder};
use ringfort_replica::{NewHistory, ReadResult, Reply, Submitted, Ticket, encode_reply};
use ringfort_request::{Condition, Decision, Done, Operation, ShardAnswer, TxnId, TxnStep};
use ringfort_types::{
    Applied, FeatureLevel, Index, NamespaceId, ReplicaId, ShardId, Term, Version,
};

use crate::replica::{Host, everything, fresh};
use crate::sessions::{hex, records};
use crate::support::{Bench, delete, done_put, get, idempotent, key, machine, put};

const NONE: &CommandIdentity = &CommandIdentity::None;
const SECOND: Duration = Duration::from_secs(1);

fn id(number: u64) -> TxnId {
    TxnId { home: ShardId(9), term: Term(1), number }
}

fn check(name: &str, condition: Condition) -> Operation {
    Operation::Check { key: key(name), condition }
}

fn expiring(name: &str) -> Operation {
    Operation::Put {
        key: key(name),
        value: "lease".into(),
        ttl: Some(SECOND),
        condition: Condition::Always,
    }
}

pub(crate) fn prepare(number: u64, waits: bool) -> TxnStep {
    TxnStep::Prepare { id: id(number), waits }
}

pub(crate) fn resolve(number: u64, commit: Option<u64>) -> TxnStep {
    TxnStep::Resolve { id: id(number), commit }
}

fn decide(id: TxnId) -> TxnStep {
    let others = encode_reply(&Reply::All(vec![Done::Put(Version(77))]));
    TxnStep::Decide(Decision {
        id,
        fingerprint: 5,
        locks: Some(vec![(ShardId(0), 78)]),
        others,
        read_bytes: 0,
    })
}

/// The number of the lock in the answer to a prepare.
pub(crate) fn lock_of(reply: Option<Reply>) -> Option<u64> {
    let Some(Reply::Shard(answer)) = reply else { panic!("{reply:?}") };
    let ShardAnswer::Prepared(prepared) = *answer else { panic!("{answer:?}") };
    Some(prepared.lock)
}

impl Bench {
    fn step_as(&mut self, identity: &CommandIdentity, step: &TxnStep, all: &[Operation]) -> Reply {
        self.entry(|payload| payload.step(NamespaceId::default(), step, identity, all))
            .remove(0)
            .reply
    }

    pub(crate) fn step(&mut self, step: &TxnStep, operations: &[Operation]) -> Option<Reply> {
        Some(self.step_as(NONE, step, operations))
    }
}

impl Host {
    /// Submits a command that waits for ten seconds at most. Returns its answer, if it has one at once.
    pub(crate) fn ask(
        &mut self,
        ticket: u64,
        step: Option<&TxnStep>,
        operations: &[Operation],
    ) -> Option<Reply> {
        let until = self.now + 10 * SECOND;
        let command = Submitted {
            ticket: Ticket(ticket),
            identity: NONE,
            atomic: step.is_some(),
            operations,
            step,
            until,
        };
        self.replica.submit(&self.engine, self.now, command).unwrap();
        self.settle();
        self.answer(ticket)
    }

    fn answer(&self, ticket: u64) -> Option<Reply> {
        self.answers.iter().rfind(|(of, _)| of.0 == ticket).map(|(_, answer)| answer.reply.clone())
    }
}

/// No record of the abort keeps a late prepare from its lock. It is dropped like any whose home does not know it.
#[test]
fn a_prepare_after_its_abort_changes_nothing() {
    let mut bench = Bench::new();
    bench.step(&resolve(1, None), &[]);
    lock_of(bench.step(&prepare(1, false), &[put("a", "late")]));
    bench.step(&resolve(1, None), &[]);
    assert_eq!(bench.value("a"), None);
    assert!(records(&bench, 7).is_empty());
}

/// A repeated request meets its own commit.
#[test]
fn a_prepare_that_is_duplicated_after_its_commit_is_not_applied_again() {
    let mut bench = Bench::new();
    let lock = lock_of(bench.step(&prepare(1, false), &[put("a", "old")]));
    bench.step(&resolve(1, lock), &[]);
    bench.run(put("a", "new"));
    lock_of(bench.step(&prepare(1, false), &[put("a", "old")]));
    bench.step(&resolve(1, lock), &[]);
    assert_eq!(bench.value("a").unwrap().1, "new");
}

#[test]
fn an_entry_that_meets_a_lock_changes_nothing() {
    let mut bench = Bench::new();
    bench.step(&prepare(1, false), &[check("shared", Condition::Absent), put("a", "1")]);
    for operation in [put("shared", "x"), get("a"), delete("a")] {
        assert!(matches!(bench.run(operation.clone()), Reply::Locked { .. }), "{operation:?}");
        for step in [prepare(2, false), decide(id(3))] {
            let operations = [put("b", "x"), operation.clone()];
            assert_eq!(bench.step(&step, &operations), Some(Reply::Locked { operation: Some(1) }));
        }
    }
    assert_eq!((bench.value("shared"), bench.value("b")), (None, None));
}

#[test]
fn an_eviction_that_was_proposed_before_a_lock_spares_its_key() {
    let mut bench = Bench::new();
    bench.run(expiring("lease"));
    bench.step(&prepare(1, false), &[check("lease", Condition::Exists)]);
    let due = [(b"\x01\0\0\0\0lease"[..].into(), Version(1))];
    bench.entry(|payload| payload.expire(&due));
    assert!(bench.value("lease").is_some());
    bench.step(&resolve(1, None), &[]);
    bench.entry(|payload| payload.expire(&due));
    assert_eq!(bench.value("lease"), None);
}

#[test]
fn a_decision_counts_only_in_its_term_and_once_for_an_identity() {
    let mut bench = Bench::new();
    let late = decide(TxnId { term: Term(0), ..id(1) });
    assert_eq!(bench.step_as(&idempotent("k"), &late, &[put("a", "1")]), Reply::Undecided);
    let both = Reply::All(vec![Done::Put(Version(1)), Done::Put(Version(77))]);
    for attempt in [2, 3] {
        assert_eq!(bench.step_as(&idempotent("k"), &decide(id(attempt)), &[put("a", "1")]), both);
    }
    let mut is_aborted =
        |number| bench.step(&TxnStep::Inquire(id(number)), &[]) != Some(Reply::Undecided);
    assert_eq!([1, 2, 3].map(&mut is_aborted), [true, false, true]);
}

#[test]
fn an_attempt_is_not_aborted_while_it_runs_and_not_decided_afterwards() {
    let mut host = fresh();
    let attempt = host.replica.begin_attempt().unwrap();
    assert_eq!(host.ask(1, Some(&TxnStep::Inquire(attempt)), &[]), Some(Reply::Undecided));
    host.replica.end_attempt(attempt);
    assert_eq!(host.ask(2, Some(&TxnStep::Inquire(attempt)), &[]), Some(Reply::All(Vec::new())));
    assert_eq!(host.ask(3, Some(&decide(attempt)), &[put("a", "1")]), Some(Reply::Undecided));
}

#[test]
fn commands_wait_for_a_lock_in_order_and_readers_do_not_starve_a_writer() {
    let mut host = fresh();
    lock_of(host.ask(1, Some(&prepare(1, false)), &[get("a")]));
    assert_eq!(host.ask(2, Some(&prepare(2, true)), &[put("a", "second")]), None);
    assert_eq!(
        host.ask(3, Some(&prepare(3, false)), &[get("a")]),
        Some(Reply::Locked { operation: Some(0) })
    );
    assert_eq!(host.ask(4, None, &[put("a", "third")]), None);
    assert!(host.ask(5, None, &[put("b", "free")]).is_some());
    host.ask(6, Some(&resolve(1, None)), &[]);
    let lock = lock_of(host.answer(2));
    assert_eq!(host.answer(4), None);
    host.ask(7, Some(&resolve(2, lock)), &[]);
    assert_eq!(host.reads("a").unwrap(), "third");
}

#[test]
fn commands_that_wait_count_with_what_they_will_read_and_are_bounded() {
    let mut host = fresh();
    host.ask(1, None, &[put("a", &"x".repeat(1 << 20))]);
    host.ask(2, Some(&prepare(1, false)), &[delete("a")]);
    let waiting =
        (10..100).take_while(|ticket| host.ask(*ticket, None, &[get("a")]).is_none()).count();
    assert_eq!((waiting, host.answer(26)), (16, Some(Reply::TooManyLocks)));
    assert_eq!(host.replica.proposals().load().bytes, host.replica.proposals().blocked_bytes());
}

#[test]
fn a_lock_outlasts_a_restart_and_those_who_wait_for_it() {
    let mut host = fresh();
    let lock = lock_of(host.ask(1, Some(&prepare(1, false)), &[put("a", "1")]));
    let mut host = host.restart(SECOND);
    assert_eq!(host.ask(2, None, &[put("a", "2")]), None);
    host.pass(11 * SECOND);
    assert_eq!(host.answer(2), Some(Reply::Locked { operation: None }));
    host.ask(3, Some(&resolve(1, lock)), &[]);
    assert_eq!(host.reads("a").unwrap(), "1");
}

#[test]
fn reads_do_not_miss_a_key_that_a_transaction_may_have_written() {
    let mut host = fresh();
    let before = host.now;
    host.pass(SECOND);
    host.ask(1, Some(&prepare(1, false)), &[put("a", "1"), get("shared")]);
    host.pass(SECOND);
    let read = |name| host.replica.get(&host.engine, host.now, &key(name)).unwrap();
    assert_eq!((read("a"), read("shared")), (ReadResult::Due, ReadResult::Found(None)));
    let together = host.replica.read_together(&host.engine, host.now, &[get("a")]);
    assert!(matches!(together, Ok(Reply::Locked { .. })), "{together:?}");
    let waits = |asked| host.replica.state().is_range_locked(host.now, asked, &everything());
    assert_eq!((waits(before), waits(host.now)), (false, true));
    let age = |name| host.replica.freshness().staleness_of(host.now, &key(name)).unwrap();
    assert!(age("a") >= SECOND && age("shared") < SECOND);
}

#[test]
fn a_lease_that_a_transaction_has_checked_is_not_seen_to_expire_before_the_decision() {
    let mut host = fresh();
    host.ask(1, None, &[expiring("lease")]);
    host.ask(2, Some(&prepare(1, false)), &[check("lease", Condition::Exists)]);
    (0..20).for_each(|_| host.pass(SECOND / 10));
    assert_eq!(host.replica.get(&host.engine, host.now, &key("lease")).unwrap(), ReadResult::Due);
    assert!(host.replica.state().is_range_locked(host.now, host.now, &everything()));
    assert_eq!(host.ask(3, None, &[get("lease")]), None);
    host.ask(4, Some(&resolve(1, None)), &[]);
    assert_eq!(host.answer(3), Some(Reply::Done(Done::Read(None))));
}

#[test]
fn after_a_recovery_a_lock_takes_effect_under_a_new_version() {
    let mut bench = Bench::new();
    let lock = lock_of(bench.step(&prepare(1, false), &[put("a", "1")]));
    bench.index = 100;
    let position = Applied { index: Index(100), term: Term(1) };
    let history = NewHistory {
        position,
        configuration: Configuration::initial([ReplicaId(1)]),
        revision: Version(1000),
        role: Default::default(),
    };
    bench.machine.begin_history(&mut bench.engine, &[], history).unwrap();
    bench.step(&resolve(1, lock), &[]);
    assert_eq!(bench.value("a"), Some((Version(1001), "1".into())));
}

#[test]
fn the_bytes_of_steps_locks_and_commits_never_change() {
    let mut bench = Bench::new();
    assert_eq!(bench.run(expiring("a")), done_put(1));
    let fill = |payload: &mut PayloadBuilder| {
        let mut add =
            |step, identity, all: &[_]| payload.step(NamespaceId::default(), &step, identity, all);
        add(prepare(1, false), NONE, &[check("c", Condition::Absent), delete("a"), put("b", "1")]);
        add(decide(id(2)), NONE, &[put("d", "2")]);
        add(resolve(3, Some(4)), NONE, &[]);
        add(TxnStep::Inquire(id(4)), NONE, &[]);
        add(TxnStep::Forget(vec![id(5)]), NONE, &[]);
    };
    bench.entry(fill);
    let mut payload = PayloadBuilder::new();
    fill(&mut payload);
    let payload = hex(&payload.finish(bench.now, FeatureLevel::OPERATIONS));
    let found = format!("{payload}\n{}\n", records(&bench, 0).join("\n"));
    assert_eq!(found, include_str!("../../fixtures/transactions-level5.txt"));
    bench.machine = machine(&bench.engine, 1);
    bench.step(&resolve(1, Some(4)), &[]);
    assert_eq!((bench.value("a"), bench.value("b")), (None, Some((Version(3), "1".into()))));
}
