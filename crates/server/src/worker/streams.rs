//! The streams that the connections of one worker's thread read from its driver.

use std::cell::RefCell;
use std::collections::BTreeMap;

use ringfort_api::{LocalFuture, Stream};
use ringfort_listener::clock;
use ringfort_listener::inflight::{BytesInFlight, InFlight};
use ringfort_node::{Input, StreamId, StreamInput};
use ringfort_request::{Code, Context, Credit, Page, Refusal, Scan, StreamEvent, aged};
use ringfort_types::Monotonic;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::worker::host::{Host, WorkerInput};
use crate::worker::unavailable::explained_listing;

/// An item with its reservation and the time of its arrival, or the end.
type Arrived = Result<(Page, BytesInFlight, Monotonic), Refusal>;

/// The queues of the open streams. The credit of a stream bounds its queue.
#[derive(Default)]
pub(crate) struct Queues(RefCell<BTreeMap<StreamId, UnboundedSender<Arrived>>>);

impl Queues {
    /// Passes an event to its reader, unless that is gone. An item for which there is no memory ends the stream.
    pub(crate) fn deliver(&self, inflight: &InFlight, id: StreamId, event: StreamEvent) {
        let mut queues = self.0.borrow_mut();
        let Some(queue) = queues.get(&id) else { return };
        let arrived = match event {
            StreamEvent::Item(page) => inflight
                .admit(usize::try_from(Credit::cost(&page)).unwrap_or(usize::MAX))
                .map(|reservation| (page, reservation, clock::now()))
                .map_err(|refusal| Refusal { outcome: None, ..refusal }),
            StreamEvent::End { refusal, .. } => Err(refusal),
        };
        let has_ended = arrived.is_err();
        if queue.send(arrived).is_err() || has_ended {
            queues.remove(&id);
        }
    }
}

/// A stream of a connection.
pub(crate) struct NodeStream<'a> {
    host: &'a Host,
    scan: Scan,
    open: Option<Open<'a>>,
}

/// A stream that the driver knows, until this is dropped.
struct Open<'a> {
    host: &'a Host,
    id: StreamId,
    queue: UnboundedReceiver<Arrived>,
    /// The credit to give when the next item is wanted.
    credit: u64,
}

impl<'a> NodeStream<'a> {
    pub(crate) fn new(host: &'a Host, scan: Scan) -> Self {
        Self { host, scan, open: None }
    }

    fn open(&self, context: &Context) -> Result<Open<'a>, Refusal> {
        let (host, scan) = (self.host, self.scan.clone());
        let id = host.with_driver(|driver| driver.open_stream(clock::now(), context, scan))?;
        let (sender, queue) = unbounded_channel();
        host.streams.0.borrow_mut().insert(id, sender);
        Ok(Open { host, id, queue, credit: self.scan.list.bytes_max as u64 })
    }
}

impl Stream for NodeStream<'_> {
    fn next<'a>(&'a mut self, context: &'a Context) -> LocalFuture<'a, Result<Page, Refusal>> {
        Box::pin(async move {
            // An end that came before the item was wanted may have passed, such as a lack of memory while the previous item was sent.
            let continues = |open: &Open<'_>| !open.queue.is_closed() || open.queue.len() > 1;
            let mut open =
                self.open.take().filter(continues).map_or_else(|| self.open(context), Ok)?;
            self.host.handle(Input::Stream(open.id, StreamInput::Credit(open.credit)));
            let stopped = || Err(Refusal::new(Code::Unavailable, "the server is stopping"));
            let arrived = open.queue.recv().await.unwrap_or_else(stopped);
            let (mut page, _, at) =
                arrived.map_err(|refusal| explained_listing(self.host, refusal))?;
            page.staleness_ms = aged(page.staleness_ms, clock::now().since(at));
            open.credit = Credit::cost(&page);
            self.scan.advance(&mut page);
            self.open = Some(open);
            Ok(page)
        })
    }
}

impl Drop for Open<'_> {
    fn drop(&mut self) {
        self.host.streams.0.borrow_mut().remove(&self.id);
        self.host.inbox().push(WorkerInput::Driver(Input::Stream(self.id, StreamInput::Cancel)));
    }
}
