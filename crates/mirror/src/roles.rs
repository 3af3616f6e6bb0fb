//! Gives a shard the role that the record has. That takes a step even if the shard has that role, to shut out earlier epochs.

use ringfort_request::{MirrorAction, MirrorRead, NewRole, Refusal, Seen, ShardRole};

use crate::calls::{self, Host};
use crate::record::{Record, State};
use crate::shards::Shards;

/// How long a promoted shard records before the old primary has to read it.
const KEEP_MS: u64 = 15 * 60 * 1000;

impl<H: Host> Shards<'_, H> {
    /// `position`: where a mirror continues.
    pub(crate) async fn set_role(
        &self,
        shard: u32,
        record: &Record,
        role: ShardRole,
        position: Option<Seen>,
    ) -> Result<(), Refusal> {
        self.catch_up(shard, record.complete).await?;
        self.step(shard, MirrorAction::Role(new_role(record, role, position))).await
    }

    /// Tells the shards of a fenced former primary how long ago the other cluster took over. That age was measured after the fence.
    pub(crate) async fn date_fence(&self, record: &Record, age_ms: u64) -> Result<(), Refusal> {
        let new =
            NewRole { superseded_ms: Some(age_ms), ..new_role(record, ShardRole::Fenced, None) };
        self.each(|shard| self.step(shard, MirrorAction::Role(new.clone()))).await?;
        self.settle().await
    }

    /// Gives the shard `role` if the shard still accepts writes. A shard in any other role stays unchanged.
    pub(crate) async fn close(
        &self,
        shard: u32,
        record: &Record,
        role: ShardRole,
    ) -> Result<(), Refusal> {
        match self.state(shard).await?.role() {
            ShardRole::Primary => self.set_role(shard, record, role, None).await,
            _ => Ok(()),
        }
    }

    /// Fences all shards, and waits until their states no longer change.
    pub(crate) async fn fence(&self, record: &Record) -> Result<(), Refusal> {
        let fence = async |shard| {
            // A fenced shard can be backed up. A shard that was recovered without data must not be, until it has its copy.
            let role = match (record.state(), self.state(shard).await?.role()) {
                (State::Starting, ShardRole::Copying) => ShardRole::Copying,
                _ => ShardRole::Fenced,
            };
            self.set_role(shard, record, role, None).await
        };
        self.each(&fence).await?;
        self.settle().await
    }

    async fn settle(&self) -> Result<(), Refusal> {
        let settle = async |shard| {
            let read = MirrorRead { settled: true };
            calls::own(self.host, shard, read).await.map(drop)
        };
        self.each(&settle).await
    }
}

fn new_role(record: &Record, role: ShardRole, position: Option<Seen>) -> NewRole {
    let opens = role == ShardRole::Primary;
    NewRole {
        role: role.into(),
        primary: if opens { String::new() } else { record.peer_url() },
        as_of_unix_ms: record.complete.as_of_unix_ms,
        position: position.map(|seen| seen.position),
        fingerprint: position.map_or(0, |seen| seen.fingerprint),
        is_superseded: record.state() == State::Superseded,
        floor: record.floor,
        keep_ms: if record.final_of > 0 { KEEP_MS } else { 0 },
        superseded_ms: None,
    }
}
