//! Passes the events of the log on to the workers.

use std::sync::Arc;
use std::sync::mpsc::Sender;

use ringfort_disk::DiskError;
use ringfort_node::Input;
use ringfort_node::host::{Headroom, SourceId};

use crate::shell::storage::log_thread::LogListener;
use crate::shell::worker::host::{Shared, WorkerInput};

/// Puts the events of the log into the workers' inboxes.
pub(crate) struct LogEvents {
    pub(crate) shared: Arc<Shared>,
    /// Signalled when the creation of the initial groups is durable. It belongs to no worker: the server's start waits for it.
    pub(crate) groups_created: Sender<()>,
}

impl LogListener for LogEvents {
    fn send(&self, source: SourceId, input: Input) {
        match self.shared.workers.get(usize::from(source.worker().0)) {
            Some(inbox) => inbox.push(WorkerInput::Driver(input)),
            None => drop(self.groups_created.send(())),
        }
    }

    fn send_all(&self, input: impl Fn() -> Input) {
        for inbox in &self.shared.workers {
            inbox.push(WorkerInput::Driver(input()));
        }
    }

    fn report(&self, headroom: Headroom, why: Option<&DiskError>) {
        self.shared.disk_space.handle_headroom(headroom, why);
    }
}
