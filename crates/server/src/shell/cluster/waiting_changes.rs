//! Changes of the cluster that wait for the answer of the catalog's leader, or for other nodes.

use std::cell::RefCell;
use std::collections::BTreeMap;

use ringfort_cluster::control::{CommandId, CommandResult};
use ringfort_node::{WaitId, WaitResult};
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, oneshot};

/// The changes that wait for an answer. Used on the first worker's thread.
#[derive(Default)]
pub(crate) struct WaitingChanges {
    pub(crate) commands: Receivers<CommandId, CommandResult>,
    pub(crate) waits: Receivers<WaitId, WaitResult>,
    /// Notified when this node has a newer map.
    map_changed: Notify,
}

impl WaitingChanges {
    /// Ends when this node has a newer map.
    pub(crate) fn map_changed(&self) -> Notified<'_> {
        self.map_changed.notified()
    }

    pub(crate) fn handle_map(&self) {
        self.map_changed.notify_waiters();
    }
}

/// The tasks that wait for a result of the driver, by the driver's id.
pub(crate) struct Receivers<I, R>(RefCell<BTreeMap<I, oneshot::Sender<R>>>);

impl<I, R> Default for Receivers<I, R> {
    fn default() -> Self {
        Self(RefCell::default())
    }
}

impl<I: Ord, R> Receivers<I, R> {
    pub(crate) fn add(&self, id: I, waiting: oneshot::Sender<R>) {
        self.0.borrow_mut().insert(id, waiting);
    }

    /// Passes a result on. The client may have gone.
    pub(crate) fn finish(&self, id: &I, result: R) {
        if let Some(waiting) = self.0.borrow_mut().remove(id) {
            drop(waiting.send(result));
        }
    }
}
