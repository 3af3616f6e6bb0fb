//! The steps of a mirror in one shard.

use std::time::Duration;

use bytes::Bytes;
use ringfort_engine::{Range, ScanControl, StorageEngine};
use ringfort_replica::command::{CommandIdentity, PayloadBuilder};
use ringfort_replica::{ApplyOutput, Reply};
use ringfort_request::{
    Change, ChangeKind, CompleteCut, Condition, MirrorAction, MirrorPage, MirrorStep, NewRole,
    Operation, Recopy, ShardAnswer, ShardCut, ShardRole, ShardStep,
};
use ringfort_types::{Entry, FeatureLevel, Index, NamespaceId, Term, Version};

use crate::sessions::{hex, records};
use crate::support::{Bench, GROUP, done_put, idempotent, key, put};

pub(crate) fn step(serial: u64, epoch: u64, action: MirrorAction) -> Operation {
    let step = ShardStep::Mirror(MirrorStep { serial, epoch, action: Some(action) }.into());
    Operation::OnShard { key: key("0"), step }
}

pub(crate) fn role(role: ShardRole) -> MirrorAction {
    MirrorAction::Role(NewRole {
        role: role.into(),
        primary: "http://a:1".into(),
        position: Some(3),
        ..NewRole::default()
    })
}

fn stage(changes: Vec<Change>) -> MirrorAction {
    MirrorAction::Stage(MirrorPage {
        changes,
        position: Some(ShardCut { position: 9, ..ShardCut::default() }),
        ..MirrorPage::default()
    })
}

fn apply(label: u64) -> MirrorAction {
    MirrorAction::Apply(CompleteCut { label, as_of_unix_ms: 5, pause_ms: 0 })
}

fn item(name: &'static str, version: u64) -> Change {
    Change { key: name.into(), value: "v".into(), version, ..Change::default() }
}

fn takes(bench: &mut Bench, step: Operation) -> bool {
    let Reply::Shard(answer) = bench.run(step) else { panic!("no answer") };
    let ShardAnswer::Mirror(answer) = *answer else { panic!("{answer:?}") };
    answer.is_applied
}

#[test]
fn only_the_complete_cut_is_applied_and_earlier_epochs_are_shut_out() {
    let mut bench = Bench::new();
    assert!(!takes(&mut bench, step(0, 1, stage(vec![item("of a primary", 7)]))));
    assert!(takes(&mut bench, step(0, 1, role(ShardRole::Mirror))));
    assert!(takes(&mut bench, step(1, 2, stage(vec![item("abandoned", 7)]))));
    assert!(!takes(&mut bench, step(2, 3, stage(vec![item("mixed", 7)]))));
    assert!(!takes(&mut bench, step(2, 3, role(ShardRole::Primary))));
    assert!(takes(&mut bench, step(2, 3, apply(0))));
    assert!(!takes(&mut bench, step(3, 2, stage(vec![item("outdated", 7)]))));
    let bad = [
        item("", 1),
        item("high", u64::MAX),
        Change { kind: ChangeKind::Answer.into(), ..item("\x03", 0) },
    ];
    assert!(takes(&mut bench, step(3, 3, stage([&bad[..], &[item("kept", 40)]].concat()))));
    assert!(!takes(&mut bench, step(3, 3, stage(vec![item("repeated", 7)]))));
    assert_eq!(bench.machine.size().keys, 0);
    assert!(takes(&mut bench, step(4, 4, apply(3))));
    assert!(takes(&mut bench, step(5, 4, role(ShardRole::Primary))));
    assert_eq!(bench.value("kept"), Some((Version(40), "v".into())));
    assert_eq!(
        (bench.machine.size().keys, bench.machine.size().bytes, bench.machine.retry_bytes()),
        (1, 5, 0)
    );
    assert_eq!(bench.run(put("next", "v")), done_put(41));
}

#[test]
fn a_later_cut_continues_from_staged_pages_unless_one_of_them_was_dropped() {
    let page = |name| {
        MirrorAction::Stage(MirrorPage {
            changes: vec![item(name, 7)],
            position: Some(ShardCut::default()),
            is_resumable: true,
            ..MirrorPage::default()
        })
    };
    let mut bench = Bench::new();
    let steps = [
        (1, role(ShardRole::Mirror)),
        (2, page("a")),
        (3, page("b")),
        (4, apply(3)),
        (4, apply(3)),
        (4, page("c")),
        (4, page("d")),
        (5, apply(3)),
    ];
    for (serial, (epoch, action)) in (0..).zip(steps) {
        assert!(takes(&mut bench, step(serial, epoch, action)), "{serial}");
    }
    assert_eq!(bench.machine.size().keys, 2);
    assert!(!takes(&mut bench, step(8, 6, page("e"))));
}

#[test]
fn a_shard_serves_its_data_until_a_new_copy_is_applied_and_nothing_meanwhile() {
    let copied = |change| {
        let (position, recopy) = (Some(ShardCut::default()), Some(Box::new(Recopy::default())));
        MirrorAction::Stage(MirrorPage {
            changes: vec![change],
            position,
            recopy,
            ..MirrorPage::default()
        })
    };
    for (label, value) in [(3, (Version(9), "v".into())), (2, (Version(7), "v".into()))] {
        let mut bench = Bench::new();
        let steps = [
            (1, role(ShardRole::Mirror)),
            (2, stage(vec![item("k", 7)])),
            (3, apply(2)),
            (3, copied(item("k", 7).deletion())),
            (3, copied(item("k", 9))),
            (4, apply(label)),
            (4, apply(label)),
            (4, role(ShardRole::Primary)),
        ];
        for (serial, (epoch, action)) in (0..).zip(steps) {
            let Reply::Shard(answer) = bench.run(step(serial, epoch, action)) else { panic!() };
            let ShardAnswer::Mirror(answer) = *answer else { panic!("{answer:?}") };
            let is_emptied = serial == 5 && label == 3;
            assert_eq!((answer.is_applied, answer.shard.lacks_items()), (true, is_emptied));
            assert_eq!(answer.shard.recopy.is_some(), (3..6).contains(&serial));
        }
        assert_eq!(bench.value("k"), Some(value));
    }
}

#[test]
fn a_fenced_shard_repeats_its_answers_and_executes_nothing() {
    let mut bench = Bench::new();
    let write =
        |bench: &mut Bench, name| bench.command(&idempotent(name), false, &[put("k", "v")]).reply;
    assert_eq!(write(&mut bench, "before"), done_put(1));
    assert!(takes(&mut bench, step(0, 1, role(ShardRole::Fenced))));
    assert_eq!(write(&mut bench, "before"), done_put(1));
    assert_eq!(write(&mut bench, "after"), Reply::NotPrimary("http://a:1".into()));
    assert!(takes(&mut bench, step(1, 2, role(ShardRole::Primary))));
    assert_eq!(write(&mut bench, "after"), done_put(2));
}

#[test]
fn an_answer_that_has_expired_in_the_source_is_not_remembered_anew() {
    let mut source = Bench::new();
    source.command(&idempotent("once"), false, &[put("k", "v")]);
    let mut found = None;
    let mut take = |key: &[u8], value: &[u8]| {
        found = Some((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        ScanControl::Stop
    };
    source.engine.scan(GROUP, Range::new(&[3], None), &mut take).unwrap();
    let (key, value) = found.unwrap();
    for (ttl_ms, is_kept) in [(0, false), (1, true)] {
        let (mut bench, kind) = (Bench::new(), ChangeKind::Answer.into());
        let answer = Change {
            kind,
            key: key.clone(),
            value: value.clone(),
            ttl_ms: Some(ttl_ms),
            ..Change::default()
        };
        assert!(takes(&mut bench, step(0, 1, role(ShardRole::Mirror))));
        assert!(takes(&mut bench, step(1, 2, stage(vec![answer]))));
        assert!(takes(&mut bench, step(2, 3, apply(2))));
        assert_eq!(bench.machine.retry_bytes() > 0, is_kept);
    }
}

#[test]
fn steps_and_their_records_are_those_of_the_fixture() {
    let (mut bench, mut payload) = (Bench::new(), PayloadBuilder::new());
    for operation in [
        step(0, 1, MirrorAction::Record("record".into())),
        step(0, 1, role(ShardRole::Copying)),
        step(
            1,
            1,
            MirrorAction::Load(MirrorPage {
                changes: vec![item("copied", 2)],
                ..MirrorPage::default()
            }),
        ),
        step(2, 1, stage(vec![Change { ttl_ms: Some(50), ..item("applied", 7) }])),
        step(3, 2, apply(1)),
        step(4, 2, stage(vec![item("staged", 8)])),
    ] {
        payload.operations(NamespaceId::default(), &CommandIdentity::None, false, &[operation]);
    }
    let payload = payload.finish(bench.now, FeatureLevel::STREAMS);
    let entry = Entry { term: Term(1), index: Index(1), payload: payload.clone() };
    bench.machine.apply(&mut bench.engine, &[entry], &mut ApplyOutput::default()).unwrap();
    let found = format!("{}\n{}\n", hex(&payload), records(&bench, 0).join("\n"));
    assert_eq!(found, include_str!("../../fixtures/mirror-level5.txt"), "\n{found}");
}

#[test]
fn a_promotion_forgets_the_closed_range_of_the_last_cut() {
    let (mut bench, mut cut) = (Bench::new(), ShardCut::default());
    cut.figures.restoring = Some("r/".into());
    let page = MirrorPage { position: Some(cut), ..MirrorPage::default() };
    assert!(takes(&mut bench, step(0, 1, role(ShardRole::Mirror))));
    assert!(takes(&mut bench, step(1, 2, MirrorAction::Stage(page))));
    let has_range = [step(2, 3, apply(2)), step(3, 3, role(ShardRole::Primary))].map(|step| {
        let Reply::Shard(answer) = bench.run(step) else { panic!("no answer") };
        let ShardAnswer::Mirror(answer) = *answer else { panic!("{answer:?}") };
        answer.shard.position.unwrap().figures.restoring.is_some()
    });
    assert_eq!(has_range, [true, false]);
}

/// A mirror that gets the clock after the fence counts from the fence or later, however late the clock's earlier write arrived.
#[test]
fn the_fence_of_a_switchover_writes_the_clocks_of_redis_fields_again() {
    let clock = |bench: &mut Bench| bench.value("{redis7}~ptc").unwrap();
    for is_superseded in [false, true] {
        let mut bench = Bench::new();
        let (ttl, condition) = (Some(Duration::from_secs(100)), Condition::Always);
        bench.run(Operation::Put {
            key: key("{redis7}~ptc"),
            value: "time".into(),
            ttl,
            condition,
        });
        let (before, due) = (clock(&mut bench), bench.machine.next_due());
        bench.now.0 += 500;
        let fence = NewRole { role: ShardRole::Fenced.into(), is_superseded, ..NewRole::default() };
        assert!(takes(&mut bench, step(0, 1, MirrorAction::Role(fence))));
        assert!(takes(&mut bench, step(1, 1, role(ShardRole::Primary))));
        let after = clock(&mut bench);
        assert_eq!((after.0 > before.0, after.1), (!is_superseded, before.1));
        bench.machine.find_next_due(&bench.engine).unwrap();
        assert_eq!(bench.machine.next_due(), due);
    }
}
