//! A mirror with one shard catches up while some calls fail.

use std::cell::RefCell;

use bytes::Bytes;
use futures_util::FutureExt;
use prost::Message;
use ringfort_request::{
    BackupCall, BackupPage, BackupStep, Change, ChangeKind, Description, MirrorAction,
    MirrorAnswer, MirrorStep, ShardCut, StoredRecord,
};

use super::*;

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
    /// Whether changes of quotas fail.
    refuses_quotas: Cell<bool>,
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

    fn problem(&self) -> String {
        Record::of(&self.own.borrow().record).unwrap().problem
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
            BackupStep::Describe(_) => Description::default().encode_to_vec(),
            _ => self.own.borrow().encode_to_vec(),
        }))
    }

    async fn other(&self, _: &[String], call: BackupCall) -> Result<Bytes, Refusal> {
        let end = ShardCut { position: PAGES, late_through: PAGES, ..ShardCut::default() };
        Ok(Bytes::from(match call.step.unwrap() {
            _ if self.is_cut_off.get() => return Err(Refusal::new(Code::Unavailable, "no link")),
            BackupStep::Cut(_) => Cut { shards: vec![end], ..Cut::default() }.encode_to_vec(),
            BackupStep::Read(read) => self.read(read.after.unwrap())?.encode_to_vec(),
            _ => Vec::new(),
        }))
    }
}

impl Host for Model {
    fn shards(&self) -> u32 {
        1
    }

    fn unix_ms(&self) -> u64 {
        1
    }

    async fn pause(&self, _: Duration) {}

    async fn step(&self, _: u32, step: MirrorStep) -> Result<MirrorAnswer, Refusal> {
        let (problem, mut own) = (self.problem(), self.own.borrow_mut());
        let mut is_lost = false;
        match step.action.unwrap() {
            MirrorAction::Record(content) => {
                own.record = StoredRecord { epoch: step.epoch, content };
                return Ok(MirrorAnswer { is_applied: true, ..own.clone() });
            }
            _ if step.serial != own.shard.serial => return Ok(own.clone()),
            MirrorAction::Stage(page) => {
                self.staged.borrow_mut().push((page.changes[0].version, problem));
                is_lost = self.lost_answers.contains(&page.changes[0].version);
            }
            MirrorAction::Apply(cut) => own.shard.label = cut.label,
            other => panic!("{other:?}"),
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
        let cut = runner.take_cut(&Peer::default(), 7).now_or_never().unwrap();
        assert_eq!((cut.is_err(), runner.record.final_of), (refuses_quotas, final_of));
    }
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
