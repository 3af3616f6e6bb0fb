//! The look-up of a message by its id, and retries and discards with a condition.

use ringfort_request::MessageState::{
    Absent, Backlog, Dead, Delayed, Finished, Pending, Removed, Skipped, Waiting,
};
use ringfort_request::{MessageState, SettleIf};

use super::*;

/// The states of the messages 1 to 9 in the group `g` of [`queue`].
const STATES: [MessageState; 9] =
    [Skipped, Removed, Finished, Dead, Waiting, Pending, Backlog, Delayed, Absent];

fn queue() -> Store {
    let mut store = Store { now: 100, ..Store::default() };
    (0..7).for_each(|_| _ = store.append(0));
    store.append(500);
    let settings = GroupSettings { start: 2, max_deliveries: 2, ..GroupSettings::default() };
    store.step("g", ConsumeStep::Configure(settings));
    store.with(|queue| queue.expire(2));
    let receipts = store.claim("g", 4, 1000);
    store.step("g", ConsumeStep::Ack(Ack { receipts: vec![receipts[0]] }));
    store.release("g", vec![receipts[1]], 0);
    let again = store.claim("g", 1, 1000);
    store.release("g", again, 0);
    store.release("g", vec![receipts[2]], 300);
    store
}

fn states(store: &mut Store, id: u64) -> Vec<MessageState> {
    store.with(|queue| queue.locate(id)).groups.iter().map(|(_, found)| found.state()).collect()
}

fn settle(store: &mut Store, is_retry: bool, id: u64, state: MessageState) -> Option<MessageState> {
    let generation = store.info().stream.generation;
    let step = SettleIf { is_retry, ids: vec![id], generation, state: Some(state.into()) };
    let answer = Matched::from(store.step("g", ConsumeStep::SettleIf(step)));
    assert_eq!(answer.found, [answer.refused.is_empty()]);
    answer.refused.first().map(ringfort_request::Message::state)
}

/// The items of all listings of a group. Checks that the look-up of each id agrees with them.
pub(super) fn checked_listings(
    store: &mut Store,
    name: &'static str,
) -> Vec<ringfort_request::Message> {
    use JobState::{Backlog, Dead, Delayed, Pending, Waiting};
    let mut listed = Vec::new();
    for state in [Backlog, Delayed, Pending, Waiting, Dead] {
        for mut item in store.list(name, state) {
            item.set_state(state.into());
            listed.push(item);
        }
    }
    for id in 0..store.info().stream.last_id + 2 {
        let groups = store.with(|queue| queue.locate(id)).groups;
        let (_, found) = groups.iter().find(|(group, _)| *group == name).unwrap();
        match listed.iter().find(|item| item.id == id) {
            Some(item) => assert_eq!(found, item),
            None => assert!([Finished, Skipped, Removed, Absent].contains(&found.state()), "{id}"),
        }
    }
    listed
}

#[test]
fn a_message_has_a_state_in_each_group() {
    let mut store = queue();
    assert_eq!(Vec::from_iter((1..=9).flat_map(|id| states(&mut store, id))), STATES);
    assert_eq!(checked_listings(&mut store, "g").len(), 5);
    store.step("h", ConsumeStep::Configure(GroupSettings::default()));
    assert_eq!(settle(&mut store, false, 8, Delayed), None);
    assert_eq!(states(&mut store, 8), [Finished, Delayed]);
    assert_eq!(states(&mut store, u64::MAX), [Absent, Absent]);
}

#[test]
fn an_action_changes_only_a_message_in_the_expected_state() {
    let actions =
        [(true, Dead), (false, Dead), (false, Waiting), (false, Pending), (false, Delayed)];
    for (is_retry, expected) in actions {
        for (id, state) in (1..).zip(STATES) {
            let mut store = queue();
            let before = store.records.clone();
            let refused = settle(&mut store, is_retry, id, expected);
            if state == expected {
                assert_eq!(refused, None);
                assert_eq!(states(&mut store, id), [if is_retry { Waiting } else { Finished }]);
            } else {
                assert_eq!(refused, Some(state));
                assert_eq!(store.records, before, "{state} as {expected}");
            }
        }
    }
}

#[test]
fn a_delayed_job_can_be_cancelled_until_it_is_claimed() {
    let mut store = Store { now: 100, ..Store::default() };
    (0..2).for_each(|_| _ = store.append(10));
    let settings = GroupSettings { max_deliveries: 1, ..GroupSettings::default() };
    store.step("g", ConsumeStep::Configure(settings));
    store.now += 20;
    store.claim("g", 1, 5);
    assert_eq!(settle(&mut store, false, 1, Delayed), Some(Pending));
    assert_eq!(settle(&mut store, false, 2, Delayed), None);
    // The job dies with the end of its lease, without a command.
    store.now += 20;
    assert_eq!(settle(&mut store, false, 1, Delayed), Some(Dead));
    assert_eq!(settle(&mut store, false, 1, Pending), Some(Dead));
    assert_eq!(store.dead("g"), [1]);
}

#[test]
fn an_action_spares_a_later_stream_of_the_same_name() {
    let mut store = queue();
    let generation = store.info().stream.generation;
    let step = ConsumeStep::SettleIf(SettleIf { ids: vec![1], generation, ..SettleIf::default() });
    store.step("", None);
    assert!(Matched::from(store.step("g", step.clone())).is_replaced);
    store.append(500);
    store.step("g", ConsumeStep::Configure(GroupSettings::default()));
    assert!(Matched::from(store.step("g", step)).is_replaced);
    assert_eq!(states(&mut store, 1), [Delayed]);
}

#[test]
fn a_delete_takes_only_the_generation_that_it_names() {
    let mut store = queue();
    let generation = store.info().stream.generation;
    let mut delete = |group: &'static str, generation: u64| {
        let deleted = StreamDeleted::from(store.step(group, ConsumeStep::DeleteIf(generation)));
        (deleted.existed, deleted.is_replaced)
    };
    for group in ["g", ""] {
        assert_eq!(delete(group, generation + 1), (false, true));
        assert_eq!(delete(group, generation), (true, false));
        assert_eq!(delete(group, generation), (false, false));
    }
}

#[test]
fn a_remembered_answer_names_states_only_if_all_replicas_do() {
    for (level, named) in [(FeatureLevel::FLOOR, 0), (FeatureLevel::JOB_CONDITIONS, 1)] {
        let mut store = Store { level: Some(level), ..queue() };
        let answer = store.step("g", ConsumeStep::Retry(MessageIds { ids: vec![6] }));
        assert_eq!(Matched::from(answer).refused.len(), named);
    }
}

#[test]
fn a_look_up_reads_as_few_records_in_a_long_stream_as_in_a_short_one() {
    let reads = [10, 3000].map(|length| {
        let mut store = queue();
        (0..length).for_each(|_| _ = store.append(900));
        store.reads = 0;
        assert_eq!(states(&mut store, length), [Delayed]);
        store.reads
    });
    assert_eq!(reads[0], reads[1]);
}
