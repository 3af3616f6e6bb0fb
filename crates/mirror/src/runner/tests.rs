//! A mirror with one shard works while calls fail and clocks step.

use std::cell::RefCell;

use bytes::Bytes;
use futures_util::FutureExt;
use prost::Message;
use ringfort_request::{
    BackupCall, BackupPage, BackupStep, Change, ChangeKind, Description, MirrorAction,
    MirrorAnswer, MirrorStep, Promotion, ShardCut, StoredRecord,
};

use super::source::PAIRING_TIME;
use super::*;

mod behind;

/// The length of the source's history. Each page has one change.
const PAGES: u64 = 10;

#[derive(Default)]
struct Model {
    own: RefCell<MirrorAnswer>,
    is_cut_off: Cell<bool>,
    /// A read after a position fails once for each time that the position is listed.
    failing_reads: RefCell<Vec<u64>>,
    /// The pages that are staged without an answer.
    lost_answers: Vec<u64>,
    /// Each page that was staged, with the problem that the status had at that time.
    staged: RefCell<Vec<(u64, String)>>,
    /// For each read, whether it has asked the source's writers to wait.
    awaited: RefCell<Vec<bool>>,
    /// Whether changes of quotas fail.
    refuses_quotas: Cell<bool>,
    /// Whether a cut has a patch that does not fit.
    diverges: Cell<bool>,
    /// Whether the other cluster has only feature level 6.
    is_other_old: Cell<bool>,
    /// The feature level of this cluster, and the level that its last read has stated.
    level: Cell<u32>,
    stated_level: Cell<u32>,
    /// If this is set, the source has trimmed its history, and the value says whether the source has a proof.
    proves: Option<bool>,
    /// The record of the other cluster.
    theirs: RefCell<Record>,
    /// Whether the shard keeps the pages of an interrupted cut, as it does once its copy has ended.
    resumes: bool,
    /// If this is set, pauses advance the clock, and the first pause beyond this time never ends.
    last_wake: Option<Monotonic>,
    now: Cell<Monotonic>,
    unix_ms: Cell<u64>,
}

impl Model {
    fn new(failing_reads: &[u64], lost_answers: &[u64]) -> Self {
        let peer = Some(Peer::default());
        let record = Record { peer, ..Record::default().entering(State::Following) };
        let mut own = MirrorAnswer::default();
        own.record.content = record.encode_to_vec().into();
        own.shard.position = Some(ShardCut::default());
        own.shard.set_role(ShardRole::Mirror);
        let (failing_reads, lost_answers) = (failing_reads.to_vec().into(), lost_answers.to_vec());
        Self { own: own.into(), failing_reads, lost_answers, ..Self::default() }
    }

    fn with_record(record: &Record) -> Self {
        let model = Self::new(&[], &[]);
        model.own.borrow_mut().record.content = record.encode_to_vec().into();
        model
    }

    fn status(&self) -> crate::Status {
        crate::status(self).now_or_never().unwrap().unwrap()
    }

    fn problem(&self) -> String {
        Record::of(&self.own.borrow().record).unwrap().problem
    }

    fn peer(&self) -> Peer {
        Record::of(&self.own.borrow().record).unwrap().peer.unwrap()
    }

    fn read(&self, after: u64) -> Result<BackupPage, Refusal> {
        if self.failing_reads.borrow_mut().pop_if(|failing| *failing == after).is_some() {
            return Err(Refusal::new(Code::Unavailable, "no leader"));
        }
        let (kind, position) = (ChangeKind::Put.into(), after + 1);
        let put =
            Change { kind, position, version: position, key: "k".into(), ..Change::default() };
        Ok(BackupPage { changes: vec![put], through: position, end: PAGES, ..Default::default() })
    }

    fn assert_each_page_is_staged_once(&self) {
        let expected = Vec::from_iter((1..=PAGES).map(|page| (page, String::new())));
        assert_eq!(*self.staged.borrow(), expected);
    }
}

impl Clusters for Model {
    async fn own(&self, call: BackupCall) -> Result<Bytes, Refusal> {
        Ok(Bytes::from(match call.step.unwrap() {
            BackupStep::Describe(_) => {
                Description { feature_level: self.level.get(), ..Description::default() }
                    .encode_to_vec()
            }
            _ => self.own.borrow().encode_to_vec(),
        }))
    }

    async fn other(&self, _: &[String], call: BackupCall) -> Result<Bytes, Refusal> {
        let end = ShardCut { position: PAGES, late_through: PAGES, ..ShardCut::default() };
        Ok(Bytes::from(match call.step.unwrap() {
            _ if self.is_cut_off.get() => return Err(Refusal::new(Code::Unavailable, "no link")),
            BackupStep::Cut(_) => Cut { shards: vec![end], ..Cut::default() }.encode_to_vec(),
            BackupStep::Read(read) if self.proves.is_some() => {
                let asks = read.mirror.is_some_and(|mirror| mirror.applied.is_some());
                let continues_mirror = asks && self.proves == Some(true);
                BackupPage { is_gone: true, continues_mirror, end: PAGES, ..BackupPage::default() }
                    .encode_to_vec()
            }
            BackupStep::Read(read) => {
                self.stated_level.set(read.mirror_level);
                self.awaited.borrow_mut().push(read.mirror.unwrap().is_awaited);
                self.read(read.after.unwrap_or(0))?.encode_to_vec()
            }
            BackupStep::Describe(_) => {
                let feature_level = if self.is_other_old.get() { 6 } else { 7 };
                let origin = self.peer().origin;
                let caller = "reader".into();
                Description { origin, feature_level, caller, ..Description::default() }
                    .encode_to_vec()
            }
            BackupStep::Mirror(_) => {
                let content = self.theirs.borrow().encode_to_vec().into();
                let record = StoredRecord { epoch: 1, content };
                MirrorAnswer { record, ..MirrorAnswer::default() }.encode_to_vec()
            }
            _ => Vec::new(),
        }))
    }
}

impl Host for Model {
    fn shards(&self) -> u32 {
        1
    }

    fn now(&self) -> Monotonic {
        self.now.get()
    }

    fn unix_ms(&self) -> u64 {
        self.unix_ms.get()
    }

    async fn pause(&self, time: Duration) {
        if let Some(last_wake) = self.last_wake {
            self.now.set(self.now.get() + time);
            if self.now.get() > last_wake {
                std::future::pending::<()>().await;
            }
        }
    }

    async fn step(&self, _: u32, step: MirrorStep) -> Result<MirrorAnswer, Refusal> {
        let (problem, mut own) = (self.problem(), self.own.borrow_mut());
        let mut is_lost = false;
        match step.action.unwrap() {
            MirrorAction::Record(content) => {
                own.record = StoredRecord { epoch: step.epoch, content };
                return Ok(MirrorAnswer { is_applied: true, ..own.clone() });
            }
            _ if step.serial != own.shard.serial => return Ok(own.clone()),
            MirrorAction::Stage(page) if page.recopy.is_some() => {}
            MirrorAction::Stage(page) => {
                self.staged.borrow_mut().push((page.changes[0].version, problem));
                is_lost = self.lost_answers.contains(&page.changes[0].version);
                own.shard.staged = page.position.filter(|_| self.resumes);
                own.shard.is_resumable = self.resumes;
            }
            MirrorAction::Apply(cut) => {
                (own.shard.label, own.shard.staged) = (cut.label, None);
                own.shard.has_diverged = self.diverges.get();
            }
            MirrorAction::Role(new) => (own.shard.role, own.shard.has_diverged) = (new.role, false),
            other @ MirrorAction::Load(_) => panic!("{other:?}"),
        }
        (own.shard.serial, own.shard.epoch) = (step.serial + 1, step.epoch);
        match is_lost {
            true => Err(Refusal::new(Code::Timeout, "no answer")),
            false => Ok(MirrorAnswer { is_applied: true, ..own.clone() }),
        }
    }

    async fn change_quotas(&self, change: QuotaChange) -> Result<(), Refusal> {
        match self.refuses_quotas.get() {
            true => Err(Refusal::new(Code::Unavailable, change.to_string())),
            false => Ok(()),
        }
    }

    async fn put_accounts(&self, _: Bytes) -> Result<(), Refusal> {
        Ok(())
    }
}

/// Runs one round, and returns the code of its failure.
fn round(runner: &mut Runner<'_, Model>) -> Option<Code> {
    runner.work().now_or_never().unwrap().1.map(|refusal| refusal.code)
}

#[test]
fn a_long_cut_outlasts_failed_reads_and_lost_answers() {
    let model = Model::new(&[9, 3, 3, 1], &[2, 3, PAGES]);
    assert_eq!(round(&mut Runner::new(&model)), None);
    model.assert_each_page_is_staged_once();
    assert!(model.failing_reads.borrow().is_empty() && model.own.borrow().shard.label > 0);
}

#[test]
fn the_start_of_a_mirror_fences_a_primary_shard_and_keeps_a_shard_without_data_closed() {
    let record = Record::default().fenced(State::Starting, 1);
    for (before, after) in
        [(ShardRole::Primary, ShardRole::Fenced), (ShardRole::Copying, ShardRole::Copying)]
    {
        let model = Model::with_record(&record);
        model.own.borrow_mut().shard.set_role(before);
        Shards::new(&model).fence(&record).now_or_never().unwrap().unwrap();
        assert_eq!(model.own.borrow().shard.role(), after);
    }
}

#[test]
fn a_new_runner_continues_a_long_cut() {
    let model = Model { resumes: true, ..Model::new(&[6; 100], &[]) };
    assert_eq!(round(&mut Runner::new(&model)), Some(Code::Unavailable));
    model.failing_reads.take();
    assert_eq!(round(&mut Runner::new(&model)), None);
    model.assert_each_page_is_staged_once();
}

#[test]
fn a_lasting_failure_ends_the_cut_and_stays_in_the_status() {
    let model = Model::new(&[1; 100], &[]);
    let mut runner = Runner::new(&model);
    assert_eq!([(); 3].map(|()| round(&mut runner)), [Some(Code::Unavailable); 3]);
    let staged = model.staged.borrow();
    assert!(staged[1].1.is_empty() && staged[2].1.contains("no leader"), "{staged:?}");
}

#[test]
fn a_mirror_that_catches_up_no_longer_says_that_its_primary_is_unreachable() {
    let model = Model::new(&[], &[]);
    let mut runner = Runner::new(&model);
    model.is_cut_off.set(true);
    assert_eq!(round(&mut runner), Some(Code::Unavailable));
    assert!(model.problem().contains("no link"));
    model.is_cut_off.set(false);
    assert_eq!(round(&mut runner), None);
    model.assert_each_page_is_staged_once();
}

#[test]
fn a_cut_is_final_only_with_the_quotas_of_the_source() {
    for (refuses_quotas, final_of) in [(true, 0), (false, 7)] {
        let model = Model::new(&[], &[]);
        model.refuses_quotas.set(refuses_quotas);
        let mut runner = Runner::new(&model);
        round(&mut runner);
        model.assert_each_page_is_staged_once();
        let cut =
            runner.take_cut(&Peer::default(), &Origin::default(), true, 7).now_or_never().unwrap();
        assert_eq!((cut.is_err(), runner.record.final_of), (refuses_quotas, final_of));
    }
}

#[test]
fn a_cut_with_a_patch_that_does_not_fit_is_not_final() {
    let model = Model::new(&[], &[]);
    let mut runner = Runner::new(&model);
    assert_eq!(round(&mut runner), None);
    model.diverges.set(true);
    let cut =
        runner.take_cut(&Peer::default(), &Origin::default(), true, 7).now_or_never().unwrap();
    assert_eq!(cut.unwrap_err().code, Code::HistoryGone);
    assert_eq!(Record::of(&model.own.borrow().record).unwrap().final_of, 0);
}

#[test]
fn a_forced_promotion_opens_no_shard_until_the_caches_are_paused() {
    let model = Model::new(&[], &[]);
    model.own.borrow_mut().record.content =
        Record::default().opening(1, 9, 1).encode_to_vec().into();
    model.refuses_quotas.set(true);
    assert_eq!(round(&mut Runner::new(&model)), Some(Code::Unavailable));
    assert_eq!((&*model.problem(), model.own.borrow().shard.serial), ("pause all caches", 0));
}

#[test]
fn a_switchover_is_cancelled_by_the_monotonic_clock_alone() {
    let begun = Record::default().fenced(State::HandingOver, 0);
    let model = Model::with_record(&Record {
        peer: Some(Peer::default()),
        handover: 1,
        is_fenced: true,
        ..begun
    });
    let mut runner = Runner::new(&model);
    for (second, unix_ms, state) in
        [(0, 0, "handing_over"), (9, 3_600_000, "handing_over"), (10, 0, "opening")]
    {
        model.now.set(Monotonic(0) + Duration::from_secs(second));
        model.unix_ms.set(unix_ms);
        round(&mut runner);
        assert_eq!(model.status().state, state);
    }
}

#[test]
fn a_wall_clock_that_is_set_back_does_not_shorten_the_loss_of_a_promotion() {
    let model = Model::new(&[], &[]);
    model.unix_ms.set(3_600_000);
    round(&mut Runner::new(&model));
    model.unix_ms.set(0);
    model.own.borrow_mut().age_ms = 2_000;
    let promote = crate::Command::new(crate::Action::Promote, Vec::new());
    for (age_ms_max, loss) in [(Some(40_000), "from the last 40s"), (None, "at least the last 2s")]
    {
        model.own.borrow_mut().age_ms_max = age_ms_max;
        let status = crate::command(&model, &promote, true).now_or_never().unwrap().unwrap();
        assert!(status.effect.as_ref().unwrap().contains(loss), "{status:?}");
    }
}

#[test]
fn a_mirror_that_its_primary_does_not_name_warns_unless_it_is_a_drill() {
    for is_drill in [false, true] {
        let following = Record::default().entering(State::Following);
        let model =
            Model::with_record(&Record { peer: Some(Peer::default()), is_drill, ..following });
        let mut runner = Runner::new(&model);
        round(&mut runner);
        assert_eq!(model.status().problem, None);
        model.now.set(Monotonic(0) + PAIRING_TIME);
        round(&mut runner);
        assert_eq!(
            (model.status().problem.is_none(), model.status().is_cut_off()),
            (is_drill, false)
        );
    }
}

#[test]
fn only_a_paired_mirror_whose_calls_succeed_asks_writers_to_wait() {
    let following =
        Record { peer: Some(Peer::default()), ..Record::default().entering(State::Following) };
    for (is_named, is_drill) in [(true, false), (false, false), (true, true)] {
        let model = Model::with_record(&Record { is_drill, ..following.clone() });
        model.theirs.borrow_mut().peer = is_named.then(Peer::default);
        model.failing_reads.replace(vec![1]);
        assert_eq!(round(&mut Runner::new(&model)), None);
        let is_awaited = is_named && !is_drill;
        assert_eq!(model.awaited.borrow()[..4], [is_awaited, is_awaited, false, is_awaited]);
    }
    let stuck = Model::new(&[1; 100], &[]);
    stuck.theirs.borrow_mut().peer = Some(Peer::default());
    let mut runner = Runner::new(&stuck);
    let asks =
        [(); 3].map(|()| round(&mut runner).is_some() && stuck.awaited.take().contains(&true));
    assert_eq!(asks, [true, false, false]);
}

#[test]
fn a_primary_obeys_only_a_later_generation_of_its_paired_mirror() {
    let origin = |id: &str| Origin { cluster_id: id.into(), recovery: 0 };
    for (sender, generation, state) in [
        ("drill", 4, "serving"),
        ("west", 2, "serving"),
        ("west", u64::MAX, "serving"),
        ("west", 4, "fencing"),
    ] {
        let peer = Some(Peer { origin: origin("west"), ..Peer::default() });
        let model = Model::with_record(&Record { peer, generation: 3, ..Record::default() });
        let record = Record { generation, ..Record::default() }.encode_to_vec().into();
        let handled = crate::handle_promotion(&model, Promotion { origin: origin(sender), record })
            .now_or_never();
        assert_eq!(model.status().state, state, "{sender} {generation}: {handled:?}");
    }
}

const TOO_OLD: &str = "the other cluster has feature level 6";

fn west() -> Peer {
    Peer { origin: Origin { cluster_id: "west".into(), recovery: 0 }, ..Peer::default() }
}

#[test]
fn a_mirror_waits_for_the_upgrade_of_its_source_and_then_continues() {
    let model = Model::new(&[], &[]);
    let mut runner = Runner::new(&model);
    model.is_other_old.set(true);
    assert_eq!([(); 2].map(|()| round(&mut runner)), [Some(Code::Conflict); 2]);
    let status = model.status();
    assert!(status.problem.as_ref().unwrap().starts_with(TOO_OLD), "{status:?}");
    assert!(status.state == "following" && model.staged.borrow().is_empty());
    model.is_other_old.set(false);
    assert_eq!((round(&mut runner), model.status().problem), (None, None));
    model.assert_each_page_is_staged_once();
}

#[test]
fn a_cluster_that_is_too_old_can_be_fenced_against_but_is_no_partner() {
    use crate::Action::{Fence, Pair, Rejoin, Resync, Start, Switchover};

    let model = Model::with_record(&Record { peer: Some(west()), ..Record::default() });
    model.is_other_old.set(true);
    model.theirs.borrow_mut().generation = 2;
    let run = |action| {
        let command = crate::Command::new(action, Vec::new());
        crate::command(&model, &command, true).now_or_never().unwrap()
    };
    for action in [Start, Pair, Switchover, Rejoin, Resync] {
        assert!(run(action).unwrap_err().detail.starts_with(TOO_OLD), "{action:?}");
    }
    run(Fence).unwrap();
}

#[test]
fn a_primary_reports_a_mirror_that_is_too_old_and_still_obeys_its_promotion() {
    let model = Model::with_record(&Record { peer: Some(west()), ..Record::default() });
    let following = Record::default().entering(State::Following);
    model.theirs.replace(Record { peer: Some(Peer::default()), ..following });
    model.is_other_old.set(true);
    let mut runner = Runner::new(&model);
    round(&mut runner);
    assert!(model.problem().starts_with(TOO_OLD), "{}", model.problem());
    model.theirs.replace_with(|it| Record { generation: 2, ..it.entering(State::Serving) });
    round(&mut runner);
    assert_eq!(model.status().state, "fencing");
}

#[test]
fn a_running_mirror_states_its_level_as_soon_as_that_has_risen() {
    let model = Model::new(&[0; 100], &[]);
    let mut runner = Runner::new(&model);
    for level in [7, 8] {
        model.level.set(level);
        round(&mut runner);
        assert_eq!(model.stated_level.get(), level);
    }
}

#[test]
fn a_primary_reports_a_mirror_as_soon_as_its_own_level_is_higher() {
    let model = Model::with_record(&Record { peer: Some(west()), ..Record::default() });
    let following = Record::default().entering(State::Following);
    model.theirs.replace(Record { peer: Some(Peer::default()), ..following });
    let mut runner = Runner::new(&model);
    for level in [7, 8] {
        model.level.set(level);
        round(&mut runner);
        assert_eq!(model.problem().contains("upgrade the mirror"), level == 8);
    }
}

#[test]
fn a_mirror_does_not_take_over_from_a_primary_with_a_lower_level() {
    for (level, failure, final_of) in [(7, None, 5), (8, Some(Code::Conflict), 0)] {
        let model = Model::new(&[], &[]);
        let begun = Record::default().fenced(State::HandingOver, 0);
        let peer = Some(Peer::default());
        model.theirs.replace(Record { peer, handover: 5, is_fenced: true, ..begun });
        model.level.set(level);
        let mut runner = Runner::new(&model);
        assert_eq!((round(&mut runner), runner.record.final_of), (failure, final_of));
        assert_eq!(model.problem().contains("finish the primary's upgrade"), failure.is_some());
    }
}

#[test]
fn a_mirror_whose_pages_hang_stops_asking_writers_to_wait() {
    let last_wake = Some(Monotonic(0) + Duration::from_secs(50));
    let (model, source) = (Model { last_wake, ..Model::new(&[], &[]) }, Peer::default());
    let (shards, feed) = (Shards::new(&model), Feed::new(&source, &Origin::default(), true));
    assert!(feed.announcing(&shards, std::future::pending::<()>()).now_or_never().is_none());
    assert_eq!(*model.awaited.borrow(), [true, true]);
}

#[test]
fn a_promotion_names_a_divergence_that_was_found_without_the_primary() {
    let model = Model::new(&[], &[]);
    model.own.borrow_mut().shard.has_diverged = true;
    model.is_cut_off.set(true);
    assert_eq!(round(&mut Runner::new(&model)), Some(Code::HistoryGone));
    let promote = crate::Command::new(crate::Action::Promote, Vec::new());
    let status = crate::command(&model, &promote, true).now_or_never().unwrap().unwrap();
    assert!(status.effect.as_ref().unwrap().contains("differs from the primary"), "{status:?}");
}

#[test]
fn a_new_copy_that_is_applied_ends_in_the_status_without_the_primary() {
    let following = Record::default().entering(State::Following);
    let model = Model::with_record(&Record {
        peer: Some(Peer::default()),
        recopying_shards: 1,
        ..following
    });
    model.is_cut_off.set(true);
    assert_eq!(round(&mut Runner::new(&model)), Some(Code::Unavailable));
    assert_eq!(model.status().state, "following");
}

#[test]
fn a_resync_after_the_history_is_gone_needs_a_proof_or_an_accepted_loss() {
    let record = Record { peer: Some(west()), ..Record::default().entering(State::Following) };
    for (proves, accept_loss) in [(false, false), (false, true), (true, false)] {
        let model = Model { proves: Some(proves), ..Model::with_record(&record) };
        let resync = crate::Command {
            accept_loss,
            ..crate::Command::new(crate::Action::Resync, Vec::new())
        };
        let refusal = crate::command(&model, &resync, false).now_or_never().unwrap().err();
        let names_flag = refusal.map(|refusal| refusal.detail.contains("--accept-loss"));
        let expected =
            if proves || accept_loss { (None, "copying") } else { (Some(true), "following") };
        assert_eq!((names_flag, model.status().state.as_str()), expected);
    }
}

#[test]
fn writers_wait_for_a_mirror_that_only_fails_to_store_quotas() {
    let model = Model::new(&[], &[]);
    model.theirs.borrow_mut().peer = Some(Peer::default());
    model.refuses_quotas.set(true);
    let mut runner = Runner::new(&model);
    let asks =
        [(); 4].map(|()| round(&mut runner).is_some() && model.awaited.take().contains(&true));
    assert_eq!(asks, [true; 4]);
}
