//! The watches that the connections of one worker's thread read from its driver.

use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;

use ringfort_api::{LocalFuture, Watching};
use ringfort_listener::clock;
use ringfort_node::WatchId;
use ringfort_request::{Code, Refusal, Watch, WatchBatch};

use crate::services::mirror::state::refusal_of;
use crate::shell::worker::host::Host;

/// A watch that the driver knows, until this is dropped.
pub(crate) struct NodeWatch {
    host: Rc<Host>,
    id: WatchId,
}

impl NodeWatch {
    pub(super) fn open(host: &Rc<Host>, watch: &Watch) -> Result<Self, Refusal> {
        let id = host
            .with_driver(|driver| driver.open_watch(clock::now(), host.peers.recovery(), watch))
            .map_err(|refusal| match refusal.code {
                // The token may be the primary's, and its owner must not give it up for a mirror.
                Code::HistoryGone => host
                    .shared
                    .mirror
                    .status()
                    .and_then(|status| refusal_of(&status))
                    .unwrap_or(refusal),
                _ => refusal,
            })?;
        Ok(Self { host: Rc::clone(host), id })
    }

    /// For each shard, the position up to which the batches so far have every change.
    pub(crate) fn positions(&self) -> Vec<u64> {
        self.host.with_driver(|driver| driver.watch_positions(self.id))
    }
}

impl Watching for NodeWatch {
    fn next(&mut self) -> LocalFuture<'_, WatchBatch> {
        Box::pin(poll_fn(|context| {
            let Some(batch) =
                self.host.with_driver(|driver| driver.pull_watch(clock::now(), self.id))
            else {
                self.host.watches.borrow_mut().insert(self.id, context.waker().clone());
                return Poll::Pending;
            };
            Poll::Ready(batch)
        }))
    }
}

impl Drop for NodeWatch {
    fn drop(&mut self) {
        self.host.watches.borrow_mut().remove(&self.id);
        self.host.with_driver(|driver| driver.close_watch(self.id));
    }
}
