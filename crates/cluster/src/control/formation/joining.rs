//! A node without a cluster joins one that exists.

use std::collections::BTreeSet;

use bytes::Bytes;
use ringfort_types::{FeatureLevel, Monotonic, NodeNumber};

use super::super::formation_record::NodeName;
use super::message::{Admission, JoinRequest, RefusalCode, ResponseKind};
use super::requests::refusal;
use super::{Formation, FormationEffect, FormationState, IncomingId};

impl Formation {
    /// Whether to ask the node at an address to admit this one. A node that has granted a formation waits for its end:
    /// it may still become a founder.
    pub(super) fn can_join(&self, there: Option<&NodeName>) -> bool {
        let has_cluster = there
            .and_then(|name| self.contacts.node(name))
            .is_some_and(|node| node.introduction.cluster_id.is_some());
        has_cluster
            && self.other_cluster.is_some()
            && self.state.grant.is_none()
            && self.persisting.is_none()
            && self.has_one_cluster()
    }

    /// Whether all members of clusters that this node has met belong to the same one.
    fn has_one_cluster(&self) -> bool {
        let present = self.contacts.nodes().filter(|node| node.is_present(self.now));
        let clusters: BTreeSet<_> =
            present.filter_map(|node| node.introduction.cluster_id).collect();
        clusters.len() == 1
    }

    pub(super) fn join_request(&self) -> JoinRequest {
        JoinRequest { replaces: self.config.replaces.clone(), level: FeatureLevel::NEWEST }
    }

    /// Handles the answer of the cluster to [`FormationEffect::Admit`]: the node's number and the content of this node's
    /// `catalog.bin`, or why the node is not admitted.
    pub fn handle_admission(
        &mut self,
        now: Monotonic,
        to: IncomingId,
        admitted: Result<(NodeNumber, Bytes), String>,
    ) {
        self.now = self.now.max(now);
        let response = match (admitted, &self.state.formed) {
            (Ok((number, catalog)), Some(formation)) => {
                ResponseKind::Joined(Admission { number, formation: formation.clone(), catalog })
            }
            (Ok(_), None) => ResponseKind::Hello,
            (Err(reason), _) => refusal(RefusalCode::NotAdmitted, reason),
        };
        self.respond(to, response);
    }

    /// Handles the admission of this node.
    pub(super) fn handle_joined(&mut self, admission: Admission) {
        let Admission { number, formation, catalog } = admission;
        let is_free = self.state.grant.is_none() && self.persisting.is_none();
        if formation.check().is_err() || !is_free {
            return;
        }
        self.other_cluster = None;
        self.effects.push_back(FormationEffect::SaveCatalog(catalog));
        let (formed, joined) = (Some(formation), Some(number));
        self.persist(FormationState { grant: None, formed, joined }, None);
    }
}
