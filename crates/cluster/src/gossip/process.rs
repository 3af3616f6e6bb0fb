//! The identity under which the failure detector knows a process of a node.

use foca::{Identity, Member, State};
use ringfort_proto::peer::{self, probed_member};
use ringfort_types::{BootId, NodeNumber};

use crate::control::node_number;

/// A process of a node. Of two processes of one node, the greater one replaces the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Process {
    pub(super) node: NodeNumber,
    /// From 1. It rises when the process learns that it was declared down, or that an earlier process had this generation or a higher one.
    pub(super) generation: u64,
    /// Tells processes of one generation apart.
    pub(super) boot: u64,
}

impl Process {
    /// A process that has just started.
    pub(super) fn started(node: NodeNumber, boot: BootId) -> Self {
        Self { node, generation: 1, boot: (boot.0 >> 64) as u64 }
    }

    /// Stands for a node of which nothing is known. Every real process replaces it.
    pub(super) fn placeholder(node: NodeNumber) -> Self {
        Self { node, generation: 0, boot: 0 }
    }

    /// The process that a status is about. `None` if it runs no failure detector.
    pub(super) fn of_status(node: NodeNumber, status: &peer::Gossip) -> Option<Self> {
        let boot = BootId(u128::from_be_bytes((*status.boot_id).try_into().ok()?));
        let generation = status.generation;
        (generation > 0).then_some(Self { generation, ..Self::started(node, boot) })
    }

    /// Returns this process with the generation that follows the generation of `other`.
    pub(super) fn after(self, other: Self) -> Self {
        Self { generation: other.generation.saturating_add(1), ..self }
    }

    pub(super) fn encode(self) -> peer::ProbedProcess {
        let Self { node, generation, boot } = self;
        peer::ProbedProcess { number: node.0.into(), generation, boot }
    }

    pub(super) fn decode(process: Option<peer::ProbedProcess>) -> Option<Self> {
        let peer::ProbedProcess { number, generation, boot } = process?;
        Some(Self { node: node_number(number)?, generation, boot })
    }
}

impl Identity for Process {
    type Addr = NodeNumber;

    fn renew(&self) -> Option<Self> {
        Some(self.after(*self))
    }

    fn addr(&self) -> NodeNumber {
        self.node
    }

    fn win_addr_conflict(&self, other: &Self) -> bool {
        self > other
    }
}

pub(super) fn encode_member(member: &Member<Process>) -> peer::ProbedMember {
    let state = match member.state() {
        State::Alive => probed_member::State::Alive,
        State::Suspect => probed_member::State::Suspect,
        State::Down => probed_member::State::Down,
    };
    peer::ProbedMember {
        process: Some(member.id().encode()),
        refutations: member.incarnation().into(),
        state: state.into(),
    }
}

pub(super) fn decode_member(member: peer::ProbedMember) -> Option<Member<Process>> {
    let state = match member.state() {
        probed_member::State::Unspecified => return None,
        probed_member::State::Alive => State::Alive,
        probed_member::State::Suspect => State::Suspect,
        probed_member::State::Down => State::Down,
    };
    Some(Member::new(Process::decode(member.process)?, member.refutations.try_into().ok()?, state))
}
