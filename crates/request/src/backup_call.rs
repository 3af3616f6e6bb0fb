//! The calls of `POST /v1/backup`, and their answers (`docs/formats/backup.md`). Each can be repeated.

use bytes::Bytes;
use prost::Message;

use crate::history::Origin;
use crate::quota::Quota;
use crate::{
    BackupPage, BackupRead, BackupReport, ClockReadings, Cut, MirrorAnswer, MirrorProgress,
    MirrorProgressRead, MirrorRead, Promotion, RestoreRead, RestoreState, RestoreStep,
};

/// The media type of calls and answers.
pub const BACKUP_MEDIA_TYPE: &str = "application/vnd.ringfort.backup.v1+protobuf";

#[derive(Clone, PartialEq, Eq, Message)]
pub struct BackupCall {
    /// A cluster with another origin answers `history_gone`. `None`: any cluster answers.
    #[prost(message, optional, tag = 1)]
    pub origin: Option<Origin>,
    /// The shard, if the call concerns one.
    #[prost(uint32, tag = 2)]
    pub shard: u32,
    #[prost(oneof = "BackupStep", tags = "3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 20, 21")]
    pub step: Option<BackupStep>,
}

/// What a [`BackupCall`] does.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum BackupStep {
    /// The answer is a [`Description`].
    #[prost(message, tag = 3)]
    Describe(Intent),
    /// The answer is a [`BackupPage`](crate::BackupPage).
    #[prost(message, tag = 4)]
    Read(BackupRead),
    /// The answer is a [`Cut`](crate::Cut).
    #[prost(message, tag = 5)]
    Cut(TakeCut),
    /// The answer is [`Controls`].
    #[prost(message, tag = 6)]
    GetControls(ControlsRead),
    /// The answer is empty.
    #[prost(message, tag = 7)]
    Report(BackupReport),
    /// The answer is a [`RestoreState`](crate::RestoreState).
    #[prost(message, tag = 8)]
    Inspect(RestoreRead),
    /// An encoded [`RestoreStep`](crate::RestoreStep). The answer is a [`RestoreState`](crate::RestoreState).
    #[prost(bytes = "bytes", tag = 9)]
    Restore(Bytes),
    /// The answer is [`Remarks`].
    #[prost(message, tag = 10)]
    PutControls(Controls),
    /// The answer is a [`MirrorAnswer`](crate::MirrorAnswer).
    #[prost(message, tag = 11)]
    Mirror(MirrorRead),
    /// The answer is a [`Cut`](crate::Cut).
    #[prost(message, tag = 12)]
    PartialCut(TakePartialCut),
    /// The answer is [`Controls`].
    #[prost(message, tag = 13)]
    GetLocalControls(LocalControlsRead),
    /// The answer is empty.
    #[prost(message, tag = 20)]
    Promotion(Promotion),
    /// The answer is a [`MirrorProgress`].
    #[prost(message, tag = 21)]
    MirrorProgress(MirrorProgressRead),
}

/// What the caller is about to do. Declaring this lets the cluster refuse a caller without the permission before the work begins.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Intent {
    /// The key prefix that the caller is going to restore.
    #[prost(bytes = "bytes", optional, tag = 1)]
    pub restores: Option<Bytes>,
    /// Whether the caller is going to restore users, roles and settings.
    #[prost(bool, tag = 2)]
    pub puts_controls: bool,
}

/// The properties of a cluster that a backup or a restore needs to know.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Description {
    #[prost(message, required, tag = 1)]
    pub origin: Origin,
    /// The number of shards in the cluster.
    #[prost(uint32, tag = 2)]
    pub shards: u32,
    /// The clocks of the node that answers.
    #[prost(message, optional, tag = 15)]
    pub clocks: Option<ClockReadings>,
    /// The cluster's setting `limits.max_value_bytes`.
    #[prost(uint64, tag = 3)]
    pub value_bytes_max: u64,
    /// The cluster's setting `limits.max_request_bytes`.
    #[prost(uint64, tag = 4)]
    pub request_bytes_max: u64,
    /// The nodes whose room is known.
    #[prost(message, repeated, tag = 5)]
    pub nodes: Vec<NodeCapacity>,
    /// The cluster's active feature level.
    #[prost(uint32, tag = 6)]
    pub feature_level: u32,
    /// The quotas that overlap with [`Intent::restores`], in the order of their prefixes.
    #[prost(message, repeated, tag = 7)]
    pub quotas: Vec<QuotaUsage>,
    /// The advertised client address of each node, as `host:port`.
    #[prost(string, repeated, tag = 20)]
    pub addresses: Vec<String>,
    /// Whether the cluster is known to make no scheduled backups.
    #[prost(bool, tag = 21)]
    pub lacks_backup_schedule: bool,
    /// Whether the node has a key for backups, or the schedule is on and has encrypted its newest backup.
    #[prost(bool, tag = 22)]
    pub encrypts_backups: bool,
    /// The name of the last good backup. Empty: none is known.
    #[prost(string, tag = 23)]
    pub last_backup: String,
    /// The time of that backup's newest reported restore point. 0: it is unknown.
    #[prost(uint64, tag = 24)]
    pub last_backup_unix_ms: u64,
    /// The user who has made the call. Empty if authentication is off.
    #[prost(string, tag = 30)]
    pub caller: String,
}

/// A quota, and the bytes that count against its limit.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct QuotaUsage {
    #[prost(message, required, tag = 1)]
    pub quota: Quota,
    #[prost(uint64, tag = 2)]
    pub used_bytes: u64,
    /// Whether a shard is still counting, or has stopped reporting. Version 0.4.0 never sets this field.
    #[prost(bool, tag = 3)]
    pub is_estimate: bool,
}

/// How much more data a node can store.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct NodeCapacity {
    #[prost(string, tag = 1)]
    pub id: String,
    /// The number of shards of which the node holds a replica.
    #[prost(uint32, tag = 2)]
    pub replicas: u32,
    /// The number of bytes by which the node's data may grow.
    #[prost(uint64, tag = 3)]
    pub room_bytes: u64,
    /// Whether one of the node's shards refuses new data because this node is full.
    #[prost(bool, tag = 4)]
    pub is_full: bool,
    /// The shards of which the node holds a replica. Version 0.4.0 leaves them out.
    #[prost(uint32, repeated, tag = 5)]
    pub shards: Vec<u32>,
}

/// Users, roles, settings and quotas.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Controls {
    /// The record of the accounts, without signing keys.
    #[prost(bytes = "bytes", tag = 1)]
    pub accounts: Bytes,
    /// The document of `GET /v1/cluster/settings`.
    #[prost(bytes = "bytes", tag = 2)]
    pub settings: Bytes,
    /// The quotas in the order of their prefixes, without those that are being removed.
    #[prost(message, repeated, tag = 3)]
    pub quotas: Vec<Quota>,
}

/// What a restore of [`Controls`] has left as it was.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Remarks {
    /// The remarks, as sentences for an operator to read.
    #[prost(string, repeated, tag = 1)]
    pub lines: Vec<String>,
    /// The cluster's mirror has not confirmed the users and roles. A remark names the mirror.
    #[prost(bool, tag = 2)]
    pub is_mirror_lacking: bool,
}

/// Asks for a [`Cut`] of all shards. If a shard has no leader, the refusal has [`Cause::NoLeader`](crate::Cause::NoLeader).
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct TakeCut {}

/// Asks for a [`Cut`] of the shards whose leaders answer. [`Cut::missing`] names the other shards.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct TakePartialCut {}

/// Asks for the [`Controls`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ControlsRead {}

/// Asks for the [`Controls`] in the node's own copy of the catalog. The read needs no leader, and may lack the latest changes.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct LocalControlsRead {}

/// The content of a [`BackupStep`], paired with the type of its answer.
pub trait BackupRequest {
    type Answer: Message + Default;

    fn into_step(self) -> BackupStep;
}

macro_rules! pairs {
    ($($request:ty => $answer:ty, as $step:expr;)*) => {$(
        impl BackupRequest for $request {
            type Answer = $answer;

            fn into_step(self) -> BackupStep {
                $step(self)
            }
        }
    )*};
}

pairs! {
    Intent => Description, as BackupStep::Describe;
    BackupRead => BackupPage, as BackupStep::Read;
    TakeCut => Cut, as BackupStep::Cut;
    ControlsRead => Controls, as BackupStep::GetControls;
    TakePartialCut => Cut, as BackupStep::PartialCut;
    LocalControlsRead => Controls, as BackupStep::GetLocalControls;
    BackupReport => (), as BackupStep::Report;
    RestoreRead => RestoreState, as BackupStep::Inspect;
    RestoreStep => RestoreState, as |step: Self| BackupStep::Restore(step.encode_to_vec().into());
    Controls => Remarks, as BackupStep::PutControls;
    MirrorRead => MirrorAnswer, as BackupStep::Mirror;
    Promotion => (), as BackupStep::Promotion;
    MirrorProgressRead => MirrorProgress, as BackupStep::MirrorProgress;
}
