//! Owns the newest map of the cluster. [`placing`](super::placing) and [`removal`](super::removal) make the replicas follow the map.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringfort_cluster::control::ClusterMap;
use ringfort_raft::Settings;
use ringfort_request::{Code, Context, Refusal};
use ringfort_types::{Epoch, GroupId, Monotonic, NodeNumber};

/// What a worker knows about the placement of all groups.
#[derive(Debug, Default)]
pub(crate) struct Placement {
    /// The newest map.
    pub(in crate::worker) map: Option<Arc<ClusterMap>>,
    /// The settings of Raft before the first map changed them.
    pub(in crate::worker) formed: Option<Settings>,
    /// A placement was received since the start.
    pub(in crate::worker) is_known: bool,
    /// A step of the map was not possible when the map came, and is tried again.
    pub(in crate::worker) due: bool,
    /// Replicas that are here and that the map does not name.
    pub(in crate::worker) unnamed: UnnamedReplicas,
    /// All other nodes of the cluster.
    pub(in crate::worker) nodes: BTreeSet<NodeNumber>,
    /// Epochs by which other nodes routed requests, where they differ from this worker's and the node's member has to know: the oldest for
    /// each node.
    pub(in crate::worker) epochs: BTreeMap<NodeNumber, Epoch>,
}

impl Placement {
    pub(in crate::worker) fn map(&self) -> Option<&ClusterMap> {
        self.map.as_deref()
    }

    pub(in crate::worker) fn nodes(&self) -> &BTreeSet<NodeNumber> {
        &self.nodes
    }

    /// Makes the next tick try again what was not possible.
    pub(in crate::worker) fn retry(&mut self) {
        self.due = true;
    }

    /// Records the epoch by which another node routed a request; `own` is this worker's. A newer epoch always matters. An older one matters
    /// only if the request was misrouted, which the old map may explain.
    pub(in crate::worker) fn note_epoch(
        &mut self,
        from: NodeNumber,
        epoch: Epoch,
        own: Epoch,
        wrong: bool,
    ) {
        if epoch > own || (epoch < own && wrong) {
            let oldest = self.epochs.entry(from).or_insert(epoch);
            *oldest = epoch.min(*oldest);
        }
    }

    /// Refuses a forwarded request whose permissions were not checked: its node did not know that authentication is on.
    pub(crate) fn refuse_anonymous(&self, context: &Context) -> Option<Refusal> {
        let detail = "authentication was turned on or off, and not every node knows it yet";
        let is_needed = self.map().is_some_and(ClusterMap::needs_identity);
        (is_needed && context.principal.0.is_none())
            .then(|| Refusal::not_applied(Code::Unavailable, detail))
    }
}

/// Groups of which this worker holds a replica that the newest map does not name.
#[derive(Debug, Default)]
pub(in crate::worker) struct UnnamedReplicas {
    pub(super) groups: BTreeSet<GroupId>,
    pub(super) next_ask: Monotonic,
}
