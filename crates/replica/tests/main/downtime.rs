//! Downtime in the state machine: it passes for keys, and not for what answers a retry.

use std::time::Duration;

use bytes::Bytes;
use ringfort_replica::command::{
    CommandIdentity, Downtime, POSITION_SINGLE, SessionWrite, downtime_payload,
};
use ringfort_replica::{ApplyOutput, Reply};
use ringfort_request::{Condition, Done, MARKS_STREAM, Operation};
use ringfort_types::limits::{RETRY_MEMORY_MS, SESSION_CLOSED_MS};
use ringfort_types::{Entry, FeatureLevel, Index, Key, SessionId, Term};

use crate::sessions::{hex, records};
use crate::support::{Bench, get, idempotent, key, machine, put};
use crate::transactions::{lock_of, prepare, resolve};

const DAY_MS: u64 = 86_400_000;

/// Applies the end of an outage, and returns its payload.
fn outage(bench: &mut Bench, ms: u64) -> Bytes {
    end_outage(bench, Downtime { ms, retires_clocks: true, spares_locks: false })
}

fn end_outage(bench: &mut Bench, downtime: Downtime) -> Bytes {
    (bench.now.0, bench.index) = (bench.now.0 + downtime.ms, bench.index + 1);
    let payload = downtime_payload(bench.now, FeatureLevel::DOWNTIME, downtime);
    let entry = Entry { term: Term(1), index: Index(bench.index), payload: payload.clone() };
    bench.machine.apply(&mut bench.engine, &[entry], &mut ApplyOutput::default()).unwrap();
    payload
}

/// Lets the shard run, and restarts the machine.
fn pass(bench: &mut Bench, ms: u64) {
    bench.now.0 += ms;
    for _ in 0..2 {
        bench.entry(|payload| payload.expire(&[]));
    }
    bench.machine = machine(&bench.engine, 2);
}

fn session() -> CommandIdentity {
    let (principal, session) = (Bytes::from("ann"), SessionId(0x0102_0304_0506_0708));
    let position = POSITION_SINGLE;
    CommandIdentity::Session(SessionWrite {
        principal,
        session,
        sequence: 1,
        lowest_open: 1,
        position,
    })
}

fn is_replayed(bench: &mut Bench, identity: &CommandIdentity) -> bool {
    bench.command(identity, false, &[put("a", "1")]).replayed
}

#[test]
fn an_answer_is_remembered_for_its_time_without_the_outages() {
    let (mut bench, before, after) = (Bench::new(), idempotent("before"), idempotent("after"));
    assert!(!is_replayed(&mut bench, &before));
    outage(&mut bench, DAY_MS);
    pass(&mut bench, RETRY_MEMORY_MS / 2);
    assert!(!is_replayed(&mut bench, &after));
    outage(&mut bench, DAY_MS);
    pass(&mut bench, RETRY_MEMORY_MS / 2);
    assert!(is_replayed(&mut bench, &before));
    pass(&mut bench, 1);
    assert!(!is_replayed(&mut bench, &before));
    pass(&mut bench, RETRY_MEMORY_MS / 2 - 1);
    assert!(is_replayed(&mut bench, &after));
    pass(&mut bench, 1);
    assert!(!is_replayed(&mut bench, &after));
}

#[test]
fn an_open_session_answers_a_retry_after_an_outage() {
    let mut bench = Bench::new();
    assert!(!is_replayed(&mut bench, &session()));
    outage(&mut bench, DAY_MS);
    pass(&mut bench, RETRY_MEMORY_MS);
    assert!(is_replayed(&mut bench, &session()));
}

#[test]
fn a_closed_session_refuses_a_retry_after_an_outage_and_ends_in_time() {
    let mut bench = Bench::new();
    assert!(!is_replayed(&mut bench, &session()));
    pass(&mut bench, RETRY_MEMORY_MS + 1);
    outage(&mut bench, DAY_MS);
    pass(&mut bench, SESSION_CLOSED_MS - 1);
    assert_eq!(bench.command(&session(), false, &[put("a", "1")]).reply, Reply::SessionExpired);
    pass(&mut bench, 1);
    assert_eq!((bench.machine.session_bytes(), bench.machine.next_forget()), (0, None));
}

#[test]
fn a_message_expires_during_an_outage_and_the_mark_of_a_watch_does_not() {
    let mut bench = Bench::new();
    for name in [MARKS_STREAM, b"orders"] {
        let (key, ttl) = (Key::new(name).unwrap(), Some(Duration::from_secs(60)));
        bench.run(Operation::Append { key, value: Bytes::new(), ttl, delay: None });
    }
    let messages = |bench: &Bench| {
        Vec::from_iter(records(bench, 0x0b).into_iter().filter(|it| it.starts_with("0b")))
    };
    outage(&mut bench, DAY_MS);
    pass(&mut bench, 60_000);
    assert!(matches!(&messages(&bench)[..], [mark] if mark.contains(&hex(MARKS_STREAM))));
    pass(&mut bench, 1);
    assert!(messages(&bench).is_empty());
}

const HOLDER: &str = "lock456789abcdef0123456789abcdef";

fn put_for_a_minute(bench: &mut Bench, name: &str, value: &str, condition: Condition) {
    let (value, ttl) = (Bytes::from(value.to_owned()), Some(Duration::from_secs(60)));
    bench.run(Operation::Put { key: key(name), value, ttl, condition });
}

fn seconds_left(bench: &mut Bench, name: &str) -> u64 {
    let Reply::Done(Done::Read(found)) = bench.run(get(name)) else { panic!("{name}") };
    found.map_or(0, |found| found.ttl_ms.unwrap() / 1000)
}

#[test]
fn only_locks_get_back_a_downtime_that_one_clock_has_measured() {
    for spares_locks in [true, false] {
        let mut bench = Bench::new();
        put_for_a_minute(&mut bench, "lock", HOLDER, Condition::Absent);
        put_for_a_minute(&mut bench, "election", &format!("{HOLDER} ann"), Condition::Absent);
        put_for_a_minute(&mut bench, "copy", HOLDER, Condition::Always);
        put_for_a_minute(&mut bench, "token", &"0a".repeat(16), Condition::Absent);
        for _ in 0..2 {
            pass(&mut bench, 20_000);
            end_outage(&mut bench, Downtime { ms: DAY_MS, retires_clocks: true, spares_locks });
        }
        let left = ["lock", "election", "copy", "token"].map(|it| seconds_left(&mut bench, it));
        assert_eq!(left, if spares_locks { [20, 20, 0, 0] } else { [0; 4] });
    }
}

#[test]
fn a_lock_that_a_transaction_checks_gets_the_downtime_back_too() {
    let mut bench = Bench::new();
    put_for_a_minute(&mut bench, "lock", HOLDER, Condition::Absent);
    let check = Operation::Check { key: key("lock"), condition: Condition::Exists };
    let number = lock_of(bench.step(&prepare(1, false), &[check]));
    end_outage(&mut bench, Downtime { ms: DAY_MS, retires_clocks: true, spares_locks: true });
    bench.step(&resolve(1, number), &[]);
    assert_eq!(seconds_left(&mut bench, "lock"), 60);
}

#[test]
fn the_entry_and_its_records_keep_their_format() {
    let mut bench = Bench::new();
    let mut lines = vec![hex(&outage(&mut bench, 5000))];
    assert!(!is_replayed(&mut bench, &session()));
    let is_new = |record: &String| record.starts_with("0010=") || record.starts_with("06");
    lines.extend(records(&bench, 0).into_iter().filter(is_new));
    put_for_a_minute(&mut bench, "lock", HOLDER, Condition::Absent);
    let downtime = Downtime { ms: 5000, retires_clocks: true, spares_locks: true };
    lines.push(hex(&end_outage(&mut bench, downtime)));
    let is_of_lock = |record: &String| record.starts_with("00=") || record.starts_with("02");
    lines.extend(records(&bench, 0).into_iter().filter(is_of_lock));
    assert_eq!(lines, Vec::from_iter(include_str!("../../fixtures/downtime-level8.txt").lines()));
}
