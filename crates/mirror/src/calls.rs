//! What the core asks of its own cluster and of the other one.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use ringfort_request::{
    BackupCall, BackupRequest, Cause, Code, ControlsRead, Description, Intent, MirrorAction,
    MirrorAnswer, MirrorRead, MirrorStep, Origin, QuotaChange, Refusal, floor,
};
use ringfort_types::{Monotonic, Outcome};

use crate::record::{Met, Peer, Record};

/// The most characters of a text of another cluster that is kept.
const TEXT_CHARS_MAX: usize = 400;

/// Carries the calls of `POST /v1/backup`. Each ends in bounded time.
pub trait Clusters {
    /// Sends a call to this node's own cluster.
    fn own(&self, call: BackupCall) -> impl Future<Output = Result<Bytes, Refusal>>;

    /// Calls the other cluster at one of these addresses.
    fn other(
        &self,
        urls: &[String],
        call: BackupCall,
    ) -> impl Future<Output = Result<Bytes, Refusal>>;
}

/// The node on which the mirror code runs, with access to its own cluster.
pub trait Host: Clusters {
    /// The number of shards in the cluster.
    fn shards(&self) -> u32;

    /// The monotonic clock, which measures all durations.
    fn now(&self) -> Monotonic;

    /// The wall clock, in milliseconds of Unix time. It may step, and differ between nodes.
    fn unix_ms(&self) -> u64;

    /// Waits for the given time.
    fn pause(&self, time: Duration) -> impl Future<Output = ()>;

    /// Passes a step through the log of a shard.
    fn step(
        &self,
        shard: u32,
        step: MirrorStep,
    ) -> impl Future<Output = Result<MirrorAnswer, Refusal>>;

    /// Replaces users and roles by those of the source.
    fn put_accounts(&self, accounts: Bytes) -> impl Future<Output = Result<(), Refusal>>;

    /// Changes the quotas, and waits until all shards have applied the result.
    fn change_quotas(&self, change: QuotaChange) -> impl Future<Output = Result<(), Refusal>>;
}

fn decode<M: Message + Default>(answer: Bytes) -> Result<M, Refusal> {
    M::decode(answer).map_err(|_| malformed())
}

pub(crate) fn malformed() -> Refusal {
    Refusal::new(
        Code::Internal,
        "an answer is malformed: check the address, and upgrade the mirror before its source",
    )
}

/// The refusal of a step or a change of the record that conflicts with another runner or command.
pub(crate) fn overtaken() -> Refusal {
    Refusal::of(Cause::Overtaken).with_outcome(Outcome::NotApplied)
}

pub(crate) async fn own<R: BackupRequest>(
    clusters: &impl Clusters,
    shard: u32,
    request: R,
) -> Result<R::Answer, Refusal> {
    decode(clusters.own(BackupCall { origin: None, shard, step: Some(request.into_step()) }).await?)
}

/// Sends a request to a shard of the other cluster. If `origin` is given and the cluster's origin differs, the answer is `history_gone`.
async fn other<R: BackupRequest>(
    clusters: &impl Clusters,
    urls: &[String],
    origin: Option<&Origin>,
    shard: u32,
    request: R,
) -> Result<R::Answer, Refusal> {
    let call = BackupCall { origin: origin.cloned(), shard, step: Some(request.into_step()) };
    let of_other = |refusal: Refusal| {
        let detail = refusal
            .detail
            .chars()
            .map(|char| if char.is_control() { ' ' } else { char })
            .take(TEXT_CHARS_MAX);
        let detail = format!("the other cluster: {}", String::from_iter(detail));
        Refusal { cause: refusal.cause, ..Refusal::not_applied(refusal.code, detail) }
    };
    decode(clusters.other(urls, call).await.map_err(of_other)?)
}

impl Peer {
    pub(crate) async fn call<R: BackupRequest>(
        &self,
        clusters: &impl Clusters,
        shard: u32,
        request: R,
    ) -> Result<R::Answer, Refusal> {
        other(clusters, &self.urls, Some(&self.origin), shard, request).await
    }

    pub(crate) async fn shard(
        &self,
        clusters: &impl Clusters,
        shard: u32,
    ) -> Result<MirrorAnswer, Refusal> {
        self.call(clusters, shard, MirrorRead::default()).await
    }

    pub(crate) async fn record(&self, clusters: &impl Clusters) -> Result<Record, Refusal> {
        Record::of(&self.shard(clusters, 0).await?.record)
    }
}

pub(crate) async fn meet(clusters: &impl Clusters, urls: &[String]) -> Result<Met, Refusal> {
    let description = describe_other(clusters, urls).await?;
    let id = &description.origin.cluster_id;
    if id.len() > 64 || !id.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(malformed());
    }
    let mut peer =
        Peer { urls: urls.to_vec(), origin: description.origin.clone(), node_urls: Vec::new() };
    peer.learn_nodes(&description);
    let first = peer.shard(clusters, 0).await?;
    Ok(Met { peer, description, record: Record::of(&first.record)?, age_ms: first.age_ms })
}

pub(crate) async fn describe_other(
    clusters: &impl Clusters,
    urls: &[String],
) -> Result<Description, Refusal> {
    other(clusters, urls, None, 0, Intent::default()).await
}

/// Refuses another cluster that is too old for a mirror. A fence and a promotion never depend on this check.
pub(crate) fn check_floor(other: &Description) -> Result<(), Refusal> {
    floor::check_cluster(other, "the other cluster")
}

/// Reads the users and roles of the other cluster.
///
/// # Errors
/// That cluster does not answer, or refuses this cluster's credentials.
pub async fn accounts_at(clusters: &impl Clusters, urls: &[String]) -> Result<Bytes, Refusal> {
    Ok(other(clusters, urls, None, 0, ControlsRead {}).await?.accounts)
}

pub(crate) async fn describe(clusters: &impl Clusters) -> Result<Description, Refusal> {
    own(clusters, 0, Intent::default()).await
}

pub(crate) async fn read_shard(
    clusters: &impl Clusters,
    shard: u32,
) -> Result<MirrorAnswer, Refusal> {
    own(clusters, shard, MirrorRead::default()).await
}

/// Reads this cluster's mirror record, and returns the record's epoch and the record.
pub(crate) async fn read_record(clusters: &impl Clusters) -> Result<(u64, Record), Refusal> {
    let stored = read_shard(clusters, 0).await?.record;
    Ok((stored.epoch, Record::of(&stored)?))
}

/// Replaces the record of the epoch `epochs.start` by `record`, which gets the later epoch `epochs.end`.
pub(crate) async fn write_record(
    host: &impl Host,
    epochs: Range<u64>,
    record: &Record,
) -> Result<(), Refusal> {
    let action = MirrorAction::Record(record.encode_to_vec().into());
    step(host, 0, MirrorStep { serial: epochs.start, epoch: epochs.end, action: Some(action) })
        .await
        .map(drop)
}

pub(crate) async fn step(
    host: &impl Host,
    shard: u32,
    step: MirrorStep,
) -> Result<MirrorAnswer, Refusal> {
    let answer = host.step(shard, step).await?;
    if answer.is_applied { Ok(answer) } else { Err(overtaken()) }
}
