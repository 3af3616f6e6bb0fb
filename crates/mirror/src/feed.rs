//! The source as one round reads it, and whether the source's writers should wait for this mirror meanwhile.

use std::cell::Cell;
use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use ringfort_request::{BackupPage, BackupRead, MirrorReader, Origin, Refusal};
use ringfort_types::FeatureLevel;

use crate::calls::Host;
use crate::patience::Patience;
use crate::record::Peer;
use crate::shards::Shards;

/// How often the source's shards hear of a mirror that is busy with other shards. They stop waiting for it after 3 s.
const ANNOUNCE_EVERY: Duration = Duration::from_secs(1);
/// How long after its last progress a mirror announces itself. Small reads may pass while pages hang.
const STALL_MAX: Duration = Duration::from_secs(2);

/// The number by which a source tells this mirror from others.
pub(crate) fn mirror_id(own: &Origin) -> u64 {
    let mix = |id: u64, byte: u8| id.wrapping_mul(257).wrapping_add(u64::from(byte));
    own.cluster_id.bytes().fold(0, mix)
}

pub(crate) struct Feed<'a> {
    source: &'a Peer,
    id: u64,
    /// Whether this mirror is paired, and has made progress up to this round.
    is_awaited: bool,
    pub(crate) patience: Patience,
    /// Whether the source has delayed writes for this mirror.
    pub(crate) has_delayed_writes: Cell<bool>,
}

impl<'a> Feed<'a> {
    pub(crate) fn new(source: &'a Peer, own: &Origin, is_awaited: bool) -> Self {
        let (id, patience) = (mirror_id(own), Patience::default());
        Self { source, id, is_awaited, patience, has_delayed_writes: Cell::new(false) }
    }

    fn is_awaited(&self) -> bool {
        self.is_awaited && !self.patience.is_failing()
    }

    /// Sends a read in the name of this mirror. The read keeps the source recording.
    pub(crate) async fn read<H: Host>(
        &self,
        shards: &Shards<'_, H>,
        shard: u32,
        read: BackupRead,
    ) -> Result<BackupPage, Refusal> {
        let positions = read.mirror.unwrap_or_default();
        let mirror = Some(MirrorReader { id: self.id, is_awaited: self.is_awaited(), ..positions });
        let takes_patches = shards.level >= FeatureLevel::RECORDED_PATCHES.0.into();
        let read = BackupRead { mirror, takes_patches, keep_ms: u64::MAX, ..read };
        let page = self.source.call(shards.host, shard, read).await?;
        self.has_delayed_writes.update(|has| has || page.has_delayed_writes);
        Ok(page)
    }

    /// Does some work, and meanwhile keeps the source's writers waiting, also in shards that the work does not read for a while.
    pub(crate) async fn announcing<H: Host, T>(
        &self,
        shards: &Shards<'_, H>,
        work: impl Future<Output = T>,
    ) -> T {
        match select(pin!(work), Box::pin(self.announce(shards))).await {
            Either::Left((done, _)) => done,
            Either::Right((never, _)) => match never {},
        }
    }

    async fn announce<H: Host>(&self, shards: &Shards<'_, H>) -> Infallible {
        let announce =
            async |shard| self.read(shards, shard, BackupRead::of_this_version()).await.map(drop);
        loop {
            shards.host.pause(ANNOUNCE_EVERY).await;
            if self.is_awaited() && shards.host.now().since(shards.progressed.get()) <= STALL_MAX {
                // A source that cannot be reached stops waiting, and the work reports the failure.
                drop(shards.each(&announce).await);
            }
        }
    }
}
