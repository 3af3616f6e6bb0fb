//! Rumors: the statuses that nodes pass on for each other. Each is passed on by a node once, when it is the newest that the node has seen.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use foca::{BroadcastHandler, Invalidates};
use prost::Message as _;
use ringfort_proto::peer;
use ringfort_types::NodeNumber;

use super::codec::CodecError;
use super::process::Process;
use crate::control::node_number;

/// Orders the statuses of one node.
pub(super) type StatusVersion = (Process, u64);

/// The newest rumor about each node that the failure detector has received and not yet handed on.
pub(super) type Received = Rc<RefCell<BTreeMap<NodeNumber, peer::Gossip>>>;

/// Decides which rumors are news.
pub(super) struct Rumors {
    me: NodeNumber,
    newest: BTreeMap<NodeNumber, StatusVersion>,
    received: Received,
}

/// The node that a rumor is about. A newer rumor takes the place of the one that is being passed on.
pub(super) struct Subject(NodeNumber);

impl Rumors {
    pub(super) fn new(me: NodeNumber, received: Received) -> Self {
        Self { me, newest: BTreeMap::new(), received }
    }
}

impl Invalidates for Subject {
    fn invalidates(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl BroadcastHandler<Process> for Rumors {
    type Key = Subject;
    type Error = CodecError;

    fn receive_item(
        &mut self,
        bytes: &[u8],
        sender: Option<&Process>,
    ) -> Result<Option<Subject>, CodecError> {
        let peer::Rumor { number, gossip } = peer::Rumor::decode(bytes)?;
        let (node, status) = node_number(number).zip(gossip).ok_or(CodecError::Field)?;
        if node == self.me {
            return Ok(sender.is_none().then_some(Subject(node)));
        }
        let version = version_of(node, &status).ok_or(CodecError::Field)?;
        if self.newest.get(&node).is_some_and(|newest| *newest >= version) {
            return Ok(None);
        }
        self.newest.insert(node, version);
        self.received.borrow_mut().insert(node, status);
        Ok(Some(Subject(node)))
    }
}

/// The version of a node's status. `None` if the node runs no failure detector.
pub(super) fn version_of(node: NodeNumber, status: &peer::Gossip) -> Option<StatusVersion> {
    Some((Process::of_status(node, status)?, status.sequence))
}
