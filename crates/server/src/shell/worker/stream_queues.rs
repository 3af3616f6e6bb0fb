//! The items of streams, on their way from a worker's driver to the connections of its thread.

use std::cell::RefCell;
use std::collections::BTreeMap;

use ringfort_api::{Budget, Reservation};
use ringfort_listener::clock;
use ringfort_node::StreamId;
use ringfort_request::{Credit, Page, Refusal, StreamEvent};
use ringfort_types::Monotonic;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// An item with its reservation and the time of its arrival, or the end.
pub(crate) type Arrived = Result<(Page, Reservation, Monotonic), Refusal>;

/// The queues of the open streams. The credit of a stream bounds its queue.
#[derive(Default)]
pub(crate) struct Queues(RefCell<BTreeMap<StreamId, UnboundedSender<Arrived>>>);

impl Queues {
    /// Opens the queue of a stream. An end closes it.
    pub(crate) fn open(&self, id: StreamId) -> UnboundedReceiver<Arrived> {
        let (sender, queue) = unbounded_channel();
        self.0.borrow_mut().insert(id, sender);
        queue
    }

    pub(crate) fn close(&self, id: StreamId) {
        self.0.borrow_mut().remove(&id);
    }

    /// Passes an event to its reader, unless that is gone. An item for which there is no memory ends the stream.
    pub(crate) fn deliver(&self, inflight: &Budget, id: StreamId, event: StreamEvent) {
        let mut queues = self.0.borrow_mut();
        let Some(queue) = queues.get(&id) else { return };
        let arrived = match event {
            StreamEvent::Item(page) => inflight
                .reserve(usize::try_from(Credit::cost(&page)).unwrap_or(usize::MAX))
                .map(|reservation| (page, reservation, clock::now())),
            StreamEvent::End { refusal, .. } => Err(refusal),
        };
        let has_ended = arrived.is_err();
        if queue.send(arrived).is_err() || has_ended {
            queues.remove(&id);
        }
    }
}
