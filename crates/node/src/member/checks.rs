//! The checks with which a node asks the catalog's leader whether its copy of the catalog is recent.

use std::collections::BTreeSet;

use ringfort_proto::peer::{self, Frame};
use ringfort_types::{Monotonic, NodeNumber};

use super::Member;
use crate::worker::Replicas;

impl Member {
    /// Sends a check, if one is due, to every node that may lead the catalog.
    pub(super) fn send_check(&mut self, now: Monotonic) {
        let Some(check) = self.freshness.poll_check(now, self.stays_fresh) else { return };
        let holders = self.map().catalog().replicas().iter().map(|replica| replica.id.node());
        for to in holders.filter(|to| *to != self.me).collect::<BTreeSet<_>>() {
            let gossip = peer::Gossip { check, ..self.gossip(now, to, self.catalog().epoch()) };
            self.send(to, Frame { gossip: Some(gossip), ..Frame::default() });
        }
        self.handle_check(now, self.me, check);
    }

    pub(super) fn handle_check(&mut self, now: Monotonic, from: NodeNumber, check: u64) {
        if check != 0 && self.map().member(from).is_some() {
            self.checks.entry(from).or_insert((check, now));
        }
    }

    /// Answers the checks that arrived before this node was last known to lead the catalog.
    pub(super) fn answer_checks(&mut self, now: Monotonic, replicas: &mut Replicas) {
        if self.checks.is_empty() {
            return;
        }
        // A single node whose replica of the catalog is damaged has only its copy, and nothing can change that.
        let is_only_copy = self.map().members().count() == 1
            && replicas.catalog_state().is_none()
            && self.catalog().accounts().is_some();
        if !self.leads_catalog && !is_only_copy {
            return self.checks.clear();
        }
        let is_due = |_: &_, (_, arrived): &mut (u64, Monotonic)| {
            is_only_copy || replicas.confirm_catalog(now, *arrived)
        };
        let epoch = self.catalog().epoch();
        for (to, (checked, _)) in self.checks.extract_if(.., is_due).collect::<Vec<_>>() {
            if to == self.me {
                self.freshness.handle_answer(checked, epoch);
            } else {
                let gossip = peer::Gossip { checked, ..self.gossip(now, to, epoch) };
                self.send(to, Frame { gossip: Some(gossip), ..Frame::default() });
            }
        }
    }
}
