//! The way of commands between the node that submits them and the catalog's leader.

use std::collections::BTreeSet;

use ringfort_types::{Monotonic, NodeNumber};

use super::super::commands::{
    Answered, CommandId, CommandRequest, CommandResult, Situation, refuse_for_earlier_leader,
};
use super::super::effect::ControlEffect;
use super::ControlPlane;

impl ControlPlane {
    /// Submits a command. Its answer is a [`ControlEffect::CommandEnded`], at the deadline at the latest.
    pub fn submit(
        &mut self,
        now: Monotonic,
        request: CommandRequest,
        deadline: Monotonic,
    ) -> CommandId {
        self.last_command.0 += 1;
        let id = self.last_command;
        // Only before it is sent: later a leader may have executed it.
        let informed = self.reconciler.is_informed(now);
        let (me, peers) = (self.me, &self.peers);
        let nodes = &|number| peers.life(now, me, informed, number);
        let situation =
            Situation { catalog: &self.catalog, map: &self.map, nodes, stuck: &self.stuck.nodes };
        let refused = refuse_for_earlier_leader(&situation, &request);
        let added = match refused {
            Some(refusal) => Err(refusal),
            None => self.pending.add(now, id, request, deadline),
        };
        match added {
            Ok(()) => self.send_commands(now),
            Err(refusal) => {
                self.effects.push_back(ControlEffect::CommandEnded { id, result: Err(refusal) });
            }
        }
        id
    }

    /// Handles a command that was submitted on another node.
    pub fn handle_command(
        &mut self,
        now: Monotonic,
        from: NodeNumber,
        id: CommandId,
        request: CommandRequest,
    ) {
        if self.is_other_member(from) {
            self.reconciler.handle_command(now, from, id, request);
            self.reconcile(now);
        }
    }

    /// Handles the answer to a command that was submitted on this node.
    pub fn handle_command_answer(&mut self, id: CommandId, result: CommandResult) {
        if self.pending.end(id) {
            self.effects.push_back(ControlEffect::CommandEnded { id, result });
        }
    }

    /// Sends the commands of this node to every node that may lead the catalog, and ends those that are too late.
    pub(super) fn send_commands(&mut self, now: Monotonic) {
        for (id, result) in self.pending.expire(now) {
            self.effects.push_back(ControlEffect::CommandEnded { id, result });
        }
        let holders = self.map.catalog().replicas().iter().map(|replica| replica.id.node());
        let holders: BTreeSet<_> = holders.collect();
        for (id, request) in self.pending.due(now) {
            for to in holders.iter().copied() {
                let request = request.clone();
                if to == self.me {
                    self.reconciler.handle_command(now, to, id, request);
                } else {
                    self.effects.push_back(ControlEffect::Command { to, id, request });
                }
            }
        }
    }

    pub(super) fn answer_commands(&mut self, answered: impl IntoIterator<Item = Answered>) {
        for (to, id, result) in answered {
            if to == self.me {
                self.handle_command_answer(id, result);
            } else {
                self.effects.push_back(ControlEffect::AnswerCommand { to, id, result });
            }
        }
    }
}
