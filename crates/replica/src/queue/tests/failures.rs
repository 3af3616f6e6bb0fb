//! The errors of failed jobs, jitter, cancelled jobs, and steps for all dead jobs.

use ringfort_request::{DeadSettled, JobEnd};

use super::*;

/// A queue with so many jobs and the group `g`. Its wall clock is 5,000 ms ahead of its time.
fn queue(jobs: usize, max_deliveries: u64, backoff_ms: u64) -> Store {
    let mut store = Store { now: 100, unix_ms: 5100, ..Store::default() };
    store.step("", ConsumeStep::Create(()));
    store.step(
        "g",
        ConsumeStep::Configure(GroupSettings {
            start: 0,
            max_deliveries,
            backoff_ms,
            has_jitter: true,
        }),
    );
    (0..jobs).for_each(|_| _ = store.append(0));
    store
}

fn fail(store: &mut Store, receipts: &[Receipt], error: &str) {
    store.step(
        "g",
        ConsumeStep::Release(Release {
            receipts: receipts.into(),
            error: error.into(),
            ..Release::default()
        }),
    );
}

fn discard(store: &mut Store, group: &'static str, id: u64) -> bool {
    store.found(group, ConsumeStep::Discard(MessageIds { ids: vec![id] }))[0]
}

fn failures(store: &mut Store) -> Vec<(JobEnd, String, u64)> {
    let failures = store.list("g", JobState::Dead).into_iter().filter_map(|item| item.failure);
    failures.map(|failure| (failure.end(), failure.error, failure.unix_ms.unwrap())).collect()
}

fn is_cancellation(change: &Change) -> bool {
    let state = <ringfort_request::ParkedState as prost::Message>::decode(change.value.clone());
    change.kind() == ringfort_request::ChangeKind::Parked && state.is_ok_and(|it| it.is_cancelled)
}

#[test]
fn a_dead_job_has_the_cause_and_the_time_of_its_failure_also_on_a_mirror() {
    let mut store = queue(3, 1, 0);
    let receipts = store.claim("g", 3, 9);
    store.step(
        "g",
        ConsumeStep::Extend(Extend {
            receipts: vec![receipts[2]],
            lease_ms: 1,
            has_timed_out: true,
        }),
    );
    // A release with an idempotency key has no wall clock.
    (store.now, store.unix_ms) = (102, 0);
    fail(&mut store, &receipts[1..2], "no such file");
    // The shard's time has stood still during an outage.
    (store.now, store.unix_ms) = (200, 99_000);
    let expected = [
        (JobEnd::LeaseEnded, String::new(), 5110),
        (JobEnd::Released, "no such file".into(), 5102),
        (JobEnd::TimedOut, String::new(), 5110),
    ];
    assert_eq!(failures(&mut store), expected);
    assert_eq!(store.claim("g", 3, 9), []);
    assert_eq!(failures(&mut store), expected);

    let id = store.append(50);
    assert!(discard(&mut store, "g", id));
    let text = store.dump();
    assert!(text == include_str!("../../../fixtures/queue-level7.txt"), "\n{text}");
    assert_eq!(store.notes.iter().filter(|change| is_cancellation(change)).count(), 1);

    for (level, kept) in [(None, 3), (Some(FeatureLevel::QUEUES), 0)] {
        let mut mirror = Store { is_mirror: true, level, ..Store::default() };
        mirror.follow(&mut store.clone());
        assert_eq!(failures(&mut mirror), expected[..kept]);
        assert_eq!(mirror.info().groups[0].has_jitter, level.is_none());
    }
    assert_eq!(store.with(|queue| Ok(queue.stream.error_bytes)), 12);
    store.step("", None);
    assert_eq!((store.records.len(), store.bytes), (0, 0));
}

#[test]
fn jitter_spreads_jobs_that_fail_together() {
    let mut store = queue(100, 0, 10_000);
    let receipts = store.claim("g", 100, 1);
    fail(&mut store, &receipts, "");
    let delays =
        Vec::from_iter(store.list("g", JobState::Waiting).iter().map(|item| item.delay_ms));
    assert!(
        delays.is_sorted()
            && (5000..5500).contains(&delays[0])
            && (9500..=10_000).contains(&delays[99]),
        "{delays:?}"
    );
}

#[test]
fn a_delayed_job_is_cancelled_for_one_group_once_all_replicas_can_do_so() {
    let mut store = queue(1, 0, 0);
    let id = store.append(50);
    store.level = Some(FeatureLevel::QUEUES);
    assert!(!discard(&mut store, "g", id));
    store.level = None;
    assert_eq!([1, id, id].map(|id| discard(&mut store, "g", id)), [false, true, false]);
    assert_eq!(store.claim("g", 9, 1000).len(), 1);
    store.now += 100;
    let StreamInfo { stream, groups } = store.info();
    assert_eq!(
        [stream.delayed, groups[0].delayed, groups[0].backlog, groups[0].oldest_waiting_ms],
        [0; 4]
    );
    assert_eq!([store.claim("g", 9, 1000).len(), store.claim("other", 9, 1000).len()], [0, 2]);
    assert_eq!(store.info().groups[0].missed, 0);
}

#[test]
fn many_cancelled_jobs_hold_up_neither_a_page_nor_a_claim_and_never_return() {
    let mut store = queue(0, 0, 0);
    for _ in 0..1100 {
        let id = store.append(50);
        discard(&mut store, "g", id);
    }
    let (id, page) = (store.append(60), GroupPage { group: "g".into(), ..GroupPage::default() });
    let first = store.with(|queue| queue.list(JobState::Delayed, &page, 10));
    assert!(first.items.is_empty() && first.next.is_some());
    assert_eq!(
        Vec::from_iter(
            store.list("g", JobState::Delayed).iter().map(|item| (item.id, item.delay_ms))
        ),
        [(id, 60)]
    );
    store.now += 55;
    let mut interrupted = store.clone();
    assert!(StreamDeleted::from(interrupted.step("g", None)).is_unfinished);
    assert_eq!(interrupted.claim("g", 9, 1000), []);
    let ready = store.append(0);
    // The job is new once, and then waits.
    for _ in 0..3 {
        let receipts = store.claim("g", 1, 1000);
        assert_eq!(receipts[0].id, ready);
        fail(&mut store, &receipts, "");
    }
}

#[test]
fn an_interrupted_deletion_of_a_group_counts_its_dropped_jobs_and_spares_other_groups() {
    let mut store = queue(1100, 1, 0);
    store.step("", ConsumeStep::RemoveFinished(true));
    store.step("other", ConsumeStep::Configure(GroupSettings::default()));
    for _ in 0..2 {
        let receipts = store.claim("g", 550, 1000);
        fail(&mut store, &receipts, "");
    }
    let counts = |store: &mut Store| {
        Vec::from_iter(store.info().groups.iter().map(|it| [it.backlog, it.dead, it.missed]))
    };
    assert!(StreamDeleted::from(store.step("g", None)).is_unfinished);
    assert_eq!(counts(&mut store), [[0, 100, 1000], [1100, 0, 0]]);
    assert!(!StreamDeleted::from(store.step("g", None)).is_unfinished);
    assert_eq!((counts(&mut store), store.stored().len()), (vec![[1100, 0, 0]], 1100));
}

#[test]
fn a_retry_of_all_dead_jobs_takes_each_job_once_although_jobs_die_again() {
    let mut store = queue(1100, 1, 0);
    let kill = |store: &mut Store| {
        store.claim("g", 1000, 1);
        store.now += 10;
    };
    (0..2).for_each(|_| kill(&mut store));
    let settle = |store: &mut Store, settle| {
        let settled = DeadSettled::from(store.step("g", ConsumeStep::SettleDead(settle)));
        (settled.count, settled.next)
    };
    assert_eq!(settle(&mut store, SettleDead { generation: 77, ..RETRY_ALL }), (0, None));
    assert_eq!(settle(&mut store, RETRY_ALL), (1000, Some(1000)));
    kill(&mut store);
    assert_eq!(settle(&mut store, SettleDead { after: 1000, last: 1090, ..RETRY_ALL }), (90, None));
    assert_eq!(store.info().groups[0].dead, 1010);
}

#[test]
fn a_cancelled_job_has_no_age_and_with_retention_leaves_no_mark() {
    let mut store = queue(0, 0, 0);
    let [soon, late] = [1, 500].map(|delay_ms| store.append(delay_ms));
    discard(&mut store, "g", soon);
    store.now += 100;
    assert_eq!(store.info().groups[0].oldest_waiting_ms, 0);
    store.step("", ConsumeStep::RemoveFinished(true));
    store.notes.clear();
    assert!(discard(&mut store, "g", late) && store.stored().is_empty());
    assert!(!store.notes.iter().any(is_cancellation));
}

#[test]
fn many_cancelled_jobs_have_no_age_either() {
    let mut store = queue(0, 0, 0);
    for _ in 0..100 {
        let id = store.append(1);
        discard(&mut store, "g", id);
    }
    store.append(500);
    store.now += 100;
    assert_eq!(store.info().groups[0].oldest_waiting_ms, 0);
}

#[test]
fn the_backlog_is_listed_completely_while_another_group_claims() {
    let mut store = queue(0, 0, 0);
    (0..3).for_each(|_| _ = store.append(1));
    store.now += 10;
    assert_eq!(store.info().groups[0].delayed, 0);
    let mut cursor = Some(ringfort_request::GroupCursor::default());
    for id in 1..=3 {
        let page = store.with(|queue| {
            queue.list(JobState::Backlog, &GroupPage::new("g".into(), cursor.unwrap()), 1)
        });
        assert_eq!(page.items[0].id, id);
        cursor = page.next;
        store.claim("other", 9, 1000);
    }
}
