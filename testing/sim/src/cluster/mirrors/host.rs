//! The host of the core in a simulated site, and its runners.

use bytes::Bytes;
use futures_util::future::join;
use prost::Message;
use ringfort_mirror::{Clusters, Host, Runner};
use ringfort_node::KeyRequest;
use ringfort_request::{
    BackupCall, BackupStep, ChangeKind, Code, Description, MirrorAction, MirrorAnswer, MirrorStep,
    Origin, Refusal, RequestResult, ShardRequest, ShardRole,
};
use ringfort_types::ShardId;

use super::Mutant;
use super::world::World;

use crate::cluster::mix::{MILLI, SECOND};

/// Half of the round trip between the sites.
const DELAY: u64 = 40 * MILLI;

pub(super) struct Site<'a> {
    pub(super) world: &'a World,
    pub(super) site: usize,
    /// Until this time, a call may be held up for seconds, as in a process that is paused.
    pub(super) stalls_until: u64,
}

impl Site<'_> {
    async fn execute(&self, site: usize, request: KeyRequest) -> RequestResult {
        if self.world.now() < self.stalls_until && self.world.below(400) == 0 {
            self.world.pause(self.world.below(6 * SECOND)).await;
        }
        self.world.ask(site, request).await?.into_other()
    }

    async fn ask<R: ShardRequest<Addressed: Into<KeyRequest>>>(
        &self,
        site: usize,
        shard: u32,
        request: R,
    ) -> Result<R::Answer, Refusal> {
        let (request, expected) = request.to_shard(ShardId(shard));
        expected.answer(self.execute(site, request.into()).await)
    }

    async fn call(
        &self,
        site: usize,
        BackupCall { shard, step, .. }: BackupCall,
    ) -> Result<Bytes, Refusal> {
        match step.expect("a call has a step") {
            BackupStep::Describe(_) => {
                let origin = Origin { cluster_id: site.to_string(), recovery: 0 };
                Ok(Description { origin, shards: self.world.shards, ..Description::default() }
                    .encode_to_vec()
                    .into())
            }
            BackupStep::GetControls(_) => Ok(Bytes::new()),
            BackupStep::Mirror(read) => {
                Ok(self.ask(site, shard, read).await?.encode_to_vec().into())
            }
            BackupStep::Read(read) => {
                let mut page = self.ask(site, shard, read).await?;
                page.changes.retain(|change| {
                    change.kind() != ChangeKind::Answer
                        || self.world.mutant != Some(Mutant::NoAnswers)
                });
                Ok(page.encode_to_vec().into())
            }
            BackupStep::Cut(_) => {
                let mut cut = self.execute(site, KeyRequest::Cut).await?.into_cut()?;
                if self.world.mutant == Some(Mutant::NoLateParts) {
                    cut.shards.iter_mut().for_each(|shard| shard.late.clear());
                }
                Ok(cut.encode_to_vec().into())
            }
            _ => unreachable!("a mirror makes no such call"),
        }
    }

    async fn cross(&self) -> Result<(), Refusal> {
        let is_cut = self.world.is_cut();
        self.world.pause(if is_cut { 2 * SECOND } else { DELAY }).await;
        if is_cut { Err(Refusal::new(Code::Unavailable, "the link is cut")) } else { Ok(()) }
    }
}

impl Clusters for Site<'_> {
    async fn own(&self, call: BackupCall) -> Result<Bytes, Refusal> {
        self.call(self.site, call).await
    }

    async fn other(&self, _: &[String], call: BackupCall) -> Result<Bytes, Refusal> {
        self.cross().await?;
        let answer = self.call(1 - self.site, call).await;
        self.cross().await.and(answer)
    }
}

impl Host for Site<'_> {
    fn shards(&self) -> u32 {
        self.world.shards
    }

    fn unix_ms(&self) -> u64 {
        self.world.unix_ms()
    }

    async fn step(&self, shard: u32, mut step: MirrorStep) -> Result<MirrorAnswer, Refusal> {
        match (&mut step.action, self.world.mutant) {
            (Some(MirrorAction::Role(new)), Some(Mutant::NoFence))
                if new.role() == ShardRole::Fenced =>
            {
                new.set_role(ShardRole::Primary);
            }
            (Some(MirrorAction::Apply(cut)), Some(Mutant::NoLag)) => cut.as_of_unix_ms += 60_000,
            _ => {}
        }
        self.ask(self.site, shard, step).await
    }

    async fn put_accounts(&self, _: Bytes) -> Result<(), Refusal> {
        Ok(())
    }
}

/// Keeps a runner in a site. Until the faults end it is replaced now and then, and the old one may go on beside the new one. It never ends.
pub(super) async fn supervise(world: &World, site: usize, until: u64) {
    let host = Site { world, site, stalls_until: until };
    let work = async || {
        let mut runner = Runner::new(&host);
        loop {
            let pause = runner.work().await.0;
            world.pause(u64::try_from(pause.as_nanos()).unwrap_or(u64::MAX)).await;
        }
    };
    let first = async {
        while world.now() < until {
            world.within(world.below(20 * SECOND), work()).await;
        }
        work().await;
    };
    let second = async {
        while world.now() < until {
            world.pause(world.below(20 * SECOND)).await;
            world.within(world.below(4 * SECOND), work()).await;
        }
    };
    join(first, second).await;
}
