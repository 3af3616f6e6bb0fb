//! A model of a cluster with a clock of its own, which tests can roll back or damage before any call.

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use ringfort_request::{
    BackupCall, BackupPage, BackupRead, BackupReport, BackupStep, Change, Controls, Cut,
    Description, MirrorAnswer, MirrorShard, Origin, Seen, ShardCut,
};
use ringfort_types::Monotonic;
use xxhash_rust::xxh3::xxh3_64;

use crate::{CallError, Cluster, Error, Host, Reply, Sleep};

pub(super) const SHARDS: u32 = 3;
/// The Unix time at which a model starts: a midnight.
pub(super) const START_MS: u64 = 20_000 * 86_400_000;

#[derive(Default)]
pub(super) struct State {
    /// The number of calls so far.
    pub(super) calls: usize,
    /// For each shard, the value of each change. Every change writes a new key.
    pub(super) histories: [Vec<u8>; SHARDS as usize],
    /// The position up to which all histories are trimmed.
    pub(super) trimmed: u64,
    /// The part of each shard in a mirror. The time of a shard is the number of calls.
    pub(super) mirror: MirrorShard,
    pub(super) lacks_fingerprints: bool,
    pub(super) is_below_floor: bool,
    pub(super) leaderless: Vec<u32>,
    pub(super) is_catalog_down: bool,
    /// How far the wall clock of the backup's machine is ahead.
    pub(super) ahead_ms: i64,
    pub(super) reports: Vec<BackupReport>,
}

pub(super) struct Model<F> {
    pub(super) state: RefCell<State>,
    before_call: F,
    now: Cell<Monotonic>,
    sleepers: RefCell<Vec<(Monotonic, Waker)>>,
    random: Cell<u8>,
}

impl<F: Fn(&mut State)> Model<F> {
    pub(super) fn new(before_call: F) -> Self {
        let state =
            RefCell::new(State { histories: [vec![0], vec![0], vec![0]], ..State::default() });
        let (now, sleepers, random) = Default::default();
        Self { state, before_call, now, sleepers, random }
    }

    /// Runs `work` to its end. The clock advances by a millisecond whenever the work waits.
    pub(super) fn run<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            if let Poll::Ready(done) = work.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                return done;
            }
            self.now.set(self.now.get() + Duration::from_millis(1));
            assert!(
                self.now.get() < Monotonic(0) + Duration::from_secs(600),
                "the work never ends"
            );
            let mut sleepers = self.sleepers.borrow_mut();
            sleepers
                .extract_if(.., |(time, _)| *time <= self.now.get())
                .for_each(|(_, waker)| waker.wake());
        }
    }
}

impl<F: Fn(&mut State)> Cluster for Model<F> {
    fn call(&self, body: Bytes) -> Reply<'_> {
        Box::pin(async move {
            self.sleep_until(self.now() + Duration::from_millis(1)).await;
            let mut state = self.state.borrow_mut();
            state.calls += 1;
            (self.before_call)(&mut state);
            let answer = state.answer(BackupCall::decode(body).unwrap());
            answer
                .map(Bytes::from)
                .ok_or(CallError { status: Some(503), message: "no leader".into() })
        })
    }
}

impl<F: Fn(&mut State)> Host for Model<F> {
    fn now(&self) -> Monotonic {
        self.now.get()
    }

    fn sleep_until(&self, time: Monotonic) -> Sleep<'_> {
        let mut is_registered = false;
        Box::pin(std::future::poll_fn(move |context| {
            if self.now() >= time {
                return Poll::Ready(());
            }
            if !std::mem::replace(&mut is_registered, true) {
                self.sleepers.borrow_mut().push((time, context.waker().clone()));
            }
            Poll::Pending
        }))
    }

    fn unix_ms(&self) -> u64 {
        (START_MS + self.now().0 / 1_000_000).saturating_add_signed(self.state.borrow().ahead_ms)
    }

    fn fill_random(&self, bytes: &mut [u8]) -> Result<(), Error> {
        bytes.fill(self.random.replace(self.random.get().wrapping_add(1)));
        Ok(())
    }
}

impl State {
    /// `None`: a leader is missing.
    fn answer(&mut self, call: BackupCall) -> Option<Vec<u8>> {
        match call.step.unwrap() {
            BackupStep::Describe(_) => {
                let origin = Origin { cluster_id: "a".repeat(32), recovery: 0 };
                let feature_level = if self.is_below_floor { 6 } else { 7 };
                Some(
                    Description { origin, shards: SHARDS, feature_level, ..Description::default() }
                        .encode_to_vec(),
                )
            }
            BackupStep::Read(read) => (!self.leaderless.contains(&call.shard))
                .then(|| self.page(call.shard, &read).encode_to_vec()),
            BackupStep::Mirror(_) => Some(
                MirrorAnswer { shard: self.mirror.clone(), ..MirrorAnswer::default() }
                    .encode_to_vec(),
            ),
            BackupStep::Cut(_) => self.leaderless.is_empty().then(|| self.cut().encode_to_vec()),
            BackupStep::PartialCut(_) => Some(self.cut().encode_to_vec()),
            BackupStep::GetControls(_) | BackupStep::Report(_) if self.is_catalog_down => None,
            BackupStep::GetControls(_) | BackupStep::GetLocalControls(_) => {
                Some(Controls::default().encode_to_vec())
            }
            BackupStep::Report(report) => {
                self.reports.push(report);
                Some(Vec::new())
            }
            step => panic!("a backup does not call {step:?}"),
        }
    }

    fn end(&self, shard: u32) -> u64 {
        self.histories[shard as usize].len() as u64
    }

    /// `None`: the history does not reach the position.
    fn seen(&self, shard: u32, position: u64) -> Option<Seen> {
        let history = self.histories[shard as usize].get(..usize::try_from(position).unwrap())?;
        Some(Seen {
            position,
            fingerprint: if self.lacks_fingerprints { 0 } else { xxh3_64(history) },
        })
    }

    fn cut(&self) -> Cut {
        let part = |shard| match self.leaderless.contains(&shard) {
            true => ShardCut::default(),
            false => ShardCut::at(self.seen(shard, self.end(shard)).unwrap()),
        };
        Cut {
            shards: (0..SHARDS).map(part).collect(),
            missing: self.leaderless.clone(),
            undecided: self.leaderless.iter().map(u32::to_string).collect(),
            undecided_keys: self.leaderless.iter().map(|_| "locked".into()).collect(),
            ..Cut::default()
        }
    }

    /// A page has all items, or at most two changes.
    fn page(&self, shard: u32, read: &BackupRead) -> BackupPage {
        let end = self.end(shard);
        if read.seen.iter().any(|seen| self.seen(shard, seen.position) != Some(*seen)) {
            let is_forked = !self.lacks_fingerprints;
            return BackupPage {
                through: end,
                end,
                is_gone: true,
                is_forked,
                ..BackupPage::default()
            };
        }
        let (after, through) = read.after.map_or((0, end), |after| (after, end.min(after + 2)));
        let change = |(position, value): (u64, &u8)| Change {
            position: if read.after.is_some() { position } else { 0 },
            key: format!("{shard}/{position}").into(),
            value: vec![*value].into(),
            ..Change::default()
        };
        let all = (1..).zip(&self.histories[shard as usize]);
        let changes =
            all.filter(|(position, _)| (after + 1..=through).contains(position)).map(change);
        let fingerprint = self.seen(shard, through).unwrap().fingerprint;
        BackupPage {
            changes: changes.collect(),
            through,
            end,
            fingerprint,
            is_gone: read.after.is_some_and(|after| after < self.trimmed),
            clock_ms: self.calls as u64,
            ..BackupPage::default()
        }
    }
}
