//! Sessions in the state machine.

use bytes::Bytes;
use ringfort_engine::{Range, ScanControl, StorageEngine};
use ringfort_replica::command::{CommandIdentity, POSITION_SINGLE, PayloadBuilder, SessionWrite};
use ringfort_replica::{Answer, Reply};
use ringfort_types::limits::{RETRY_MEMORY_MS, SESSION_CLOSED_MS, SESSION_OPEN_MAX};
use ringfort_types::{FeatureLevel, NamespaceId, SessionId};

use crate::support::{Bench, GROUP, done_put, get, machine, put};

fn part(user: &'static str, sequence: u64, lowest_open: u64, position: u16) -> CommandIdentity {
    let (principal, session) = (Bytes::from(user), SessionId(0x0102_0304_0506_0708));
    CommandIdentity::Session(SessionWrite { principal, session, sequence, lowest_open, position })
}

fn write(bench: &mut Bench, sequence: u64, lowest_open: u64) -> Reply {
    let identity = part("ann", sequence, lowest_open, POSITION_SINGLE);
    bench.command(&identity, false, &[put("a", "1")]).reply
}

/// Lets time pass, and restarts the machine.
fn pass(bench: &mut Bench, millis: u64) {
    bench.now.0 += millis;
    bench.entry(|payload| payload.expire(&[]));
    bench.machine = machine(&bench.engine, 2);
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat()
}

/// The records of the store from a kind on.
pub(crate) fn records(bench: &Bench, kind: u8) -> Vec<String> {
    let mut records = Vec::new();
    let mut add = |key: &[u8], value: &[u8]| {
        records.push(format!("{}={}", hex(key), hex(value)));
        ScanControl::Continue
    };
    bench.engine.scan(GROUP, Range::new(&[kind], None), &mut add).unwrap();
    records
}

#[test]
fn each_sequence_is_executed_once_in_any_order() {
    let mut bench = Bench::new();
    for (sequence, version) in [(7, 1), (2, 2), (7, 1), (2, 2)] {
        assert_eq!(write(&mut bench, sequence, 1), done_put(version));
    }
    for (position, atomic) in [(POSITION_SINGLE, false), (3, false), (0, true)] {
        let other = bench.command(&part("ann", 2, 1, position), atomic, &[put("b", "1")]);
        assert_eq!(other.reply, Reply::Mismatch);
    }
}

#[test]
fn sequences_outside_the_window_are_not_executed() {
    let mut bench = Bench::new();
    assert_eq!(write(&mut bench, SESSION_OPEN_MAX + 1, 1), Reply::SessionFull);
    assert_eq!(write(&mut bench, 1, 1), done_put(1));
    assert_eq!(write(&mut bench, SESSION_OPEN_MAX + 2, 3), done_put(2));
    for (sequence, lowest_open) in [(1, 1), (2, 1), (5, 6)] {
        assert_eq!(write(&mut bench, sequence, lowest_open), Reply::SessionExpired);
    }
    assert_eq!(write(&mut bench, 3, 3), done_put(3));
}

#[test]
fn users_do_not_share_a_session_id() {
    let mut bench = Bench::new();
    write(&mut bench, 1, 1);
    for number in [1, 2] {
        let other = part("bob", number, number, POSITION_SINGLE);
        assert_eq!(bench.command(&other, false, &[put("a", "1")]).reply, done_put(number + 1));
    }
    assert_eq!(write(&mut bench, 1, 1), done_put(1));
}

#[test]
fn a_repeated_batch_executes_only_its_missing_operations() {
    let mut bench = Bench::new();
    for (done, sent) in [(0, 1), (1, 5), (5, 9)] {
        for position in 0..sent {
            let answer = bench.command(&part("ann", 1, 1, position), false, &[put("a", "1")]);
            let reply = done_put(u64::from(position) + 1);
            assert_eq!(answer, Answer { reply, replayed: position < done });
        }
    }
}

#[test]
fn closed_answers_are_freed_although_most_sequences_go_to_other_shards() {
    let mut bench = Bench::new();
    write(&mut bench, 1, 1);
    let one_answer = bench.machine.retry_bytes();
    let batch = [put("a", &"x".repeat(1000)), get("a")];
    for sequence in (500..10_000).step_by(100) {
        let identity = part("ann", sequence, sequence - 250, 0);
        let first = bench.command(&identity, true, &batch);
        assert_eq!(bench.command(&identity, true, &batch), Answer { replayed: true, ..first });
        assert!((1000..4000).contains(&bench.machine.retry_bytes()));
    }
    write(&mut bench, 1 << 40, 1 << 40);
    assert_eq!((bench.machine.retry_bytes(), records(&bench, 3).len()), (one_answer, 2));
}

#[test]
fn a_session_lives_ten_minutes_after_its_last_use_and_leaves_nothing() {
    let mut bench = Bench::new();
    for _ in 0..3 {
        assert_eq!(write(&mut bench, 1, 1), done_put(1));
        pass(&mut bench, RETRY_MEMORY_MS);
    }
    for millis in [1, SESSION_CLOSED_MS - 1] {
        pass(&mut bench, millis);
        assert_eq!(write(&mut bench, 1, 1), Reply::SessionExpired);
        assert_eq!(write(&mut bench, 2, 2), Reply::SessionExpired);
    }
    pass(&mut bench, 1);
    assert_eq!((bench.machine.retry_bytes(), records(&bench, 3)), (0, Vec::new()));
}

#[test]
fn a_session_that_was_used_on_other_shards_continues() {
    let mut bench = Bench::new();
    write(&mut bench, 1, 1);
    pass(&mut bench, RETRY_MEMORY_MS + 1);
    assert_eq!(write(&mut bench, 3, 1), done_put(2));
    assert_eq!(write(&mut bench, 1, 1), Reply::SessionExpired);
    assert_eq!(records(&bench, 3).len(), 2, "the session and one forget key");
}

#[test]
fn entries_and_records_keep_their_bytes() {
    let fill = |payload: &mut PayloadBuilder| {
        for (sequence, position) in [(300, POSITION_SINGLE), (301, 0), (301, 1), (301, 2)] {
            let identity = part("ann", sequence, 5, position);
            payload.operations(NamespaceId::default(), &identity, false, &[put("a", "1")]);
        }
    };
    let (mut bench, mut payload) = (Bench::new(), PayloadBuilder::new());
    fill(&mut payload);
    bench.entry(fill);
    let payload = hex(&payload.finish(bench.now, FeatureLevel(3)));
    let found = format!("{payload}\n{}\n", records(&bench, 0).join("\n"));
    assert_eq!(found, include_str!("../../fixtures/sessions-level3.txt"));
}
