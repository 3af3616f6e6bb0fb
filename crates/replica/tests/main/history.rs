//! The stored forms of history, streams and groups.

use std::time::Duration;

use ringfort_replica::command::{CommandIdentity, PayloadBuilder};
use ringfort_replica::{ApplyOutput, Attempt, Attempted};
use ringfort_request::{
    BackupPage, BackupRead, Claim, Consume, ConsumeStep, Followed, HistoryPage, HistoryRead,
    Operation, Response, Selector, ShardRequest,
};
use ringfort_types::{Entry, FeatureLevel, Index, NamespaceId, ShardId, Term};

use crate::replica::{Host, fresh};
use crate::sessions::{hex, records};
use crate::support::{Bench, delete, idempotent, key, machine, put};
use crate::transactions::prepare;

#[test]
fn the_bytes_of_history_and_streams_never_change() {
    let (mut bench, mut payload) = (Bench::new(), PayloadBuilder::new());
    let consume = Consume {
        unix_ms: 0,
        group: "g".into(),
        step: Some(ConsumeStep::Claim(Claim { limit: 1, lease_ms: 5 })),
    }
    .into();
    let append = Operation::Append {
        key: key("s"),
        value: "job".into(),
        ttl: Some(Duration::from_secs(9)),
        delay: None,
    };
    payload.operations(NamespaceId::default(), &idempotent("once"), false, &[append]);
    for operation in [
        put("a", "1"),
        put("b", "2"),
        delete("a"),
        Operation::Publish { key: key("c"), value: "news".into() },
        Operation::Consume { key: key("s"), consume },
    ] {
        payload.operations(NamespaceId::default(), &CommandIdentity::None, false, &[operation]);
    }
    let payload = payload.finish(bench.now, FeatureLevel::STREAMS);
    // It records the prefix `a` and all channels for 100 ms, and trims the first record.
    let (record, trim) =
        (b"\x05\x0b\x0a\x03\x12\x01a\x0a\x02\x08\x01\x18\x64", b"\x06\x01\x42\xe8\x07");
    let payload = [&payload[..10], record, &payload[10..], trim].concat();
    let entry = Entry { term: Term(1), index: Index(1), payload: payload.clone().into() };
    bench.machine.apply(&mut bench.engine, &[entry], &mut ApplyOutput::default()).unwrap();
    let found = format!("{}\n{}\n", hex(&payload), records(&bench, 0).join("\n"));
    assert_eq!(found, include_str!("../../fixtures/history-level5.txt"), "\n{found}");

    // The selectors are a part of the state, until their time is over.
    (bench.index, bench.machine) = (1, machine(&bench.engine, 1));
    let history =
        |bench: &Bench| records(bench, 0).iter().filter(|record| record.starts_with("09")).count();
    bench.run(put("a", "2"));
    assert_eq!(history(&bench), 5);
    bench.now.0 += 100;
    bench.run(put("a", "3"));
    bench.run(put("a", "4"));
    assert_eq!(history(&bench), 7, "only the two lapses are added");
}

fn page_of(response: Response) -> HistoryPage {
    HistoryRead::default().to_shard(ShardId(0)).1.answer(Ok(response)).unwrap()
}

#[test]
fn a_watch_does_not_begin_with_a_selector_that_the_next_entry_ends() {
    let mut host = fresh();
    let page = |host: &mut Host, after| {
        let selectors = vec![Selector { prefix: "a".into(), ..Selector::default() }];
        let mut read =
            Followed::History(HistoryRead { selectors, after, ..HistoryRead::default() });
        let mut attempt =
            Attempt { asked: host.now, keep: Some(Duration::from_secs(1)), ..Attempt::default() };
        let answer = (0..3).find_map(|_| {
            let attempted =
                host.replica.follow(&mut host.engine, host.now, &mut read, &mut attempt).unwrap();
            host.settle();
            if let Attempted::Answer(answer) = attempted { Some(answer) } else { None }
        });
        page_of(answer.unwrap())
    };
    let first = page(&mut host, None).through;
    host.pass(Duration::from_secs(60));
    let second = page(&mut host, None).through;
    assert_eq!([first, second].map(|after| page(&mut host, Some(after)).is_gone), [true, false]);
}

#[test]
fn a_lock_from_before_a_restart_has_no_known_age() {
    let mut host = fresh();
    host.ask(1, Some(&prepare(1, false)), &[put("a", "1")]);
    let mut host = host.restart(Duration::from_secs(5));
    let mut read = Followed::History(HistoryRead {
        selectors: vec![Selector::default()],
        is_feed: true,
        after: Some(0),
        ..HistoryRead::default()
    });
    let mut attempt = Attempt { asked: host.now, ..Attempt::default() };
    let Ok(Attempted::Answer(page)) =
        host.replica.follow(&mut host.engine, host.now, &mut read, &mut attempt)
    else {
        panic!()
    };
    assert_eq!(page_of(page).age_ms, u64::MAX);
}

/// The state of a backup's read that has waited so long for the disk.
fn waiting(host: &Host, waited: Duration) -> Attempt {
    let (asked, keep) = (host.now - waited, Some(Duration::from_secs(60)));
    Attempt { asked, keep, fetching: Some(asked), ..Attempt::default() }
}

/// One attempt to read the changes after a position.
fn backup_page(host: &mut Host, after: Option<u64>, attempt: &mut Attempt) -> Option<BackupPage> {
    let read = BackupRead { after, bytes_max: 1 << 20, keep_ms: 60_000, ..BackupRead::default() };
    let (mut follow, expected) = read.to_shard(ShardId(0));
    let attempted = host.replica.follow(&mut host.engine, host.now, &mut follow.what, attempt);
    host.settle();
    let Attempted::Answer(answer) = attempted.unwrap() else { return None };
    Some(expected.answer(Ok(answer)).unwrap())
}

/// A replica that has recorded so many puts, and the position before the puts.
fn with_history(count: u64, value_bytes: usize) -> (Host, u64) {
    let mut host = fresh();
    let attempt = waiting(&host, Duration::ZERO);
    let start = (0..3).find_map(|_| backup_page(&mut host, None, &mut attempt.clone())).unwrap();
    for number in 0..count {
        host.ask(number, None, &[put(&number.to_string(), &"v".repeat(value_bytes))]);
    }
    (host, start.through)
}

#[test]
fn a_page_for_a_backup_is_worth_its_round_trip_and_waits_for_few_reads() {
    for (count, value_bytes, cached_keys, waited_ms, expected) in [
        (300, 1, 10, 300, None),
        (300, 1, 200, 0, None),
        (300, 1, 200, 300, Some(199..=200)),
        (300, 1, 0, 600, Some(128..=128)),
        (10, 100_000, 5, 0, Some(4..=5)),
    ] {
        let (mut host, start) = with_history(count, value_bytes);
        host.engine.cached_keys = Some(cached_keys);
        let attempt = &mut waiting(&host, Duration::from_millis(waited_ms));
        let changes = backup_page(&mut host, Some(start), attempt).map(|page| page.changes.len());
        let fits = expected.map_or(changes.is_none(), |it| it.contains(&changes.unwrap_or(0)));
        assert!(fits, "{changes:?} changes with {cached_keys} in memory");
    }
}

#[test]
fn a_read_that_exceeds_the_cache_is_answered_within_a_short_timeout() {
    for (timeout_ms, waited_ms, is_answered) in
        [(400, 50, false), (400, 200, true), (5_000, 200, false), (5_000, 500, true)]
    {
        let (mut host, start) = with_history(300, 1);
        host.engine.cached_keys = Some(0);
        let mut attempt = waiting(&host, Duration::from_millis(waited_ms));
        attempt.timeout = Some(Duration::from_millis(timeout_ms));
        let page = backup_page(&mut host, Some(start), &mut attempt);
        assert_eq!(page.is_some(), is_answered, "after {waited_ms} of {timeout_ms} ms");
    }
}

#[test]
fn a_history_on_disk_gives_full_pages_after_few_waits() {
    let (mut host, start) = with_history(1100, 1);
    let mut attempt = waiting(&host, Duration::ZERO);
    let cached = backup_page(&mut host, Some(start), &mut attempt.clone()).unwrap();
    assert_eq!(cached.changes.len(), 1024);
    host.engine.cold = Some(Default::default());
    let fetched = (0..20).find_map(|_| {
        host.engine.cold.as_mut().unwrap().finish_reads();
        backup_page(&mut host, Some(start), &mut attempt)
    });
    assert!(fetched == Some(cached));
}

#[test]
fn a_slow_read_for_a_backup_ends_although_it_has_found_only_messages_of_channels() {
    let (mut host, start) = with_history(0, 0);
    let selectors = vec![Selector { is_channel: true, ..Selector::default() }];
    let mut read = Followed::History(HistoryRead { selectors, ..HistoryRead::default() });
    let mut attempt = waiting(&host, Duration::ZERO);
    host.replica.follow(&mut host.engine, host.now, &mut read, &mut attempt).unwrap();
    host.settle();
    for number in 0..300 {
        host.ask(number, None, &[Operation::Publish { key: key("c"), value: "news".into() }]);
    }
    host.engine.cached_keys = Some(200);
    let attempt = &mut waiting(&host, Duration::from_millis(300));
    let page = backup_page(&mut host, Some(start), attempt).unwrap();
    assert!(page.changes.is_empty() && (start + 128..page.end).contains(&page.through));
}
