//! Handles responses of other nodes.

use ringfort_types::Monotonic;

use super::super::formation_record::{FormationRecord, NodeName};
use super::contacts::RequestOutcome;
use super::message::{FormationResponse, Introduction, Refusal, RefusalCode, ResponseKind};
use super::{Formation, FormationState, RequestId};

impl Formation {
    /// Handles the end of a request. `response` contains the node that the connection belongs to, and its response.
    /// `None`: there was no response, for any reason.
    pub fn handle_response(
        &mut self,
        now: Monotonic,
        id: RequestId,
        response: Option<(NodeName, FormationResponse)>,
    ) {
        self.start(now);
        let response = response.and_then(|(from, response)| {
            let is_proven = response.from.node.name == from;
            if !is_proven {
                self.warn_of_wrong_name(&from);
            }
            is_proven.then_some(response)
        });
        let outcome = match &response {
            None => RequestOutcome::Unreachable,
            Some(FormationResponse {
                kind: ResponseKind::Refused(Refusal { code: RefusalCode::Busy, .. }),
                ..
            }) => RequestOutcome::Busy,
            Some(_) => RequestOutcome::Answered,
        };
        let random = &mut self.random;
        let address = self.contacts.end_request(id, outcome, now, |pause| random.jitter(pause));
        if let (Some(address), Some(response)) = (address, response) {
            self.take_response(now, id, &address, response);
        }
        self.handle_tick(now);
    }

    fn take_response(
        &mut self,
        now: Monotonic,
        id: RequestId,
        address: &str,
        response: FormationResponse,
    ) {
        let FormationResponse { from, kind } = response;
        let name = &from.node.name;
        if *name == *self.me() && from.boot == self.config.boot {
            // One of the addresses is this node's own.
            self.contacts.set_name(address, name);
            return;
        }
        if name.id == self.me().id {
            let warning = self.duplicate_node(*name == *self.me(), address);
            self.warn(warning);
            return;
        }
        if !from.is_valid() {
            return;
        }
        self.contacts.set_name(address, name);
        if let Some(record) = self.state.formed.clone() {
            self.note_informed(&record, &from);
            return;
        }
        self.contacts.note_node(&from, now);
        match kind {
            ResponseKind::Hello => {}
            ResponseKind::Granted(cluster_id) => {
                if self.own_formation().is_some_and(|own| own.cluster_id == cluster_id) {
                    self.granted.insert(name.clone());
                }
            }
            ResponseKind::Formed(record) => {
                self.handle_decision(None, record, &from.node);
            }
            ResponseKind::Joined(admission) => self.handle_joined(admission),
            ResponseKind::Refused(refusal) => self.take_refusal(&from, &refusal),
        }
        self.withdraw_grant(id, &from);
    }

    fn take_refusal(&mut self, from: &Introduction, refusal: &Refusal) {
        if refusal.code == RefusalCode::Busy {
            return;
        }
        self.contacts.note_refusal(&from.node.name, self.now);
        let (id, peer) = (&from.node.name.id, &from.node.peer);
        let warning = format!("Node {id} at {peer} refused this node: {}", refusal.reason);
        if refusal.code == RefusalCode::NotAdmitted {
            self.refusal = Some(warning.clone());
        }
        match refusal.code {
            // The node is to take the place of another, which may have its id.
            RefusalCode::OtherIncarnation if self.config.replaces.is_some() => {
                self.other_cluster = Some(warning);
            }
            RefusalCode::OtherIncarnation => self.note_other_cluster(warning),
            RefusalCode::Granted => {
                // Contact the other proposer, so that one of the two gives up.
                let grant = from.grant.as_ref().filter(|_| self.own_formation().is_some());
                if let Some(peer) = grant.map(|grant| grant.peer.clone()) {
                    self.contacts.add(&peer, self.now);
                }
            }
            _ => self.warn(warning),
        }
    }

    /// Withdraws the grant if its proposer says that it has given the formation up. Only the response to a request
    /// counts that was sent after the grant became durable: an earlier one may be older than the formation.
    fn withdraw_grant(&mut self, id: RequestId, from: &Introduction) {
        let grant = self.state.grant.clone().filter(|grant| !self.is_own(grant));
        let Some(grant) = grant else { return };
        let name = &from.node.name;
        if name.id == grant.proposer.id && *name != grant.proposer {
            self.warn(format!(
                "This node has agreed to form a cluster with node {id} at {}, but node {id} now has another data directory: its disk was wiped, or two nodes have this id. If no node belongs to a cluster yet, empty the data directory of this node.",
                from.node.peer,
                id = name.id,
            ));
        }
        let holds_it = from.grant.as_ref().map(|held| held.cluster_id) == Some(grant.cluster_id);
        let has_given_up = *name == grant.proposer && !holds_it;
        if has_given_up && id > self.last_before_grant && self.persisting.is_none() {
            self.persist(FormationState::default(), None);
        }
    }

    /// Handles the response to a founder that informs others of the decision.
    fn note_informed(&mut self, record: &FormationRecord, from: &Introduction) {
        let own = record.cluster_id;
        match from.cluster_id {
            Some(theirs) if theirs == own => self.note_member(from),
            Some(theirs) => self.warn_of_wrong_cluster(&from.node, theirs, own),
            // A founder that does not know the decision yet is contacted again.
            None if record.number_of(&from.node.name).is_some() => return,
            None if record.founder(&from.node.name.id).is_some() => {
                self.warn(super::warnings::other_incarnation(own, &from.node));
            }
            None => {}
        }
        self.informed.insert(from.node.name.clone());
    }
}
