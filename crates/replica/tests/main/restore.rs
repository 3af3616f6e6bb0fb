//! The steps of a restore in one shard.

use std::time::Duration;

use prost::Message;
use ringfort_replica::command::{CommandIdentity, PayloadBuilder};
use ringfort_replica::{ApplyOutput, Reply};
use ringfort_request::{
    Change, ChangeKind, FLOOR_LIMIT, GroupState, Load, Operation, RestoreStep, ShardAnswer,
    ShardStep,
};
use ringfort_types::{Entry, FeatureLevel, Index, NamespaceId, Term};

use crate::replica::{Host, fresh};
use crate::sessions::{hex, records};
use crate::support::{Bench, key, put};
use crate::transactions::{lock_of, prepare, resolve};

fn operation(step: RestoreStep) -> Operation {
    let step = ShardStep::Restore(RestoreStep { prefix: "r/".into(), ..step }.into());
    Operation::OnShard { key: key("0"), step }
}

fn set(serial: u64, plan: Option<&'static str>) -> Operation {
    operation(RestoreStep { serial, plan: plan.map(Into::into), ..RestoreStep::default() })
}

fn load(serial: u64, (after, through): (u64, u64), changes: Vec<Change>) -> Operation {
    operation(RestoreStep {
        serial,
        floor: 1000,
        load: Some(Load { after, through, changes }),
        ..RestoreStep::default()
    })
}

fn item(name: &'static str, value: &'static str) -> Vec<Change> {
    vec![Change { key: name.into(), value: value.into(), ..Change::default() }]
}

fn ask(host: &mut Host, operation: Operation) -> (u64, bool, u64) {
    let Some(Reply::Shard(answer)) = host.ask(1, None, &[operation]) else { panic!("no state") };
    let ShardAnswer::Restore(state) = *answer else { panic!("{answer:?}") };
    (state.serial, state.claim.is_some(), state.loaded)
}

#[test]
fn late_and_repeated_steps_have_no_effect() {
    let mut host = fresh();
    assert_eq!(ask(&mut host, load(0, (0, 1), item("r/a", "unclaimed"))), (0, false, 0));
    assert_eq!(ask(&mut host, set(0, Some("first"))), (1, true, 0));
    assert_eq!(ask(&mut host, load(1, (0, 5), item("r/a", "old"))), (1, true, 5));
    assert_eq!(
        ask(&mut host, load(1, (5, 9), [item("r/a", "new"), item("outside", "x")].concat())),
        (1, true, 9)
    );
    assert_eq!(ask(&mut host, load(1, (0, 5), item("r/a", "old"))), (1, true, 9));
    let mut host = host.restart(Duration::from_secs(1));
    assert_eq!(host.ask(2, None, &[put("r/a", "client")]), Some(Reply::Restoring));
    assert_eq!(ask(&mut host, set(1, Some("second"))), (2, true, 9));
    assert_eq!(ask(&mut host, load(1, (9, 10), item("r/a", "taken over"))), (2, true, 9));
    let other_range = Operation::OnShard {
        key: key("0"),
        step: ShardStep::Restore(RestoreStep { serial: 2, ..RestoreStep::default() }.into()),
    };
    assert_eq!(ask(&mut host, other_range), (2, true, 9));
    assert_eq!(
        ask(
            &mut host,
            operation(RestoreStep { serial: 2, floor: FLOOR_LIMIT, ..RestoreStep::default() })
        ),
        (2, true, 9)
    );
    assert_eq!(ask(&mut host, set(2, None)), (3, false, 0));
    assert_eq!(ask(&mut host, set(0, Some("first"))), (3, false, 0));
    assert_eq!(
        (host.reads("r/a"), host.reads("outside"), host.replica.state().revision().0),
        (Some("new".into()), None, 1002)
    );
}

#[test]
fn a_transaction_from_before_the_claim_ends_before_the_load() {
    let mut host = fresh();
    let lock = lock_of(host.ask(1, Some(&prepare(1, false)), &[put("r/a", "late")]));
    ask(&mut host, set(0, Some("plan")));
    assert_eq!(host.ask(2, Some(&prepare(2, false)), &[put("r/b", "1")]), Some(Reply::Restoring));
    assert_eq!(
        host.ask(3, None, &[load(1, (0, 1), item("r/a", "restored"))]),
        Some(Reply::Locked { operation: None })
    );
    host.ask(4, Some(&resolve(1, lock)), &[]);
    ask(&mut host, load(1, (0, 1), item("r/a", "restored")));
    ask(&mut host, set(1, None));
    assert_eq!(host.reads("r/a"), Some("restored".into()));
}

#[test]
fn the_bytes_of_a_restore_never_change() {
    let (mut bench, mut payload) = (Bench::new(), PayloadBuilder::new());
    let of_stream = |kind: ChangeKind, version, value| Change {
        kind: kind.into(),
        key: "r/s".into(),
        version,
        value,
        ..Change::default()
    };
    let group = GroupState {
        name: "g".into(),
        cursor: 7,
        pending: vec![7],
        deliveries: vec![2],
        ..GroupState::default()
    };
    let mut changes = item("r/a", "1");
    changes.extend([
        of_stream(ChangeKind::Group, 0, group.encode_to_vec().into()),
        of_stream(ChangeKind::Appended, 7, "job".into()),
    ]);
    for step in [set(0, Some("plan")), load(1, (0, 3), changes)] {
        payload.operations(NamespaceId::default(), &CommandIdentity::None, false, &[step]);
    }
    let payload = payload.finish(bench.now, FeatureLevel::STREAMS);
    // It records for a backup.
    let payload = [&payload[..10], b"\x05\x06\x0a\x02\x20\x01\x18\x64", &payload[10..]].concat();
    let entry = Entry { term: Term(1), index: Index(1), payload: payload.clone().into() };
    bench.machine.apply(&mut bench.engine, &[entry], &mut ApplyOutput::default()).unwrap();
    let found = format!("{}\n{}\n", hex(&payload), records(&bench, 0).join("\n"));
    assert_eq!(found, include_str!("../../fixtures/restore-level5.txt"), "\n{found}");
}
