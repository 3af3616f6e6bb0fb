//! Handles requests of other nodes.

use ringfort_types::Monotonic;

use super::super::formation_record::{FormationRecord, NodeInfo, NodeName};
use super::message::{
    FormationRequest, FormationResponse, Grant, Introduction, Refusal, RefusalCode, RequestKind,
    ResponseKind,
};
use super::warnings::other_incarnation;
use super::{Formation, FormationEffect, FormationState, IncomingId};

impl Formation {
    /// Handles a request. `from` is the node that the connection belongs to. The response is an effect; it follows
    /// immediately, or when its content is durable.
    pub fn handle_request(
        &mut self,
        now: Monotonic,
        to: IncomingId,
        from: &NodeName,
        request: FormationRequest,
    ) {
        self.start(now);
        let response = if request.from.node.name == *from {
            self.response_to(to, request)
        } else {
            Some(refusal(RefusalCode::Malformed, self.warn_of_wrong_name(from)))
        };
        if let Some(response) = response {
            self.respond(to, response);
        }
        self.handle_tick(now);
    }

    /// Responds to a request with an introduction, and takes nothing from it.
    pub fn handle_ignored_request(&mut self, now: Monotonic, to: IncomingId) {
        self.start(now);
        self.respond(to, ResponseKind::Hello);
    }

    pub(super) fn respond(&mut self, to: IncomingId, kind: ResponseKind) {
        let response = FormationResponse { from: self.introduction(), kind };
        self.effects.push_back(FormationEffect::SendResponse { to, response });
    }

    /// The response to the request that led to the current durable state.
    pub(super) fn response_when_durable(&self) -> ResponseKind {
        match (&self.state.formed, &self.state.grant) {
            (Some(record), _) => ResponseKind::Formed(record.clone()),
            (None, Some(grant)) => ResponseKind::Granted(grant.cluster_id),
            (None, None) => ResponseKind::Hello,
        }
    }

    /// The response to a request. `None`: it follows when a state is durable.
    fn response_to(&mut self, to: IncomingId, request: FormationRequest) -> Option<ResponseKind> {
        let FormationRequest { from, kind } = request;
        if from.node.name == *self.me() && from.boot == self.config.boot {
            return Some(ResponseKind::Hello);
        }
        if from.node.name.id == self.me().id {
            let is_copy = from.node.name == *self.me();
            let warning = self.duplicate_node(is_copy, &from.node.peer);
            self.warn(warning.clone());
            return Some(refusal(RefusalCode::DuplicateNode, warning));
        }
        if !from.is_valid() {
            let reason = "an address or the zone is missing or too long";
            return Some(refusal(RefusalCode::Malformed, reason));
        }
        if let Some(record) = self.state.formed.clone() {
            if let (RequestKind::Join(request), None) = (&kind, from.cluster_id) {
                let (node, request) = (from.node, request.clone());
                self.effects.push_back(FormationEffect::Admit { to, node, request });
                return None;
            }
            return Some(self.response_of_member(&record, &from));
        }
        self.contacts.note_node(&from, self.now);
        self.contacts.retry_failed(&from.node.peer, self.now);
        match kind {
            RequestKind::Hello => {
                if let Some(cluster_id) = from.cluster_id {
                    self.note_cluster_of(&from.node, cluster_id);
                }
                Some(ResponseKind::Hello)
            }
            RequestKind::Join(_) => Some(ResponseKind::Hello),
            RequestKind::Propose(record) => self.handle_proposal(to, &from, &record),
            RequestKind::Decided(record) => self.handle_decision(Some(to), record, &from.node),
        }
    }

    /// The response of a node that already has a cluster.
    fn response_of_member(
        &mut self,
        record: &FormationRecord,
        from: &Introduction,
    ) -> ResponseKind {
        let own = record.cluster_id;
        if let Some(other) = from.cluster_id.filter(|other| *other != own) {
            self.warn_of_wrong_cluster(&from.node, other, own);
            let reason = format!("this node belongs to cluster {own}, not to {other}");
            return refusal(RefusalCode::WrongCluster, reason);
        }
        match record.founder(&from.node.name.id) {
            // A node with a cluster may have taken the place of a founder.
            Some((_, known)) if known.name != from.node.name && from.cluster_id.is_none() => {
                let reason = other_incarnation(own, &from.node);
                self.warn(reason.clone());
                refusal(RefusalCode::OtherIncarnation, reason)
            }
            _ => {
                if from.cluster_id.is_some() {
                    self.note_member(from);
                }
                ResponseKind::Formed(record.clone())
            }
        }
    }

    fn handle_proposal(
        &mut self,
        to: IncomingId,
        from: &Introduction,
        record: &FormationRecord,
    ) -> Option<ResponseKind> {
        if let Err(error) = record.check() {
            return Some(refusal(RefusalCode::Malformed, error.to_string()));
        }
        let proposer = &from.node.name;
        if record.number_of(self.me()).is_none() || record.number_of(proposer).is_none() {
            let reason = "the record does not contain the proposer and this node";
            return Some(refusal(RefusalCode::Malformed, reason));
        }
        if self.persisting.is_some() {
            return Some(refusal(RefusalCode::Busy, "a state is being made durable"));
        }
        if let Some(cluster) = &self.other_cluster {
            return Some(refusal(RefusalCode::Formed, cluster.clone()));
        }
        let cluster_id = record.cluster_id;
        match &self.state.grant {
            Some(grant) if grant.cluster_id == cluster_id && grant.proposer == *proposer => {
                return Some(ResponseKind::Granted(cluster_id));
            }
            // Of two proposers, the one with the lower id remains.
            Some(grant) if self.is_own(grant) && proposer.id < self.me().id => {}
            Some(grant) => {
                let Grant { cluster_id, proposer, peer } = grant;
                let reason = format!(
                    "this node has agreed to form cluster {cluster_id} with node {} at {peer}",
                    proposer.id
                );
                return Some(refusal(RefusalCode::Granted, reason));
            }
            None => {}
        }
        let (proposer, peer) = (proposer.clone(), from.node.peer.clone());
        let grant = Some(Grant { cluster_id, proposer, peer });
        self.persist(FormationState { grant, ..FormationState::default() }, Some(to));
        None
    }

    /// Handles a decided record that another node sent, in a request or in a response.
    pub(super) fn handle_decision(
        &mut self,
        to: Option<IncomingId>,
        record: FormationRecord,
        sender: &NodeInfo,
    ) -> Option<ResponseKind> {
        if let Err(error) = record.check() {
            return Some(refusal(RefusalCode::Malformed, error.to_string()));
        }
        if record.number_of(self.me()).is_none() {
            self.note_cluster_without_me(&record, sender);
            let grant = self.state.grant.as_ref().map(|grant| grant.cluster_id);
            if grant == Some(record.cluster_id) && self.persisting.is_none() {
                // The formation that it granted was decided without it.
                self.persist(FormationState::default(), None);
            }
            return Some(ResponseKind::Hello);
        }
        if self.persisting.is_some() {
            return Some(refusal(RefusalCode::Busy, "a state is being made durable"));
        }
        let grant = self.state.grant.clone();
        // Every founder has a durable grant of the decided formation. Without it, this data directory is outdated.
        if grant.as_ref().map(|grant| grant.cluster_id) != Some(record.cluster_id) {
            let reason = self.outdated_directory(&record, sender);
            self.note_other_cluster(reason.clone());
            return Some(refusal(RefusalCode::Granted, reason));
        }
        self.other_cluster = None;
        self.persist(FormationState { grant, formed: Some(record), joined: None }, to);
        None
    }

    /// Reports where a member of this node's cluster is.
    pub(super) fn note_member(&mut self, from: &Introduction) {
        let Introduction { node, boot, .. } = from;
        self.effects.push_back(FormationEffect::Discovered { node: node.clone(), boot: *boot });
        self.note_passed_on(&from.known);
    }
}

pub(super) fn refusal(code: RefusalCode, reason: impl Into<String>) -> ResponseKind {
    ResponseKind::Refused(Refusal { code, reason: reason.into() })
}
