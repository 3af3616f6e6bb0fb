//! Which start of each other node is accepted as that node, for duplicate detection.
//!
//! A process that runs on a copy of a data directory has the cluster, the node id and the incarnation of the original. Only the
//! boot id, new at each start, differs. So one start of each node is accepted at a time. A node that was not met yet has none:
//! its first start is accepted. Before another start replaces the accepted one, the address of the node's record in the catalog
//! is dialled:
//!
//! ```text
//!   another start connects    at the recorded address answers:
//!     that start                                                  ──▶ it is accepted and replaces the earlier one
//!     a different start                                           ──▶ it is refused
//!     no node, and the accepted start has no connection left,
//!              or was silent for longer than the bound            ──▶ it is accepted and replaces the earlier one
//!     no node otherwise                                           ──▶ it is refused
//! ```
//!
//! A node that was killed has no connection left: its kernel has closed them. One whose machine failed is silent; a node
//! otherwise sends a message each second. Silence alone decides nothing: this process may have been the one that stood still.
//! Nor does an address that a node has sent itself: a copy sends its own address, as a node does that has moved.
//!
//! Each thread of each node decides for itself, so two starts may be accepted by different ones for a moment. What then keeps
//! one of them from sending is in [`duplicate_status`](super::duplicate_status).
//!
//! These rules are for copies that lack nothing yet. An outdated one is refused before, by its [`lineage`](super::lineage). Not detected:
//! the live clone of a virtual machine, which has the same boot id.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ringfort_types::{BootId, NodeNumber};
use tokio::sync::watch;
use tokio::time::Instant;

/// The accepted starts of the other nodes, as one thread knows them.
#[derive(Debug, Default)]
pub(super) struct AcceptedStarts {
    by_node: RefCell<BTreeMap<NodeNumber, Rc<AcceptedStart>>>,
}

#[derive(Debug)]
struct AcceptedStart {
    boot: BootId,
    connections: Cell<usize>,
    heard: Cell<Instant>,
    is_replaced: watch::Sender<bool>,
}

/// One connection with an accepted start, for as long as it is open.
#[derive(Debug)]
pub(super) struct StartConnection(Rc<AcceptedStart>);

impl AcceptedStarts {
    /// Accepts a start that connects, unless another start of the node is accepted.
    pub(super) fn accept_if_first(
        &self,
        node: NodeNumber,
        boot: BootId,
    ) -> Option<StartConnection> {
        let is_other = self.by_node.borrow().get(&node).is_some_and(|start| start.boot != boot);
        (!is_other).then(|| self.accept(node, boot))
    }

    /// Accepts a start that connects, or refuses it because of the start that answers at the address of the node's record, or
    /// that is accepted.
    ///
    /// # Errors
    /// The boot id of the start that counts.
    pub(super) fn decide(
        &self,
        node: NodeNumber,
        boot: BootId,
        at_record: Option<BootId>,
        silence_max: Duration,
    ) -> Result<StartConnection, BootId> {
        let counts = match (at_record, self.by_node.borrow().get(&node)) {
            (Some(at_record), _) => Some(at_record),
            (None, Some(start)) if start.connections.get() > 0 => {
                (start.heard.get().elapsed() < silence_max).then_some(start.boot)
            }
            _ => None,
        };
        match counts.filter(|counts| *counts != boot) {
            Some(other) => Err(other),
            None => Ok(self.accept(node, boot)),
        }
    }

    /// Whether another start of the node is accepted, and has a connection.
    pub(super) fn has_rival(&self, node: NodeNumber, boot: BootId) -> bool {
        let by_node = self.by_node.borrow();
        by_node.get(&node).is_some_and(|start| start.boot != boot && start.connections.get() > 0)
    }

    /// Accepts a start. It replaces any other of the node.
    pub(super) fn accept(&self, node: NodeNumber, boot: BootId) -> StartConnection {
        let now = Instant::now();
        let mut by_node = self.by_node.borrow_mut();
        let new = || {
            let (connections, heard) = (Cell::new(0), Cell::new(now));
            let is_replaced = watch::Sender::new(false);
            Rc::new(AcceptedStart { boot, connections, heard, is_replaced })
        };
        let start = by_node.entry(node).or_insert_with(new);
        if start.boot != boot {
            start.is_replaced.send_replace(true);
            *start = new();
        }
        start.heard.set(now);
        start.connections.set(start.connections.get() + 1);
        StartConnection(Rc::clone(start))
    }
}

impl StartConnection {
    /// Notes that something came over the connection.
    pub(super) fn heard(&self) {
        self.0.heard.set(Instant::now());
    }

    /// Waits until another start of the node is accepted.
    pub(super) async fn replaced(&self) {
        // The sender lives as long as this connection.
        drop(self.0.is_replaced.subscribe().wait_for(|is_replaced| *is_replaced).await);
    }
}

impl Drop for StartConnection {
    fn drop(&mut self) {
        self.0.connections.set(self.0.connections.get() - 1);
    }
}
