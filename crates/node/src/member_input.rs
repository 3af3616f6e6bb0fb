//! What a host finds out for the node's [`Member`].

use std::collections::BTreeSet;
use std::time::Duration;

use ringfort_cluster::control::{Addresses, NodeName, Record};
use ringfort_cluster::{CertificateFault, DialOutcome, DiskWork, TcpCounters};
use ringfort_types::{BootId, Monotonic, NodeNumber, ShardId};

use crate::member::Member;

/// An input of the member. Drivers without one ignore it.
#[derive(Debug)]
pub enum MemberInput {
    /// What this node announces about itself.
    Status {
        /// The slowest recent sync of this node's log.
        sync: Duration,
        warnings: Vec<String>,
        /// The shards whose lagging replicas the warnings name.
        examined: BTreeSet<ShardId>,
        /// Whether the host cannot measure its disk, its memory or its files.
        has_failed_measurement: bool,
    },
    /// The wall clock, in milliseconds of Unix time.
    WallClock(u64),
    /// How the copy of the catalog is to be confirmed.
    Freshness {
        /// About once a second.
        stays_fresh: bool,
        /// With a value, also now, and again until that succeeds or this time passes.
        confirm_until: Option<Monotonic>,
    },
    /// A process of this cluster gave its addresses while seeds were contacted.
    Discovered(NodeName, BootId, Addresses),
    /// The records of another node's [`Output::Introduce`](crate::Output::Introduce). The host has checked that the sender has this node's
    /// cluster and recovery.
    Introduction(NodeNumber, NodeName, Vec<Record>),
    /// The result of [`Output::ProbeAddress`](crate::Output::ProbeAddress): the boot id of the process that answered, if one did.
    Probed(NodeNumber, String, Option<BootId>),
    /// The result of [`Output::ProbeLink`](crate::Output::ProbeLink): the round trip, if the node answered.
    LinkProbed(NodeNumber, Option<Duration>),
    /// How a direct dial of a member, or a probe, has ended.
    Dialled(NodeNumber, DialOutcome),
    /// The counters of the direct connection for consensus to a member. The host sends them once a second.
    TcpCounters(NodeNumber, TcpCounters),
    /// What is wrong with this node's certificates.
    Certificates(Option<CertificateFault>),
    /// This node has refused a tunnel from the first member to the second, because it relays too many.
    RelayFull(NodeNumber, NodeNumber),
    /// The result of [`Output::ProbeDisk`](crate::Output::ProbeDisk): the time of its write or of its read, whichever is longer.
    DiskProbed(Duration),
    /// What the node's threads are waiting for on the disk. The host sends this with each tick.
    DiskWork(DiskWork),
}

impl MemberInput {
    pub(crate) fn pass_to(self, now: Monotonic, member: &mut Member) {
        match self {
            Self::Status { sync, warnings, examined, has_failed_measurement } => {
                member.set_sync(sync);
                member.set_warnings(&warnings);
                member.gossiper.set_examined(&examined);
                member.gossiper.monitor.set_failed_measurement(has_failed_measurement);
            }
            Self::WallClock(unix_ms) => member.set_wall_clock(now, unix_ms),
            Self::Freshness { stays_fresh, confirm_until } => {
                member.set_stays_fresh(stays_fresh);
                if let Some(deadline) = confirm_until {
                    member.confirm(now, deadline);
                }
            }
            Self::Discovered(name, boot, addresses) => {
                member.handle_discovered(now, &name, boot, addresses);
            }
            Self::Introduction(from, name, records) => {
                member.handle_introduction(now, (from, &name), records);
            }
            Self::LinkProbed(node, time) => member.gossiper.links.handle_probed(now, node, time),
            Self::Dialled(node, outcome) => {
                member.gossiper.links.handle_dialled(now, node, outcome);
            }
            Self::TcpCounters(node, all) => member.gossiper.links.handle_counters(now, node, all),
            Self::Certificates(fault) => member.gossiper.monitor.set_certificate_fault(fault),
            Self::RelayFull(from, to) => member.gossiper.links.handle_relay_full(now, from, to),
            Self::DiskProbed(took) => member.gossiper.monitor.handle_disk_probed(now, took),
            Self::DiskWork(work) => member.gossiper.monitor.handle_disk_work(now, work),
            Self::Probed(node, address, answered) => {
                member.handle_probed(now, node, &address, answered);
            }
        }
    }
}
