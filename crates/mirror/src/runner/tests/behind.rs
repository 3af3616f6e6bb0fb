//! Mirrors that fall behind or diverge, and what their primaries believe.

use ringfort_request::{MirrorReader, Principal};

use super::*;
use crate::{Action, Command};

fn following() -> Record {
    Record { peer: Some(Peer::default()), ..Record::default().entering(State::Following) }
}

fn run(model: &Model, action: Action) {
    let command = Command { accept_loss: true, ..Command::new(action, Vec::new()) };
    crate::command(model, &command, false).now_or_never().unwrap().unwrap();
}

#[test]
fn only_a_mirror_without_a_pairing_gives_up_when_its_new_copies_are_outrun() {
    for (is_drill, is_unpaired) in [(false, false), (true, false), (false, true)] {
        let record = Record { is_drill, is_unpaired, ..following() };
        let model = Model { proves: Some(true), ..Model::with_record(&record) };
        let is_paired = !is_drill && !is_unpaired;
        model.theirs.borrow_mut().peer = is_paired.then(Peer::default);
        model.level.set(8);
        let mut runner = Runner::new(&model);
        for _ in 0..3 {
            assert_eq!(round(&mut runner), None);
        }
        assert_eq!(round(&mut runner), (!is_paired).then_some(Code::HistoryGone));
    }
}

#[test]
fn a_promotion_reports_a_divergence_in_the_cut_that_it_applies_itself() {
    for diverges in [false, true] {
        let complete = CompleteCut { label: 1, ..CompleteCut::default() };
        let model = Model::with_record(&Record { complete, is_drill: true, ..following() });
        model.diverges.set(diverges);
        run(&model, Action::Promote);
        // A runner may end at any moment.
        for _ in 0..3 {
            assert_eq!(round(&mut Runner::new(&model)), None);
            run(&model, Action::Promote);
        }
        let status = model.status();
        let warns = status.problem.is_some_and(|it| it.contains("keeps its wrong value"));
        assert_eq!((status.state.as_str(), warns), ("serving", diverges));
        assert_eq!(status.has_diverged, diverges);
        assert_eq!(model.own.borrow().shard.role(), ShardRole::Primary);
        run(&model, Action::Stop);
        assert_eq!(model.status().problem, None);
    }
}

#[test]
fn a_primary_believes_only_the_user_that_its_paired_mirror_has_named() {
    let mirror = Model::new(&[], &[]);
    assert_eq!(round(&mut Runner::new(&mirror)), None);
    let primary = Model::with_record(&Record { peer: Some(west()), ..Record::default() });
    primary.theirs.replace(Record::of(&mirror.own.borrow().record).unwrap());
    let claim = |user: &str, id| {
        let claim = MirrorReader { id, is_awaited: true, ..MirrorReader::default() };
        primary.status().checked_claim(&Principal(Some(user.into())), claim)
    };
    assert!(!claim("reader", 7).is_awaited);
    round(&mut Runner::new(&primary));
    let paired = claim("reader", 7);
    assert!(paired.is_awaited);
    assert!((0..32).map(|id| claim("other", id)).all(|it| !it.is_awaited && it.id != paired.id));
    run(&primary, Action::Stop);
    assert!(!claim("reader", 7).is_awaited);
}
