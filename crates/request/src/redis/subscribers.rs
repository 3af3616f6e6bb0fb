//! The notes in which nodes tell each other about their Redis subscribers. `ringfort_redis::pubsub` has the protocol.

use bytes::Bytes;

/// Each kind of subscription has names of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
pub enum SubscriptionKind {
    Channel = 0,
    Pattern = 1,
    /// A channel of `SPUBLISH`, which no pattern matches.
    ShardChannel = 2,
}

impl SubscriptionKind {
    /// Every kind, in the order of their numbers.
    pub const ALL: [Self; 3] = [Self::Channel, Self::Pattern, Self::ShardChannel];
}

/// What a node subscribes to for some of its connections.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct Subscription {
    #[prost(enumeration = "SubscriptionKind", tag = 1)]
    pub kind: i32,
    #[prost(bytes = "bytes", tag = 2)]
    pub name: Bytes,
    /// The database that the connections have selected.
    #[prost(uint32, tag = 3)]
    pub database: u32,
    /// Whether the connections may read only the Ringfort channels that begin with one of `readable`.
    #[prost(bool, tag = 4)]
    pub is_limited: bool,
    #[prost(bytes = "bytes", repeated, tag = 5)]
    pub readable: Vec<Bytes>,
}

/// A note from one node to another. It may be lost, repeated or overtaken.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SubscriberNote {
    #[prost(message, optional, tag = 1)]
    pub report: Option<SubscriberReport>,
    #[prost(message, optional, tag = 2)]
    pub receipt: Option<SubscriberReceipt>,
}

/// The changes of the sender's subscriptions.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SubscriberReport {
    /// Identifies the sender's process.
    #[prost(fixed64, tag = 1)]
    pub boot: u64,
    /// Counts the reports of that process.
    #[prost(uint64, tag = 2)]
    pub serial: u64,
    /// The sender's clock in nanoseconds, if the sender asks for a lease. `None`: the sender has no subscribers, and gives up its lease.
    #[prost(uint64, optional, tag = 3)]
    pub lease_ns: Option<u64>,
    /// The report has the changes after the version `base`, up to the version `version`. With a `base` of 0, it begins a new copy.
    #[prost(uint64, tag = 4)]
    pub base: u64,
    #[prost(uint64, tag = 5)]
    pub version: u64,
    /// The sender's newest version. A copy that reaches it is complete.
    #[prost(uint64, tag = 6)]
    pub newest: u64,
    #[prost(message, repeated, tag = 7)]
    pub counts: Vec<SubscriberCount>,
    /// The question that the report answers. 0: none.
    #[prost(uint64, tag = 8)]
    pub question: u64,
    /// With an answer: the leases that the sender has recently granted.
    #[prost(message, repeated, tag = 9)]
    pub grants: Vec<LeaseGrant>,
}

/// How many connections have a subscription now.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SubscriberCount {
    #[prost(message, required, tag = 1)]
    pub subscription: Subscription,
    #[prost(uint64, tag = 2)]
    pub count: u64,
}

/// The last lease that the sender may have granted to a node.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct LeaseGrant {
    #[prost(uint32, tag = 1)]
    pub node: u32,
    #[prost(uint64, tag = 2)]
    pub age_ms: u64,
}

/// What the sender knows about the receiver's subscriptions.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct SubscriberReceipt {
    /// The process and the number of the last report that has arrived.
    #[prost(fixed64, tag = 1)]
    pub boot: u64,
    #[prost(uint64, tag = 2)]
    pub serial: u64,
    /// Grants a lease that begins at this time of the receiver's clock.
    #[prost(uint64, optional, tag = 3)]
    pub lease_ns: Option<u64>,
    /// The version of the sender's copy, and the newest version at the time when that copy began.
    #[prost(uint64, tag = 4)]
    pub version: u64,
    #[prost(uint64, tag = 5)]
    pub began: u64,
    /// Asks for a complete report at once. 0: no question.
    #[prost(uint64, tag = 6)]
    pub question: u64,
}
