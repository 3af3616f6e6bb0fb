//! Asks the source whether its history still contains everything that this mirror has.
//!
//! The runner notices a rollback only while it follows. A mirror that is stopped or broken has to ask before it deletes its data.

use std::cell::Cell;

use ringfort_request::{BackupPage, BackupRead, Refusal, ShardCut, ShardRole};

use crate::calls::{self, Host};
use crate::record::Peer;
use crate::shards::Shards;

/// What the source's history shows. The finding for a cluster is the highest finding of its shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rollback {
    /// Nothing shows a rollback.
    NotFound,
    /// The source has discarded the part of its history that could show a rollback.
    Unknown,
    /// The source has lost changes that this mirror has.
    Found,
}

/// Compares the position of each shard of this mirror with the history of `source`.
pub(crate) async fn find(host: &impl Host, source: &Peer) -> Result<Rollback, Refusal> {
    let highest = Cell::new(Rollback::NotFound);
    let compare = async |shard| {
        let finding = find_in_shard(host, source, shard).await?;
        highest.update(|highest| highest.max(finding));
        Ok(())
    };
    let compared = Shards::new(host).each(&compare).await;
    match highest.get() {
        Rollback::Found => Ok(Rollback::Found),
        finding => compared.map(|()| finding),
    }
}

async fn find_in_shard(host: &impl Host, source: &Peer, shard: u32) -> Result<Rollback, Refusal> {
    let own = calls::read_shard(host, shard).await?.shard;
    let seen = Vec::from_iter(own.position.iter().chain(&own.staged).map(ShardCut::seen));
    let newest = seen.iter().map(|seen| seen.position).max();
    let Some(newest) = newest.filter(|_| own.role() == ShardRole::Mirror) else {
        return Ok(Rollback::NotFound);
    };
    // The read takes no changes, and asks for the shortest possible recording.
    let (after, room_bytes) = (Some(newest), Some(0));
    let read = BackupRead {
        after,
        seen,
        room_bytes,
        keep_ms: 0,
        knows_queues: true,
        ..BackupRead::default()
    };
    let page: BackupPage = source.call(host, shard, read).await?;
    // A leader of version 0.2.0 has no fingerprints, so only a history that is too short shows the rollback.
    Ok(match page.is_gone {
        true if page.is_forked || page.end < newest => Rollback::Found,
        true => Rollback::Unknown,
        false => Rollback::NotFound,
    })
}
