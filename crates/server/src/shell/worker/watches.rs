//! The watches that the connections of one worker's thread read from its driver.

use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;

use ringfort_api::{LocalFuture, Watching};
use ringfort_listener::clock;
use ringfort_node::WatchId;
use ringfort_request::{Code, Refusal, Watch, WatchBatch};

use crate::services::handles::Watches;
use crate::services::mirror::state::refusal_of;
use crate::shell::worker::host::Host;

/// A watch that the driver knows, until this is dropped.
pub(crate) struct NodeWatch {
    host: Rc<Host>,
    id: WatchId,
}

impl Watches for Host {
    type Watch = NodeWatch;

    fn open_watch(self: &Rc<Self>, watch: &Watch) -> Result<NodeWatch, Refusal> {
        if let Some(reason) = self.shared.map().below_floor() {
            return Err(Refusal::new(Code::Unavailable, reason));
        }
        let id = self
            .with_driver(|driver| driver.open_watch(clock::now(), self.peers.recovery(), watch))
            .map_err(|refusal| match refusal.code {
                // The token may be the primary's, and its owner must not give it up for a mirror.
                Code::HistoryGone => self
                    .shared
                    .mirror
                    .status()
                    .and_then(|status| refusal_of(&status))
                    .unwrap_or(refusal),
                _ => refusal,
            })?;
        Ok(NodeWatch { host: Rc::clone(self), id })
    }

    fn positions(&self, watch: &NodeWatch) -> Vec<u64> {
        self.with_driver(|driver| driver.watch_positions(watch.id))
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
