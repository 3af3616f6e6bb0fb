//! Gossip with other nodes: what they announce about themselves, and which catalog records they lack.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_types::{BootId, Epoch, FeatureLevel, Monotonic, NodeNumber, Version};

use super::commands::{Liveness, NodeLife};
use super::formation_record::Addresses;
use super::liveness::Signs;
use super::tasks::Task;

/// Interval at which a node sends its status to all others, if it has to.
const GOSSIP_INTERVAL: Duration = Duration::from_secs(1);
/// The same records are not sent to a node, or requested from it, again within this time.
const SYNCHRONIZE_INTERVAL: Duration = Duration::from_secs(1);

/// An empty node that has sent nothing for this long was stopped.
const STOPPED_AFTER: Duration = Duration::from_millis(2_500);

/// What a node announces about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gossip {
    /// The epoch of the node's cluster map.
    pub epoch: Epoch,
    /// Identifies the process.
    pub boot: BootId,
    /// The node's addresses, if the node announces them.
    pub addresses: Option<Addresses>,
    /// The version of the node's executable.
    pub version: String,
    /// Warnings for the operator, one line each.
    pub warnings: Vec<String>,
    /// The highest feature level that the node supports and permits.
    pub level: FeatureLevel,
    /// The higher feature level that the node supports, if the node is holding back the upgrade.
    pub withheld: Option<FeatureLevel>,
    /// Whether the node's configuration names leases for reads.
    pub is_lease_configured: bool,
    /// The slowest recent sync of the node's log.
    pub sync: Duration,
    /// What the cluster does with its nodes, if the node leads the catalog.
    pub tasks: Option<Vec<Task>>,
}

/// The latest gossip of another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    /// The time at which the status arrived, from the node itself or as a rumor.
    pub at: Monotonic,
    /// The epoch of the node's map.
    pub epoch: Epoch,
    /// The version of the node's executable.
    pub version: String,
    /// Warnings for the operator, one line each.
    pub warnings: Vec<String>,
    /// The highest feature level that the node supports and permits.
    pub level: FeatureLevel,
    /// The higher feature level that the node supports, if the node is holding back the upgrade.
    pub withheld: Option<FeatureLevel>,
    /// Whether the node's configuration names leases for reads.
    pub is_lease_configured: bool,
    /// The slowest recent sync of the node's log.
    pub sync: Duration,
}

/// How to bring two copies of the catalog to the same epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Synchronize {
    /// The other node lacks records: send them.
    Send,
    /// This node lacks records: request them.
    Request,
}

/// The other nodes that this process has heard from.
#[derive(Clone, Debug, Default)]
pub(super) struct Peers {
    peers: BTreeMap<NodeNumber, Peer>,
    pub(super) signs: Signs,
    /// The failure detector spreads this node's status.
    pub(super) has_detector: bool,
    /// The feature level at which this node holds the upgrade.
    pub(super) held_level: Option<FeatureLevel>,
    /// Whether this node's configuration names leases for reads.
    pub(super) is_lease_configured: bool,
    next_gossip: Monotonic,
    /// The version of the accounts in this node's copy of the catalog, and whether it is new.
    accounts: (Option<Version>, bool),
}

#[derive(Clone, Debug, Default)]
struct Peer {
    boot: Option<BootId>,
    status: Option<PeerStatus>,
    /// The epoch up to which it was sent records last, and when.
    sent: Option<(Epoch, Monotonic)>,
    /// This node's epoch when it last requested records from the peer, and the time of that request.
    requested: Option<(Epoch, Monotonic)>,
}

impl Peers {
    pub(super) fn new(is_lease_configured: bool) -> Self {
        Self { is_lease_configured, ..Self::default() }
    }

    pub(super) fn status(&self, node: NodeNumber) -> Option<&PeerStatus> {
        self.peers.get(&node)?.status.as_ref()
    }

    /// The level that this node announces, and the one that it withholds.
    pub(super) fn own_levels(&self) -> (FeatureLevel, Option<FeatureLevel>) {
        let newest = FeatureLevel::NEWEST;
        self.held_level.map_or((newest, None), |held| (held, Some(newest)))
    }

    /// What is known about a node of the cluster. `informed`: this node would have heard from every node that runs.
    pub(super) fn life(
        &self,
        now: Monotonic,
        me: NodeNumber,
        informed: bool,
        node: NodeNumber,
    ) -> NodeLife {
        if node == me {
            let (level, withheld) = self.own_levels();
            return NodeLife {
                liveness: Liveness::Alive,
                is_heard: true,
                level: Some(level),
                withheld,
                is_lease_configured: self.is_lease_configured,
                version: String::new(),
            };
        }
        let status = self.status(node);
        NodeLife {
            liveness: self.signs.liveness(now, node, informed),
            is_heard: self.signs.heard_within(now, node, STOPPED_AFTER),
            level: status.map(|status| status.level),
            withheld: status.and_then(|status| status.withheld),
            is_lease_configured: status.is_some_and(|status| status.is_lease_configured),
            version: status.map_or_default(|status| status.version.clone()),
        }
    }

    /// Whether it is time to send this node's status to all nodes. Starts the next interval.
    ///
    /// With a failure detector, only the catalog's leader does so regularly: it has the tasks, and the newest epoch first. Other nodes do
    /// when the accounts have changed, because the node that changed them waits until all enforce them.
    pub(super) fn is_gossip_due(&mut self, now: Monotonic, leads_catalog: bool) -> bool {
        let is_needed = std::mem::take(&mut self.accounts.1) || leads_catalog || !self.has_detector;
        let is_due = is_needed && self.next_gossip <= now;
        if is_due {
            self.next_gossip = now + GOSSIP_INTERVAL;
        }
        is_due
    }

    /// Handles a change of the catalog, whose accounts have this version: gossip is due immediately.
    pub(super) fn handle_catalog(&mut self, now: Monotonic, accounts: Option<Version>) {
        self.next_gossip = now;
        self.accounts = (accounts, self.accounts.1 || accounts != self.accounts.0);
    }

    pub(super) fn handle_gossip(&mut self, now: Monotonic, from: NodeNumber, gossip: Gossip) {
        let Gossip {
            epoch,
            boot,
            version,
            warnings,
            level,
            withheld,
            is_lease_configured,
            sync,
            ..
        } = gossip;
        let peer = self.peers.entry(from).or_default();
        if peer.boot.replace(boot).is_some_and(|previous| previous != boot) {
            // A restarted node may have lost what it was sent.
            *peer = Peer { boot: Some(boot), ..Peer::default() };
        }
        peer.status = Some(PeerStatus {
            at: now,
            epoch,
            version,
            warnings,
            level,
            withheld,
            is_lease_configured,
            sync,
        });
    }

    /// Compares the epoch of another node's map with this node's own.
    pub(super) fn compare_epochs(
        &mut self,
        now: Monotonic,
        node: NodeNumber,
        theirs: Epoch,
        own: Epoch,
    ) -> Option<Synchronize> {
        let peer = self.peers.entry(node).or_default();
        let is_recent = |at: Monotonic| now.since(at) < SYNCHRONIZE_INTERVAL;
        if theirs < own && !peer.sent.is_some_and(|(epoch, at)| epoch == own && is_recent(at)) {
            peer.sent = Some((own, now));
            Some(Synchronize::Send)
        } else if theirs > own
            && !peer.requested.is_some_and(|(epoch, at)| epoch == own && is_recent(at))
        {
            peer.requested = Some((own, now));
            Some(Synchronize::Request)
        } else {
            None
        }
    }
}
