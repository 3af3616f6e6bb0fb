use ringfort_request::Description;

use super::*;
use crate::status::Status;

const NOW: u64 = 1_800_000_000_000;

fn origin(cluster: &str, recovery: u64) -> Origin {
    Origin { cluster_id: cluster.into(), recovery }
}

fn record(state: State, generation: u64, peer: &str) -> Record {
    let peer = Some(Peer { urls: vec![peer.into()], origin: origin(peer, 0), ..Peer::default() });
    Record { state: state.into(), generation, peer, ..Record::default() }
}

/// A replica whose only knowledge is a record of the generation 3.
fn with_record(epoch: u64, state: State) -> MirrorAnswer {
    let content = record(state, 3, "west").encode_to_vec().into();
    MirrorAnswer { record: StoredRecord { epoch, content }, ..MirrorAnswer::default() }
}

fn with_role(epoch: u64, role: ShardRole) -> MirrorAnswer {
    let primary = if role == ShardRole::Primary { "" } else { "west" }.into();
    let shard = MirrorShard { epoch, role: role.into(), primary, ..MirrorShard::default() };
    MirrorAnswer { shard, ..MirrorAnswer::default() }
}

fn describe(record: &Record) -> String {
    let Status { role, state, generation, .. } = Status::of(record, NOW, &MirrorAnswer::default());
    format!("{role} {state} {generation}")
}

/// The status of a cluster whose first shard is not intact, and the role of its emptied shards.
fn outcome(replicas: &[MirrorAnswer], is_any_intact: bool) -> String {
    let replicas = replicas.iter().collect();
    let survivors = Survivors { replicas, is_any_intact, ..Survivors::default() };
    let role = RecoveredRole::decide(&survivors, NOW).unwrap().unwrap();
    let record = Record::of(role.new_record().unwrap()).unwrap();
    format!("{}, {:?}", describe(&record), role.closed_as.unwrap_or_default().role())
}

#[test]
fn the_highest_epoch_decides() {
    use ShardRole::{Copying, Fenced, Mirror, Primary};
    for (state, (epoch, role), expected) in [
        (State::Following, (9, Primary), "mirror broken 3, Copying"),
        (State::Following, (11, Primary), "primary serving 4, Primary"),
        (State::Following, (11, Fenced), "primary unconfirmed 4, Fenced"),
        (State::Serving, (9, Mirror), "primary serving 3, Primary"),
        (State::Serving, (11, Mirror), "mirror broken 4, Copying"),
        (State::Serving, (11, Fenced), "primary unconfirmed 3, Fenced"),
        (State::Opening, (9, Mirror), "primary opening 3, Fenced"),
        (State::HandingOver, (9, Primary), "primary unconfirmed 3, Fenced"),
        (State::HandingOver, (11, Primary), "primary serving 3, Primary"),
        (State::HandedOver, (9, Fenced), "mirror broken 3, Copying"),
        (State::Superseded, (11, Fenced), "former_primary fencing 3, Fenced"),
        (State::Superseded, (11, Copying), "mirror broken 4, Copying"),
        (State::Superseded, (11, Primary), "primary serving 5, Primary"),
        (State::Clearing, (9, Mirror), "mirror broken 3, Copying"),
    ] {
        let found = outcome(&[with_record(10, state), with_role(epoch, role)], true);
        assert_eq!(found, expected, "{state:?}, and {role:?} in epoch {epoch}");
    }
}

#[test]
fn the_generations_that_a_former_primary_has_missed_count_in_a_recovery() {
    let fenced = Record { missed_generations: 2, ..record(State::Superseded, 3, "west") };
    let rejoined = advanced_to(&fenced, &with_role(11, ShardRole::Mirror).shard, NOW);
    assert_eq!((rejoined.generation, rejoined.promoted_generation()), (6, 7));

    let record = StoredRecord { epoch: 10, content: fenced.encode_to_vec().into() };
    let (_, advice) = RecoveredRole { record, ..RecoveredRole::default() }.advice().unwrap();
    assert!(advice.contains("promote that cluster"), "{advice}");
}

#[test]
fn a_recovered_cluster_that_is_fenced_claims_no_age_for_its_data() {
    for state in [State::Serving, State::HandingOver, State::Superseded] {
        let last = record(state, 3, "west").fenced(state, NOW);
        assert!(continued(&last, false).has_unknown_age(), "{state:?}");
        assert_eq!(closed_as(&last).unwrap_or_default().as_of_unix_ms, UNKNOWN_TIME);
    }
}

#[test]
fn a_primary_without_an_intact_shard_may_have_missed_a_switchover() {
    let found = outcome(&[with_record(10, State::Serving)], false);
    assert_eq!(found, "primary unconfirmed 3, Fenced");
}

#[test]
fn the_role_of_a_shard_is_enough_without_any_record() {
    let never = MirrorAnswer::default();
    for epoch in [0, 7] {
        let found = outcome(&[with_role(epoch, ShardRole::Mirror), never.clone()], true);
        assert_eq!(found, "mirror broken 1, Copying");
    }
    let survivors = Survivors { replicas: vec![&never], ..Survivors::default() };
    assert_eq!(RecoveredRole::decide(&survivors, NOW), Ok(None));
}

#[test]
fn survivors_without_data_may_have_missed_the_start_of_a_mirror() {
    let empty = Survivors { could_start_mirror: true, ..Survivors::default() };
    let role = RecoveredRole::decide(&empty, NOW).unwrap().unwrap();
    assert!(role.is_unknown());
    assert_eq!(role.closed_as.as_ref().map(NewRole::role), Some(ShardRole::Copying));
    let record = Record::of(&role.record).unwrap();
    let status = crate::Status::of(&record, NOW, &MirrorAnswer::default());
    assert_eq!((status.lag_ms, status.lag_is_lower_bound, status.promotable), (None, false, true));
    assert_eq!(RecoveredRole::decide(&Survivors { is_any_intact: true, ..empty }, NOW), Ok(None));
}

#[test]
fn an_intact_first_shard_keeps_its_record_and_closes_the_others_unless_it_serves() {
    for (state, is_closed) in
        [(State::Serving, false), (State::Opening, true), (State::Following, true)]
    {
        let first = with_record(10, state);
        let survivors = Survivors {
            replicas: vec![&first],
            is_first_intact: true,
            is_any_intact: true,
            ..Survivors::default()
        };
        let role = RecoveredRole::decide(&survivors, NOW).unwrap().unwrap();
        assert_eq!((role.new_record(), role.closed_as.is_some()), (None, is_closed));
    }
}

#[test]
fn the_other_cluster_confirms_a_primary_only_if_it_cannot_be_one_itself() {
    let own = record(State::Serving, 3, "west").unconfirmed();
    let verdict = |theirs: Record, recovery| {
        let peer =
            Peer { urls: vec!["west".into()], origin: origin("west", recovery), ..Peer::default() };
        let met = Met { peer, description: Description::default(), record: theirs, age_ms: 0 };
        confirmed(&own, &met, &origin("east", 1), NOW).map(|next| describe(&next)).ok()
    };
    let theirs = |state, generation| record(state, generation, "east");
    let has_missed = Record { missed_generations: 2, ..theirs(State::Superseded, 2) };
    let has_final_cut = Record { final_of: 7, ..theirs(State::Following, 3) };
    for (theirs, recovery, expected) in [
        (theirs(State::Following, 3), 0, Some("primary opening 3")),
        (theirs(State::Following, 5), 0, Some("primary opening 5")),
        (theirs(State::Serving, 2), 0, Some("primary opening 3")),
        (theirs(State::Superseded, 2), 0, Some("primary opening 3")),
        (has_missed, 0, Some("primary opening 5")),
        (theirs(State::Opening, 4), 0, Some("former_primary fencing 3")),
        (theirs(State::Serving, 3), 0, Some("former_primary fencing 3")),
        (has_final_cut.broken_by_recovery(), 0, Some("primary opening 3")),
        (has_final_cut.clone(), 0, None),
        (theirs(State::Following, 3), 1, None),
        (theirs(State::Serving, 4).unconfirmed(), 1, None),
    ] {
        assert_eq!(verdict(theirs.clone(), recovery).as_deref(), expected, "{theirs:?}");
    }
}

#[test]
fn a_recovered_role_has_the_bytes_of_its_format() {
    let role = RecoveredRole {
        record: StoredRecord { epoch: 2, content: "r".into() },
        is_new: true,
        closed_as: Some(NewRole { role: ShardRole::Copying.into(), ..NewRole::default() }),
    };
    assert_eq!(role.encode_to_vec(), b"\x0a\x05\x08\x02\x12\x01r\x10\x01\x1a\x02\x08\x03");
}
