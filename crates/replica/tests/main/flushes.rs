//! The steps that empty a Redis database.

use bytes::Bytes;
use ringfort_replica::command::{
    CountedRange, PayloadBuilder, Piece, ProgramAction, ProgramOwner, ProgramStep,
    RememberedAnswer, Round,
};
use ringfort_replica::{ListQuery, ReadResult, Reply};
use ringfort_request::ShardRole;
use ringfort_request::redis::Effect;
use ringfort_types::{FeatureLevel, SessionId, ShardTime};

use crate::mirror;
use crate::replica::{everything, fresh};
use crate::sessions::{hex, records};
use crate::support::{Bench, key, machine, put};

const ID: u64 = 9;
/// The flushed keys, then a script of their database, and a key of another database.
const KEYS: [&str; 5] = ["{redis3}/", "{redis3}/a", "{redis3}/z", "{redis3}~s", "{redis4}/a"];
/// The first byte of the records of programs.
const PROGRAM: u8 = 0x10;

fn step(action: ProgramAction) -> ProgramStep {
    ProgramStep { id: ID, action: Some(action) }
}

fn flush(start: &str, end: &str) -> ProgramStep {
    let [start, end] = [start, end].map(|key| Bytes::from(format!("\x01\0\0\0\0{key}")));
    step(ProgramAction::Flush(CountedRange { start, end, prefix: Bytes::new() }))
}

/// A program that flushes database 3, and then sets the key `a`. Its second step commits it.
fn steps() -> [ProgramStep; 5] {
    let round = Round {
        effects: vec![Effect::Put { key: KEYS[1].into(), value: "new".into(), due: None }],
        answers: vec![RememberedAnswer { session: SessionId(7), sequence: 2, answer: "ok".into() }],
        ..Round::default()
    };
    let piece =
        Piece { content: round.to_bytes(), is_last: true, flushes: true, ..Piece::default() };
    [
        step(ProgramAction::Lock(ProgramOwner { database: 3, session: 7, sequence: 2 })),
        step(ProgramAction::Stage(piece)),
        flush("{redis3}/", "{redis3}/b"),
        flush("{redis3}/b", "{redis3}0"),
        step(ProgramAction::Advance(())),
    ]
}

fn apply(bench: &mut Bench, steps: &[ProgramStep]) {
    steps.iter().for_each(|step| drop(bench.entry(|payload| payload.program(step))));
}

/// A machine that was opened again after so many steps.
fn after(count: usize) -> Bench {
    let mut bench = Bench::new();
    for name in KEYS {
        bench.run(put(name, "old"));
    }
    apply(&mut bench, &steps()[..count]);
    bench.machine = machine(&bench.engine, 1);
    bench
}

fn assert_flushed(bench: &Bench) {
    let mut all = Vec::new();
    let note = |key: &[u8], _, value: &[u8]| {
        all.push(format!("{}={}", key.escape_ascii(), value.escape_ascii()));
    };
    bench.machine.read_all(&bench.engine, note).unwrap();
    assert_eq!(all, ["{redis3}/a=new", "{redis3}~s=old", "{redis4}/a=old"]);
    assert_eq!((bench.machine.size().keys, records(bench, PROGRAM).len()), (3, 0));
}

#[test]
fn the_bytes_of_a_flush_never_change() {
    let mut payload = PayloadBuilder::new();
    steps().iter().for_each(|step| payload.program(step));
    let payload = payload.finish(ShardTime(1000), FeatureLevel::FLUSHES);
    let found = format!("{}\n{}\n", hex(&payload), records(&after(3), PROGRAM).join("\n"));
    assert!(found == include_str!("../../fixtures/flushes-level8.txt"), "\n{found}");
}

#[test]
fn a_flush_continues_after_any_step_and_is_answered_by_its_last_step() {
    for count in 1..steps().len() {
        let mut bench = after(count);
        assert!(matches!(bench.run(put(KEYS[2], "other")), Reply::Locked { .. }));
        assert_eq!(bench.machine.session_bytes(), 0);
        apply(&mut bench, &steps()[count..]);
        assert_flushed(&bench);
        assert!(bench.machine.session_bytes() > 0);
    }
}

#[test]
fn a_step_that_is_early_late_or_beyond_the_database_has_no_effect() {
    let [.., first, second, advance] = steps();
    let (beyond, backwards) = (flush("{redis3}/", "{redis5}"), flush("{redis3}/", "{redis2}"));
    let dropped = step(ProgramAction::Drop(Round::default().to_bytes()));
    for (count, wrong) in [
        (1, &first),
        (2, &second),
        (2, &beyond),
        (2, &backwards),
        (3, &first),
        (3, &advance),
        (3, &dropped),
        (5, &first),
    ] {
        let mut bench = after(count);
        let before = records(&bench, 1);
        apply(&mut bench, std::slice::from_ref(wrong));
        assert_eq!(records(&bench, 1), before, "{wrong:?} after {count} steps");
    }
}

#[test]
fn a_fence_lets_a_committed_flush_finish() {
    let mut bench = after(3);
    bench.run(mirror::step(0, 1, mirror::role(ShardRole::Fenced)));
    apply(&mut bench, &steps()[3..]);
    assert_flushed(&bench);
}

#[test]
fn a_leader_proposes_bounded_steps_ahead_and_no_read_sees_a_part_of_the_keys() {
    let mut host = fresh();
    (0..).zip(KEYS).for_each(|(ticket, name)| drop(host.ask(ticket, None, &[put(name, "old")])));
    for step in &steps()[..2] {
        assert!(host.replica.upkeep().propose_step(host.now, step));
        host.settle();
    }
    let query = ListQuery { prefix: "{redis3}/".into(), ..everything() };
    let (replica, engine, now, last) = (&host.replica, &host.engine, host.now, key(KEYS[2]));
    assert_eq!(replica.get(engine, now, &last).unwrap(), ReadResult::Due);
    assert!(replica.state().is_range_locked(now, now, &query));
    assert_eq!(replica.state().get_applied(engine, now, &last).unwrap(), None);
    assert_eq!(replica.state().list(engine, now, &query).unwrap().items, []);
    assert_eq!(replica.state().list(engine, now, &everything()).unwrap().items.len(), 2);
    let mut proposed = 0;
    while let Some(action) = host.replica.upkeep().next_flush_step(&mut host.engine, ID, 2).unwrap()
    {
        assert!(host.replica.upkeep().propose_step(host.now, &step(action)) && proposed < 2);
        proposed += 1;
    }
    (0..proposed).for_each(|_| host.settle());
    assert_eq!((proposed, host.replica.state().size().keys), (2, 2));
    assert_eq!(host.replica.state().programs()[&ID].steps_left(), 1);
}
