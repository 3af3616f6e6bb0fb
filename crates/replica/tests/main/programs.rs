//! The steps of long Redis programs, and patches.

use std::time::Duration;

use bytes::Bytes;
use ringfort_raft::Configuration;
use ringfort_replica::command::{
    PayloadBuilder, Piece, ProgramAction, ProgramOwner, ProgramStep, RememberedAnswer, Round,
};
use ringfort_replica::{NewHistory, Output, ReadResult, Reply, Ticket};
use ringfort_request::redis::{Effect, Patch};
use ringfort_request::{Condition, Load, Operation, RestoreStep, ShardRole, ShardStep};
use ringfort_types::{
    Applied, Entry, FeatureLevel, Index, ReplicaId, SessionId, ShardTime, Term, Version,
};

use crate::mirror;
use crate::replica::{Host, fresh};
use crate::sessions::{hex, records};
use crate::support::{Bench, done_put, key, machine, put};
use crate::transactions::{prepare, resolve};

const A: &str = "{redis3}/a";
const B: &str = "{redis3}/b";
/// The first byte of the records of programs. Only their pieces follow in the store.
const PROGRAM: u8 = 0x10;
/// The numbers of [`steps`] after which the program is committed, and after which its database is unlocked.
const COMMITTED: usize = 4;
const UNLOCKED: usize = 6;

/// Turns the value `old` into `odd`, and extends it with zeros.
fn patch(version: u64, len: usize) -> Effect {
    let patch = Patch { version: Version(version), len, tail: 0, splices: vec![(1, "d".into())] };
    Effect::Patch { key: A.into(), patch, due: Some(ShardTime(90_000)) }
}

fn set_b() -> Effect {
    Effect::Put { key: B.into(), value: "new".into(), due: None }
}

fn round(effects: Vec<Effect>) -> Round {
    Round { term: Term(1), effects, ..Round::default() }
}

/// A program that patches [`A`] and sets [`B`], up to the release of its reply.
fn steps() -> [ProgramStep; 8] {
    let stage = |number, content| {
        let (is_reply, is_last) = (number == 0, number == 2);
        ProgramAction::Stage(Piece { number, content, is_reply, is_last, flushes: false })
    };
    let answers =
        vec![RememberedAnswer { session: SessionId(7), sequence: 2, answer: "answer".into() }];
    let actions = [
        ProgramAction::Lock(ProgramOwner { database: 3, session: 7, sequence: 2 }),
        stage(0, "+reply\r\n".into()),
        stage(1, round(vec![patch(1, 3)]).to_bytes()),
        stage(2, Round { answers, ..round(vec![set_b()]) }.to_bytes()),
        ProgramAction::Advance(()),
        ProgramAction::Advance(()),
        ProgramAction::Drop(Round::default().to_bytes()),
        ProgramAction::Advance(()),
    ];
    actions.map(|action| ProgramStep { id: 9, action: Some(action) })
}

fn apply(bench: &mut Bench, steps: &[ProgramStep]) {
    steps.iter().for_each(|step| drop(bench.entry(|payload| payload.program(step))));
}

/// A machine that was opened again after so many steps.
fn after(count: usize) -> Bench {
    let mut bench = Bench::new();
    bench.run(put(A, "old"));
    apply(&mut bench, &steps()[..count]);
    bench.machine = machine(&bench.engine, 1);
    bench
}

fn entry(index: u64, steps: &[ProgramStep]) -> Entry {
    let mut payload = PayloadBuilder::new();
    steps.iter().for_each(|step| payload.program(step));
    Entry {
        term: Term(1),
        index: Index(index),
        payload: payload.finish(ShardTime(1000), FeatureLevel::LONG_PROGRAMS),
    }
}

fn values(bench: &Bench) -> String {
    let mut all = Vec::new();
    let note = |_: &[u8], version: Version, value: &[u8]| {
        all.push(format!("{}@{version}", value.escape_ascii()));
    };
    bench.machine.read_all(&bench.engine, note).unwrap();
    all.join(" ")
}

/// Drops and advances the program until it has to be gone. It must have all its effects and its answer, or neither.
fn assert_end(mut bench: Bench, is_applied: bool) {
    (0..3).for_each(|_| apply(&mut bench, &steps()[UNLOCKED..]));
    assert_eq!(values(&bench), if is_applied { "odd@2 new@3" } else { "old@1" });
    assert_eq!(bench.machine.session_bytes() > 0, is_applied);
    assert_eq!(records(&bench, PROGRAM), [""; 0]);
    assert_eq!(
        bench.machine.size(),
        after(if is_applied { steps().len() } else { 0 }).machine.size()
    );
}

fn restore(step: RestoreStep) -> Operation {
    Operation::OnShard { key: key("0"), step: ShardStep::Restore(step.into()) }
}

fn claim() -> Operation {
    restore(RestoreStep { plan: Some("plan".into()), ..RestoreStep::default() })
}

fn propose(host: &mut Host, steps: &[ProgramStep]) {
    steps.iter().for_each(|step| assert!(host.replica.upkeep().propose_step(host.now, step)));
    // A poll applies only one piece.
    steps.iter().for_each(|_| host.settle());
}

#[test]
fn the_bytes_of_steps_and_their_records_never_change() {
    let (mut bench, mut half) = (after(0), entry(2, &steps()[..=COMMITTED]));
    // The shard records the prefix `{` for 100 ms.
    let record = b"\x05\x07\x0a\x03\x12\x01{\x18\x64";
    half.payload = [&half.payload[..10], record, &half.payload[10..]].concat().into();
    bench.machine.apply_all(&mut bench.engine, &[half]).unwrap();
    let found =
        format!("{}\n{}\n", hex(&entry(2, &steps()).payload), records(&bench, 0).join("\n"));
    assert!(found == include_str!("../../fixtures/programs-level7.txt"), "\n{found}");
}

#[test]
fn after_any_step_a_program_is_dropped_or_finished_as_a_whole() {
    for count in 0..=steps().len() {
        let is_locked = matches!(after(count).run(put(B, "other")), Reply::Locked { .. });
        assert_eq!(is_locked, (1..UNLOCKED).contains(&count));
        assert_eq!(after(count).machine.session_bytes() > 0, count >= UNLOCKED);
        assert_end(after(count), count >= COMMITTED);
    }
}

#[test]
fn a_program_that_lacks_its_lock_or_a_piece_does_not_commit() {
    for lost in 0..COMMITTED {
        let mut bench = after(lost);
        apply(&mut bench, &steps()[lost + 1..]);
        assert_end(bench, false);
    }
}

#[test]
fn a_fence_or_a_restore_stops_a_program_only_before_its_commit() {
    for stop in [mirror::step(0, 1, mirror::role(ShardRole::Fenced)), claim()] {
        for count in 0..UNLOCKED {
            let mut bench = after(count);
            bench.run(stop.clone());
            apply(&mut bench, &steps()[count..]);
            assert_end(bench, count >= COMMITTED);
        }
    }
}

#[test]
fn a_restore_loads_nothing_while_a_program_is_applied() {
    let mut bench = after(COMMITTED);
    let load =
        restore(RestoreStep { serial: 1, load: Some(Load::default()), ..RestoreStep::default() });
    bench.run(claim());
    assert_eq!(bench.run(load.clone()), Reply::Locked { operation: None });
    apply(&mut bench, &steps()[COMMITTED..UNLOCKED]);
    assert!(matches!(bench.run(load), Reply::Shard(_)));
}

#[test]
fn a_recovery_renews_the_versions_of_unconfirmed_pieces_and_patches() {
    for logged in COMMITTED..=UNLOCKED {
        let mut bench = after(COMMITTED - 1);
        let unconfirmed = [entry(bench.index + 1, &steps()[COMMITTED - 1..logged])];
        bench.index += 2;
        let history = NewHistory {
            position: Applied { index: Index(bench.index), term: Term(1) },
            configuration: Configuration::initial([ReplicaId(9)]),
            revision: Version(1000),
            role: Default::default(),
        };
        bench.machine.begin_history(&mut bench.engine, &unconfirmed, history).unwrap();
        apply(&mut bench, &steps()[logged..]);
        assert_eq!(values(&bench), "odd@1001 new@1002");
    }
}

#[test]
fn a_round_has_no_effect_if_a_patch_names_another_version() {
    for (version, expected) in [(1, "odd@3 new@2"), (2, "old@1")] {
        let mut bench = after(0);
        let answers =
            bench.entry(|payload| payload.round(&round(vec![set_b(), patch(version, 3)])));
        assert_eq!(
            (&*values(&bench), answers[0].reply == Reply::Undecided),
            (expected, version == 2)
        );
    }
}

#[test]
fn a_program_waits_for_transactions_and_other_apis_wait_for_the_program() {
    let mut host = fresh();
    host.ask(1, None, &[put(A, "old")]);
    host.ask(2, Some(&prepare(1, false)), &[put(B, "aborted")]);
    propose(&mut host, &steps()[..1]);
    assert!(host.replica.state().programs().is_empty());
    host.ask(3, Some(&resolve(1, None)), &[]);
    propose(&mut host, &steps()[..COMMITTED - 1]);
    assert_eq!(host.ask(4, None, &[put(B, "later")]), None);
    assert!(matches!(host.ask(5, None, &[put("{redis30}/a", "")]), Some(Reply::Done(_))));
    assert_eq!(host.reads(A).unwrap(), "old");
    propose(&mut host, &steps()[COMMITTED - 1..=COMMITTED]);
    assert!(matches!(host.replica.get(&host.engine, host.now, &key(B)), Ok(ReadResult::Due)));
    propose(&mut host, &steps()[COMMITTED + 1..]);
    assert_eq!([A, B].map(|name| host.reads(name).unwrap()), ["odd", "later"]);
}

#[test]
fn expiry_passes_the_keys_of_a_locked_database() {
    let (mut host, second) = (fresh(), Duration::from_secs(1));
    let names = (0..3000).map(|name| format!("{A}{name}")).chain(["{redis4}/a".into()]);
    let expiring = |name: String| Operation::Put {
        key: key(&name),
        value: Bytes::new(),
        ttl: Some(second),
        condition: Condition::Always,
    };
    (0..).zip(names).for_each(|(ticket, name)| drop(host.ask(ticket, None, &[expiring(name)])));
    for (step, keys) in [(0, 3000), (UNLOCKED, 0)] {
        propose(&mut host, &steps()[step..=step]);
        (0..20).for_each(|_| host.pass(second));
        assert_eq!(host.replica.state().size().keys, keys);
    }
}

#[test]
fn a_poll_applies_one_patch_that_copies_a_large_value_and_counts_that_value() {
    const LEN: usize = 300_000;
    let (mut host, mut out) = (fresh(), Output::default());
    assert_eq!(host.ask(0, None, &[put(A, "old")]), Some(done_put(1)));
    // A value that shrinks is not patched in place.
    for (version, len) in (1..).zip((LEN..LEN + 4).rev()) {
        host.replica.enqueue_round(host.now, Ticket(version), &round(vec![patch(version, len)]));
        // A step ends its entry.
        host.replica.upkeep().propose_step(host.now, &steps()[COMMITTED]);
    }
    host.replica.poll(&mut host.engine, host.now, &mut out).unwrap();
    host.take(out);
    for polls in 1..=4 {
        host.replica.poll(&mut host.engine, host.now, &mut Output::default()).unwrap();
        assert_eq!(host.replica.log_size().replay_bytes() / LEN as u64, polls);
    }
}

#[test]
fn a_poll_applies_no_more_small_patches_than_were_fetched() {
    let (mut host, mut out) = (fresh(), Output::default());
    assert_eq!(host.ask(0, None, &[put(A, "old")]), Some(done_put(1)));
    for version in 1..=300 {
        host.replica.enqueue_round(host.now, Ticket(version), &round(vec![patch(version, 1500)]));
        host.replica.upkeep().propose_step(host.now, &steps()[COMMITTED]);
    }
    host.replica.poll(&mut host.engine, host.now, &mut out).unwrap();
    host.take(out);
    host.replica.poll(&mut host.engine, host.now, &mut Output::default()).unwrap();
    assert!((100 << 10..256 << 10).contains(&host.replica.log_size().replay_bytes()));
}
