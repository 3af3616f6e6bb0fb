//! The exact counts of delayed messages, and what they cost.

use super::*;

fn discard(store: &mut Store, group: &'static str, id: u64) {
    assert_eq!(store.found(group, ConsumeStep::Discard(MessageIds { ids: vec![id] })), [true]);
}

fn start(store: &mut Store, group: &'static str, start: u64) {
    store.step(group, ConsumeStep::Configure(GroupSettings { start, ..GroupSettings::default() }));
}

/// The stream's count, and then that of each group.
fn delayed(store: &mut Store) -> Vec<u64> {
    let StreamInfo { stream, groups } = store.info();
    [stream.delayed].into_iter().chain(groups.iter().map(|group| group.delayed)).collect()
}

#[test]
fn delayed_jobs_are_counted_once_and_then_only_their_changes_cost_reads() {
    let mut store = Store { now: 1, ..Store::default() };
    store.step("", ConsumeStep::Create(()));
    start(&mut store, "early", 0);
    for _ in 0..1000 {
        [10, 1_000_000].into_iter().for_each(|delay_ms| _ = store.append(delay_ms));
    }
    assert_eq!(delayed(&mut store), [2000, 2000]);
    store.now += 100;
    assert_eq!(delayed(&mut store), [1000, 1000]);

    start(&mut store, "late", GroupSettings::END);
    let [first, _] = [500, 2_000_000].map(|delay_ms| store.append(delay_ms));
    discard(&mut store, "late", first);
    discard(&mut store, "early", 1000);
    store.step("", ConsumeStep::Trim(Trim { before: 11, keep: 0 }));
    let reads = store.reads;
    assert_eq!(delayed(&mut store), [997, 996, 1]);
    assert!(store.reads - reads < 100, "{} reads", store.reads - reads);

    store.now += 1000;
    assert_eq!(delayed(&mut store), [996, 995, 1]);
    // The clock of a new leader may be behind.
    for (now, expected) in [(101, [997, 996, 1]), (2, [1992, 1991, 1])] {
        store.now = now;
        assert_eq!(delayed(&mut store), expected);
    }
}

#[test]
fn a_step_reads_few_records_of_a_large_schedule() {
    let mut store = Store { now: 1, ..Store::default() };
    (0..3000).for_each(|_| _ = store.append(1000));
    let reads = store.reads;
    assert!(store.with(|queue| queue.info_step(None)).info.is_none());
    assert!(store.reads - reads < 30, "{} reads", store.reads - reads);
}

#[test]
fn due_jobs_that_are_not_meant_for_a_group_do_not_raise_its_age() {
    let mut store = Store { now: 1, ..Store::default() };
    (0..200).for_each(|_| _ = store.append(1));
    start(&mut store, "g", GroupSettings::END);
    for _ in 0..200 {
        let id = store.append(2);
        discard(&mut store, "g", id);
    }
    store.append(898);
    store.now = 1000;
    assert_eq!(store.info().groups[0].oldest_waiting_ms, 100);
    let reads = store.reads;
    assert_eq!(store.info().groups[0].oldest_waiting_ms, 100);
    assert!(store.reads - reads < 100, "{} reads", store.reads - reads);
}

#[test]
fn removed_messages_after_the_start_of_a_group_are_missed_and_no_backlog() {
    for (level, expected) in [(FeatureLevel::FLOOR, (5, 0)), (FeatureLevel::NEWEST, (3, 2))] {
        let mut store = Store { now: 1, level: Some(level), ..Store::default() };
        (0..10).for_each(|_| _ = store.append(0));
        [5, 6, 8].into_iter().for_each(|id| store.with(|queue| queue.expire(id)));
        start(&mut store, "g", 6);
        let GroupInfo { backlog, missed, .. } = store.info().groups[0];
        assert_eq!((backlog, missed), expected);
    }
}
