//! Carries the calls of the core to the shards of this cluster, and to the other cluster.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use ringfort_auth::audit::{Actor, Attempt};
use ringfort_auth::{Accounts, Change};
use ringfort_listener::clock;
use ringfort_mirror::Clusters;

use ringfort_request::{
    BackupCall, BackupStep, Code, Context, MirrorAnswer, MirrorStep, Principal, QuotaChange,
    Refusal,
};
use ringfort_types::{Monotonic, ShardId};

use crate::services::accounts;
use crate::services::backups::calls::{answer, ask};
use crate::services::handles::{BackupHandles, MirrorHandles};
use crate::services::quotas::changes::change_for_mirror;

const CALL_TIME: Duration = Duration::from_secs(4);
/// A page may have a large value, and shares a slow link with others.
const PAGE_TIME: Duration = Duration::from_secs(60);

pub(super) struct Calls<'a, S> {
    pub(super) shell: &'a S,
    /// That of a request. `None`: each call has its own.
    pub(super) deadline: Option<Monotonic>,
}

impl<S> Calls<'_, S> {
    fn context(&self, time: Duration) -> Context {
        let arrived = clock::now();
        let deadline = self.deadline.unwrap_or(arrived + time);
        // With authentication on, other nodes refuse what is forwarded without a name.
        let principal = Principal(Some("(mirror)".into()));
        Context { arrived, deadline, principal, trace: Default::default() }
    }
}

impl<S: BackupHandles> Clusters for Calls<'_, S> {
    async fn own(&self, call: BackupCall) -> Result<Bytes, Refusal> {
        answer(self.shell, &self.context(CALL_TIME), call).await
    }

    async fn other(&self, urls: &[String], call: BackupCall) -> Result<Bytes, Refusal> {
        let time =
            if matches!(call.step, Some(BackupStep::Read(_))) { PAGE_TIME } else { CALL_TIME };
        // The rest of a request's time is for its answer.
        let left = self.deadline.map(|deadline| deadline.since(clock::now()) * 3 / 4);
        let time = left.map_or(time, |left| left.min(time));
        self.shell.mirror().link.call(urls, call.encode_to_vec().into(), time).await
    }
}

impl<S: MirrorHandles> ringfort_mirror::Host for Calls<'_, S> {
    fn shards(&self) -> u32 {
        self.shell.info().shards
    }

    fn now(&self) -> Monotonic {
        clock::now()
    }

    fn unix_ms(&self) -> u64 {
        ringfort_backup::now_ms()
    }

    async fn pause(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }

    async fn step(&self, shard: u32, step: MirrorStep) -> Result<MirrorAnswer, Refusal> {
        ask(self.shell, &self.context(CALL_TIME), ShardId(shard), step).await
    }

    async fn change_quotas(&self, change: QuotaChange) -> Result<(), Refusal> {
        change_for_mirror(self.shell, self.context(CALL_TIME).deadline, &change).await
    }

    async fn put_accounts(&self, accounts: Bytes) -> Result<(), Refusal> {
        let malformed = || Refusal::new(Code::Internal, "the users of the source are malformed");
        let change = Change::Mirror(Accounts::from_bytes(&accounts).ok_or_else(malformed)?.into());
        let receipt =
            accounts::changes::change(self.shell, self.context(CALL_TIME).deadline, None, &change)
                .await?;
        match receipt.changed {
            true => Attempt::begin(Actor::default(), change.to_string()).end(Ok(())),
            false => Ok(()),
        }
    }
}
