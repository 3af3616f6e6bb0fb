//! Guarantees of the state machine, one for each test.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use ringfort_replica::command::CommandIdentity;
use ringfort_replica::{Answer, Reply};
use ringfort_request::{Condition, Done, Operation};
use ringfort_types::limits::RETRY_MEMORY_MS;
use ringfort_types::{ShardTime, Version};

use crate::support::{Bench, delete, done_put, get, idempotent, key, put, put_if};

#[test]
fn versions_keep_rising_after_a_delete() {
    let mut bench = Bench::new();
    assert_eq!(bench.run(put("a", "1")), done_put(1));
    assert_eq!(bench.run(delete("a")), Reply::Done(Done::Deleted(Some(Version(2)))));
    assert_eq!(
        bench.run(delete("a")),
        Reply::Done(Done::Deleted(None)),
        "absent: nothing is counted"
    );
    assert_eq!(bench.run(put("b", "1")), done_put(3));
    assert_eq!(bench.run(put("a", "2")), done_put(4));
    assert_eq!(bench.value("a"), Some((Version(4), Bytes::from_static(b"2"))));
}

#[test]
fn conditions_hold_only_for_matching_versions() {
    let version = |numbers: &[u64]| numbers.iter().copied().map(Version).collect::<Box<[_]>>();
    // The condition, whether it holds for an absent key, and whether it holds at version 1.
    let table = [
        (Condition::Always, true, true),
        (Condition::Exists, false, true),
        (Condition::Absent, true, false),
        (Condition::VersionIn(version(&[1])), false, true),
        (Condition::VersionIn(version(&[2, 1])), false, true),
        (Condition::VersionIn(version(&[2])), false, false),
        (Condition::VersionIn(version(&[])), false, false),
        (Condition::VersionIn(version(&[0])), false, false),
        (Condition::VersionNotIn(version(&[1])), true, false),
        (Condition::VersionNotIn(version(&[2])), true, true),
        (Condition::VersionNotIn(version(&[0, 1])), false, false),
        (Condition::VersionNotIn(version(&[0, 2])), false, true),
        (Condition::version(Version(0)), true, false),
        (Condition::version(Version(1)), false, true),
    ];
    for (condition, on_absent, on_present) in table {
        for (present, holds) in [(false, on_absent), (true, on_present)] {
            let mut bench = Bench::new();
            if present {
                bench.run(put("a", "old"));
            }
            let current = Version(u64::from(present));
            let expected = if holds {
                done_put(current.0 + 1)
            } else {
                Reply::PreconditionFailed { current, operation: None }
            };
            assert_eq!(
                bench.run(put_if("a", "new", condition.clone())),
                expected,
                "{condition:?}, present: {present}"
            );
            let after = bench.value("a").map(|(_, value)| value);
            let expected = if holds { Some("new") } else { present.then_some("old") };
            assert_eq!(after.as_deref(), expected.map(str::as_bytes));
        }
    }
}

#[test]
fn operations_of_one_entry_see_each_other() {
    let mut bench = Bench::new();
    let answers = bench.entry(|payload| {
        for operation in [
            put("a", "1"),
            put_if("a", "2", Condition::version(Version(1))),
            get("a"),
            delete("a"),
            get("a"),
        ] {
            payload.operations(Default::default(), &CommandIdentity::None, false, &[operation]);
        }
    });
    let replies: Vec<_> = answers.into_iter().map(|answer| answer.reply).collect();
    assert_eq!(replies[..2], [done_put(1), done_put(2)]);
    assert!(
        matches!(&replies[2], Reply::Done(Done::Read(Some(found))) if found.value == "2" && found.version == Version(2))
    );
    assert_eq!(
        replies[3..],
        [Reply::Done(Done::Deleted(Some(Version(3)))), Reply::Done(Done::Read(None))]
    );
}

#[test]
fn a_failed_atomic_batch_changes_nothing() {
    let mut bench = Bench::new();
    bench.run(put("{t}a", "1"));
    // The entry has a command before the batch, so that staged changes must be restored.
    let answers = bench.entry(|payload| {
        payload.operations(Default::default(), &CommandIdentity::None, false, &[put("{t}a", "2")]);
        let batch = [
            put("{t}a", "3"),
            put("{t}b", "3"),
            delete("{t}a"),
            put_if("{t}c", "3", Condition::Exists),
        ];
        payload.operations(Default::default(), &CommandIdentity::None, true, &batch);
        payload.operations(Default::default(), &CommandIdentity::None, false, &[get("{t}a")]);
    });
    assert_eq!(
        answers[1].reply,
        Reply::PreconditionFailed { current: Version(0), operation: Some(3) }
    );
    assert!(
        matches!(&answers[2].reply, Reply::Done(Done::Read(Some(found))) if found.value == "2")
    );
    assert_eq!(bench.value("{t}b"), None);
    assert_eq!(bench.run(put("{t}d", "4")), done_put(3), "the batch used no version");
}

#[test]
fn an_atomic_batch_takes_effect_as_a_whole() {
    let mut bench = Bench::new();
    let batch = [put("{t}a", "1"), get("{t}a"), put("{t}b", "2"), delete("{t}a")];
    let Reply::All(all) = bench.command(&CommandIdentity::None, true, &batch).reply else {
        panic!()
    };
    assert_eq!(
        (&all[0], &all[2], &all[3]),
        (&Done::Put(Version(1)), &Done::Put(Version(2)), &Done::Deleted(Some(Version(3))))
    );
    assert!(matches!(&all[1], Done::Read(Some(found)) if found.value == "1"));
    assert_eq!(
        (bench.value("{t}a"), bench.value("{t}b").map(|(_, value)| value)),
        (None, Some(Bytes::from_static(b"2")))
    );
}

#[test]
fn a_write_with_an_idempotency_key_is_executed_once() {
    let mut bench = Bench::new();
    let first = bench.command(&idempotent("k"), false, &[put("a", "1")]);
    assert_eq!((first.reply, first.replayed), (done_put(1), false));
    bench.run(put("a", "2"));
    let again = bench.command(&idempotent("k"), false, &[put("a", "1")]);
    assert_eq!((again.reply, again.replayed), (done_put(1), true));
    assert_eq!(bench.value("a").unwrap().1, "2");
}

#[test]
fn a_failed_condition_is_remembered() {
    let mut bench = Bench::new();
    let failed = Reply::PreconditionFailed { current: Version(0), operation: None };
    let write = [put_if("a", "1", Condition::Exists)];
    assert_eq!(bench.command(&idempotent("k"), false, &write).reply, failed);
    bench.run(put("a", "0"));
    let again = bench.command(&idempotent("k"), false, &write);
    assert_eq!(
        (again.reply, again.replayed),
        (failed, true),
        "though the condition would hold now"
    );
}

#[test]
fn an_idempotency_key_is_refused_for_another_request() {
    let mut bench = Bench::new();
    bench.command(&idempotent("k"), false, &[put("a", "1")]);
    for other in [put("a", "2"), delete("a"), put_if("a", "1", Condition::Exists)] {
        let answer = bench.command(&idempotent("k"), false, &[other]);
        assert_eq!((answer.reply, answer.replayed), (Reply::Mismatch, false));
    }
    // Another data key, principal or position is another scope.
    assert_eq!(bench.command(&idempotent("k"), false, &[put("b", "1")]).reply, done_put(2));
    let CommandIdentity::Key { key, position, .. } = idempotent("k") else { panic!() };
    let bob =
        CommandIdentity::Key { principal: Bytes::from_static(b"bob"), key: key.clone(), position };
    assert_eq!(bench.command(&bob, false, &[put("a", "1")]).reply, done_put(3));
    let in_batch = CommandIdentity::Key { principal: Bytes::from_static(b"ann"), key, position: 0 };
    assert_eq!(bench.command(&in_batch, false, &[put("a", "1")]).reply, done_put(4));
}

#[test]
fn remembered_answers_are_deleted_after_ten_minutes() {
    let mut bench = Bench::new();
    let empty = bench.machine.retry_bytes();
    for name in ["k1", "k2", "k3"] {
        bench.command(&idempotent(name), false, &[put("a", name)]);
    }
    assert!(bench.machine.retry_bytes() > empty);
    bench.now = ShardTime(bench.now.0 + RETRY_MEMORY_MS);
    assert!(
        bench.command(&idempotent("k2"), false, &[put("a", "k2")]).replayed,
        "ten minutes are not over"
    );
    bench.now = ShardTime(bench.now.0 + 1);
    bench.run(put("b", "1"));
    assert_eq!(bench.machine.retry_bytes(), empty);
    assert!(!bench.command(&idempotent("k2"), false, &[put("a", "k2")]).replayed);
}

#[test]
fn expired_answers_are_deleted_over_several_entries() {
    let mut bench = Bench::new();
    for n in 0..200 {
        let identity = CommandIdentity::Key {
            principal: Bytes::new(),
            key: Bytes::from(format!("k{n}")),
            position: 0,
        };
        bench.command(&identity, false, &[put("a", "1")]);
    }
    bench.now = ShardTime(bench.now.0 + RETRY_MEMORY_MS + 1);
    let mut bytes = bench.machine.retry_bytes();
    let mut entries = 0;
    while bytes > 0 {
        bench.run(put("b", "1"));
        assert!(bench.machine.retry_bytes() < bytes);
        bytes = bench.machine.retry_bytes();
        entries += 1;
    }
    assert_eq!(entries, 4);
}

fn put_ttl(name: &str, millis: u64) -> Operation {
    let ttl = Some(Duration::from_millis(millis));
    Operation::Put {
        key: key(name),
        value: Bytes::from_static(b"v"),
        ttl,
        condition: Condition::Always,
    }
}

fn expired_keys(bench: &mut Bench, now: ShardTime) -> Vec<(Bytes, Version)> {
    let due = bench.machine.expired_keys(&bench.engine, None, now, 10, 1000).unwrap();
    assert_eq!(due.behind, None);
    due.keys
}

#[test]
fn expired_keys_are_found_in_several_parts() {
    let mut bench = Bench::new();
    for (name, ttl_ms) in [("c", 10), ("a", 20), ("b", 20), ("d", 90)] {
        bench.run(put_ttl(name, ttl_ms));
    }
    let (mut after, mut found) = (None, Vec::new());
    loop {
        let (engine, now) = (&bench.engine, ShardTime(1050));
        let due = bench.machine.expired_keys(engine, after.as_deref(), now, 2, 1000).unwrap();
        found.push(due.keys.iter().map(|(key, _)| key[key.len() - 1]).collect::<Vec<_>>());
        after = due.behind;
        if after.is_none() {
            break;
        }
    }
    assert_eq!(found, [&b"ca"[..], b"b"]);
}

#[test]
fn a_key_exists_until_an_expire_command_with_its_version() {
    let mut bench = Bench::new();
    bench.run(put_ttl("a", 50));
    assert_eq!(bench.machine.next_due(), Some(ShardTime(1051)));
    bench.now = ShardTime(5000);
    assert!(bench.value("a").is_some(), "clocks are not compared");
    let now = bench.now;
    let due = expired_keys(&mut bench, now);
    assert_eq!(due.len(), 1);
    bench.run(put_ttl("a", 50));
    bench.entry(|payload| payload.expire(&due));
    assert!(bench.value("a").is_some(), "it has an older version");
    let due = expired_keys(&mut bench, ShardTime(5050));
    assert_eq!(due, [], "not before its full lifetime has passed");
    let due = expired_keys(&mut bench, ShardTime(5051));
    bench.entry(|payload| payload.expire(&due));
    assert_eq!(bench.value("a"), None);
    assert_eq!(expired_keys(&mut bench, ShardTime(u64::MAX - 1)), []);
    assert_eq!(bench.machine.next_due(), None);
}

#[test]
fn a_put_without_a_time_to_live_clears_one() {
    let mut bench = Bench::new();
    bench.run(put_ttl("a", 50));
    bench.run(put("a", "for good"));
    assert_eq!(expired_keys(&mut bench, ShardTime(1 << 40)), []);
    bench.run(put_ttl("b", 50));
    bench.run(delete("b"));
    assert_eq!(expired_keys(&mut bench, ShardTime(1 << 40)), []);
}

#[test]
fn the_gets_of_one_entry_read_a_limited_number_of_bytes() {
    let mut bench = Bench::new();
    let value = Bytes::from(vec![1; 8 << 20]);
    let large = Operation::Put { key: key("a"), value, ttl: None, condition: Condition::Always };
    bench.run(large);
    let mut batch = vec![put("a", "small")];
    batch.extend((0..100).map(|_| get("a")));
    assert!(matches!(bench.command(&CommandIdentity::None, true, &batch).reply, Reply::All(_)));
    bench.run(Operation::Put {
        key: key("a"),
        value: Bytes::from(vec![1; 8 << 20]),
        ttl: None,
        condition: Condition::Always,
    });
    let mut batch = vec![put("b", "1")];
    batch.extend((0..17).map(|_| get("a")));
    assert_eq!(bench.command(&idempotent("k"), true, &batch).reply, Reply::TooLarge);
    assert_eq!(bench.value("b"), None, "the batch had no effect");
}

#[test]
fn an_atomic_batch_takes_the_scope_of_each_of_its_operations() {
    let mut bench = Bench::new();
    let at = |position| CommandIdentity::Key {
        principal: Bytes::new(),
        key: Bytes::from_static(b"k"),
        position,
    };
    let batch = [put("{t}a", "1"), put("{t}b", "2"), put("{t}c", "3")];
    assert!(matches!(bench.command(&at(0), true, &batch).reply, Reply::All(_)));
    let again = bench.command(&at(0), true, &batch);
    assert!(again.replayed && matches!(again.reply, Reply::All(_)));
    for (position, operation) in (0..).zip(&batch) {
        let single = bench.command(&at(position), false, std::slice::from_ref(operation));
        assert_eq!((single.reply, single.replayed), (Reply::Mismatch, false), "{position}");
    }
    let overlapping = [put("{t}x", "9"), put("{t}b", "2")];
    assert_eq!(bench.command(&at(0), true, &overlapping).reply, Reply::Mismatch);
    assert_eq!(bench.value("{t}x"), None);
}

/// A remembered answer may be megabytes long, while a request for it has a few bytes. An entry with
/// hundreds of such requests must not copy it each time.
#[test]
fn repeated_answers_share_their_memory() {
    let mut bench = Bench::new();
    let (identity, read) = (idempotent("k"), [get("large")]);
    bench.run(put("large", &"x".repeat(1 << 20)));
    bench.command(&identity, true, &read);
    bench.run(delete("large"));
    let answers = bench.entry(|payload| {
        for _ in 0..100 {
            payload.operations(Default::default(), &identity, true, &read);
        }
    });
    let place = |answer: &Answer| match &answer.reply {
        Reply::All(all) => match &all[..] {
            [Done::Read(Some(found))] => (answer.replayed, found.value.as_ptr(), found.value.len()),
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    };
    let places: BTreeSet<_> = answers.iter().map(place).collect();
    assert_eq!(places.len(), 1, "all share one value");
    assert!(places.iter().all(|(replayed, _, len)| *replayed && *len == 1 << 20));
}
