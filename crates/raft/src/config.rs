//! The configuration and reopened state with which a group starts.

use std::time::Duration;

use ringfort_types::{Applied, Entry, HardState, Index, ReplicaId};

use crate::configuration::Configuration;
use crate::guard::Guards;

/// The configuration of a replica.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    pub replica: ReplicaId,
    /// A random number, new at each start. It spreads election timeouts and distinguishes the reads
    /// of this start from earlier ones.
    pub seed: u64,
    /// The replica's priority in elections.
    pub priority: Priority,
    /// Whether the replica may become leader, by an election or by a transfer. It votes in either case.
    pub may_lead: bool,
    /// Whether the host carries term checks. They then confirm the reads of [`Reads::Index`] instead of heartbeats.
    pub host_checks_terms: bool,
    /// Settings that all replicas of all groups share.
    pub settings: Settings,
    /// The enabled checks: all of them, except in tests.
    pub guards: Guards,
}

impl Config {
    /// A configuration with default settings.
    #[must_use]
    pub fn new(replica: ReplicaId, seed: u64) -> Self {
        Self {
            replica,
            seed,
            priority: Priority::Normal,
            may_lead: true,
            host_checks_terms: false,
            settings: Settings::default(),
            guards: Guards::default(),
        }
    }
}

/// The priority of a replica in elections. It determines how long the replica waits for a leader,
/// never whether it may vote.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    /// Becomes leader only by a transfer.
    Never,
    /// Waits twice as long as others before it starts an election, unless one with an older log
    /// asks for its vote.
    Low,
    /// The default priority.
    #[default]
    Normal,
}

/// How linearizable reads are confirmed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reads {
    /// By a lease that heartbeats renew, or like [`Reads::Index`] if the lease has expired.
    /// Requires that clocks drift by at most [`Settings::lease_margin`] and continue while their
    /// machine is paused. A hypervisor may stop the clock of a guest that it pauses, migrates or
    /// restores. A leader there may return outdated data for up to one election timeout, and needs
    /// [`Reads::Index`].
    #[default]
    Lease,
    /// By a term check or a round of heartbeats for each batch of reads. Does not depend on clocks.
    Index,
}

/// Settings that all replicas of a cluster share. Times are measured by monotonic clocks, and sizes
/// are bytes of payloads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Interval of a leader's heartbeats. Default 100 ms. A shorter one does not detect failed
    /// leaders sooner; see `election_timeout`.
    pub heartbeat: Duration,
    /// A follower without a leader starts an election after a random time between this and twice
    /// this. Default 1 s, at least five heartbeats. A shorter timeout ends outages sooner, but
    /// causes needless elections when a node is slow.
    pub election_timeout: Duration,
    /// A follower that acknowledges a heartbeat does not vote for this long. Default 350 ms. At
    /// most `election_timeout`. A leader whose process dies is replaced after this time.
    pub lease: Duration,
    /// A lease ends this much earlier for the leader than for its voters. Default 35 ms. It must
    /// cover the drift of their clocks during one lease.
    pub lease_margin: Duration,
    /// The longest `lease` with which any node of the cluster may be configured. Default 1 s. After
    /// a start, a replica does not vote for this long, because it may have granted a lease before.
    pub lease_max: Duration,
    /// A leader steps down if its oldest write is not durable after this time. Default 2 s. Zero:
    /// never.
    pub stall_timeout: Duration,
    /// A group quiesces when it has had nothing to do for this long. Zero, the default: never.
    /// Requires a host that monitors nodes and wakes quiesced groups.
    pub quiesce_after: Duration,
    /// How reads are confirmed. By lease by default.
    pub reads: Reads,
    /// Largest payload bytes of an append message, which may always have one entry. Default 1 MiB.
    pub append_bytes_max: usize,
    /// Largest number of entries in an append message. Default 1,024.
    pub append_entries_max: usize,
    /// Largest number of unacknowledged append messages to a peer. Default 64.
    pub inflight_messages_max: usize,
    /// Largest unacknowledged payload bytes to a peer, which may always have one message. Default
    /// 16 MiB.
    pub inflight_bytes_max: usize,
    /// A leader refuses proposals while more payload bytes than this are uncommitted. One proposal
    /// is always accepted. Default 64 MiB.
    pub uncommitted_bytes_max: usize,
    /// Largest payload bytes returned for applying at a time. One entry is always returned. Default
    /// 16 MiB.
    pub apply_bytes_max: usize,
    /// Largest number of writes to the log in flight. Further changes are combined in the next
    /// write. Default 1,024, at least 1.
    pub writes_in_flight_max: usize,
    /// Payload bytes of applied entries that are kept in memory for slow followers. A follower that
    /// needs older ones gets a snapshot. Zero: none are kept. Default 1 MiB.
    pub trailing_bytes: usize,
    /// The same while a follower receives a snapshot and the entries after it. Without `spills`, it
    /// must cover everything written in that time. Default 64 MiB.
    pub catch_up_bytes: usize,
    /// Whether the host keeps the entries beyond `catch_up_bytes` for such a follower. Off by
    /// default.
    pub spills: bool,
    /// Size of a snapshot chunk. Default 256 KiB.
    pub snapshot_chunk_bytes: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(100),
            election_timeout: Duration::from_secs(1),
            lease: Duration::from_millis(350),
            lease_margin: Duration::from_millis(35),
            lease_max: Duration::from_secs(1),
            stall_timeout: Duration::from_secs(2),
            quiesce_after: Duration::ZERO,
            reads: Reads::Lease,
            append_bytes_max: 1 << 20,
            append_entries_max: 1024,
            inflight_messages_max: 64,
            inflight_bytes_max: 16 << 20,
            uncommitted_bytes_max: 64 << 20,
            apply_bytes_max: 16 << 20,
            writes_in_flight_max: 1024,
            trailing_bytes: 1 << 20,
            catch_up_bytes: 64 << 20,
            spills: false,
            snapshot_chunk_bytes: 256 << 10,
        }
    }
}

impl Settings {
    /// These settings with other timeouts, and with the lease that suits those timeouts. The margin keeps its share of the lease.
    ///
    /// The lease is about a third of the election timeout, and lasts for three heartbeats if it can. It never reaches `lease_max`: a
    /// replica that restarts waits only for that time, and may not know of the change.
    #[must_use]
    pub fn with_timing(self, heartbeat: Duration, election_timeout: Duration) -> Self {
        let longest = election_timeout.min(self.lease_max) * 9 / 10;
        let lease = (election_timeout * 7 / 20).max(heartbeat * 7 / 2).min(longest);
        let margin_ns = (self.lease_margin.as_nanos() * lease.as_nanos())
            .div_ceil(self.lease.as_nanos().max(1));
        let lease_margin = u64::try_from(margin_ns).map_or(Duration::MAX, Duration::from_nanos);
        Self { heartbeat, election_timeout, lease, lease_margin, ..self }
    }
}

/// What is missing on the disk at a start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum DataLoss {
    /// Nothing is missing.
    #[default]
    None,
    /// The hard state is proven, but entries up to this index may be missing. The replica neither
    /// votes nor leads until the commit index of a leader covers them, or until it has committed an
    /// entry of a later term than it knew at its start.
    Entries(Index),
    /// The hard state is not proven. The replica sends nothing until it is replaced.
    HardState,
}

/// The reopened state of a group.
#[derive(Clone, Debug, Default)]
pub struct InitialState {
    pub hard_state: HardState,
    /// The position up to which the engine's state is applied.
    pub applied: Applied,
    /// The configuration at that position: the initial one at position 0, or an empty one for a
    /// replica that joins and has heard nothing yet.
    pub configuration: Configuration,
    /// The entries after that position, without gaps. All of them are durable.
    pub entries: Vec<Entry>,
    /// What is missing.
    pub lost: DataLoss,
}
