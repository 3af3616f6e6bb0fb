//! The shards of the own cluster, as one runner knows and changes them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use futures_util::{StreamExt, stream};
use prost::Message;
use ringfort_request::{
    CompleteCut, MirrorAction, MirrorPage, MirrorShard, MirrorStep, Refusal, ShardRole,
};
use ringfort_types::Monotonic;

use crate::budget::Budget;
use crate::calls::{self, Host, overtaken};
use crate::record::Record;

/// The most shards at a time.
pub(crate) const WIDTH_MAX: usize = 64;

pub(crate) struct Shards<'a, H> {
    pub(crate) host: &'a H,
    /// The epoch of the record that this runner has written most recently.
    pub(crate) epoch: u64,
    /// The highest epoch that a shard has had. After a recovery of this cluster, the record may have a lower one.
    pub(crate) epoch_seen: Cell<u64>,
    /// The active feature level of this cluster, as the runner has last seen it.
    pub(crate) level: u32,
    known: RefCell<BTreeMap<u32, MirrorShard>>,
    /// The largest recent page.
    pub(crate) page_bytes: Cell<u64>,
    /// Whether the latest page of the source has asked its reader to hold back.
    pub(crate) is_source_busy: Cell<bool>,
    pub(crate) budget: Budget,
    /// When a page has last arrived, or a shard has last taken a step.
    pub(crate) progressed: Cell<Monotonic>,
    /// How many new copies each shard has begun since the last cut that all shards have staged.
    pub(crate) copies: RefCell<BTreeMap<u32, u64>>,
}

impl<'a, H: Host> Shards<'a, H> {
    pub(crate) fn new(host: &'a H) -> Self {
        let (page_bytes, is_source_busy, budget) = Default::default();
        Self {
            host,
            epoch: 0,
            epoch_seen: Cell::new(0),
            level: 0,
            known: RefCell::default(),
            page_bytes,
            is_source_busy,
            budget,
            progressed: Cell::default(),
            copies: RefCell::default(),
        }
    }

    pub(crate) fn forget(&mut self) {
        self.known.get_mut().clear();
    }

    /// How many shards are known to have staged a new copy, or a part of it.
    pub(crate) fn recopying(&self) -> u32 {
        self.known.borrow().values().map(|state| u32::from(state.recopy.is_some())).sum()
    }

    pub(crate) fn note_page(&self, bytes: u64) {
        self.page_bytes.update(|largest| largest.max(bytes));
    }

    /// Does something for each shard, whatever becomes of the others. Returns the first failure.
    pub(crate) async fn each<F: Future<Output = Result<(), Refusal>>>(
        &self,
        work: impl Fn(u32) -> F,
    ) -> Result<(), Refusal> {
        let results = stream::iter(0..self.host.shards()).map(work).buffer_unordered(WIDTH_MAX);
        results.fold(Ok(()), async |first, result| first.and(result)).await
    }

    /// Runs `work` for each shard, where the work holds a page in memory. Stops at the first failure.
    pub(crate) async fn each_with_pages<F: Future<Output = Result<(), Refusal>>>(
        &self,
        work: impl Fn(u32) -> F,
    ) -> Result<(), Refusal> {
        self.page_bytes.update(|largest| largest / 2);
        let mut results = stream::iter(0..self.host.shards()).map(work).buffer_unordered(WIDTH_MAX);
        while let Some(result) = results.next().await {
            result?;
        }
        Ok(())
    }

    pub(crate) async fn state(&self, shard: u32) -> Result<MirrorShard, Refusal> {
        let known = self.known.borrow().get(&shard).cloned();
        if let Some(known) = known {
            return Ok(known);
        }
        let state = calls::read_shard(self.host, shard).await?.shard;
        self.epoch_seen.update(|seen| seen.max(state.epoch));
        if state.epoch > self.epoch {
            return Err(overtaken());
        }
        self.known.borrow_mut().insert(shard, state.clone());
        Ok(state)
    }

    pub(crate) async fn step(&self, shard: u32, action: MirrorAction) -> Result<(), Refusal> {
        let serial = self.state(shard).await?.serial;
        let step = MirrorStep { serial, epoch: self.epoch, action: Some(action) };
        let answer = calls::step(self.host, shard, step).await?;
        self.known.borrow_mut().insert(shard, answer.shard);
        self.progressed.set(self.host.now());
        Ok(())
    }

    /// Stages a page. After a failure, the call may be repeated with the same page.
    pub(crate) async fn stage(&self, shard: u32, page: MirrorPage) -> Result<(), Refusal> {
        let serial = self.state(shard).await?.serial;
        let step =
            MirrorStep { serial, epoch: self.epoch, action: Some(MirrorAction::Stage(page)) };
        let state = self.host.step(shard, step).await?.shard;
        // Only this runner uses its epoch, so the state also shows an earlier attempt whose answer was lost.
        if (state.serial, state.epoch) != (serial + 1, self.epoch) {
            return Err(overtaken());
        }
        self.known.borrow_mut().insert(shard, state);
        self.progressed.set(self.host.now());
        Ok(())
    }

    /// Stores a copy of the current record in a shard whose copy has another role. Only a recovery reads these copies.
    pub(crate) async fn copy_record(&self, shard: u32, record: &Record) -> Result<(), Refusal> {
        let stored = calls::read_shard(self.host, shard).await?.record;
        if stored.epoch >= self.epoch || Record::of(&stored)?.has_role_of(record) {
            return Ok(());
        }
        let action = Some(MirrorAction::Record(record.encode_to_vec().into()));
        let step = MirrorStep { serial: stored.epoch, epoch: self.epoch, action };
        calls::step(self.host, shard, step).await.map(drop)
    }

    /// Like [`Self::catch_up`], but a shard that has the complete cut keeps the pages from which the next cut can continue.
    pub(crate) async fn catch_up_to_resume(
        &self,
        shard: u32,
        complete: CompleteCut,
    ) -> Result<(), Refusal> {
        let state = self.state(shard).await?;
        match state.is_resumable && state.label == complete.label {
            true => Ok(()),
            false => self.catch_up(shard, complete).await,
        }
    }

    /// Has a shard apply the complete cut, and drop whatever else it has staged.
    pub(crate) async fn catch_up(&self, shard: u32, complete: CompleteCut) -> Result<(), Refusal> {
        loop {
            let state = self.state(shard).await?;
            let lacks_cut = complete.label > 0 && state.label != complete.label;
            let follows = matches!(state.role(), ShardRole::Mirror | ShardRole::Copying);
            if !follows || !lacks_cut && state.staged.is_none() {
                return Ok(());
            }
            self.step(shard, MirrorAction::Apply(complete)).await?;
        }
    }
}
