//! The streams that the connections of one worker's thread read from its driver.

use ringfort_api::{LocalFuture, Stream};
use ringfort_listener::clock;
use ringfort_node::{Input, ScanInput, StreamId};
use ringfort_request::{Code, Context, Credit, Page, Refusal, Scan, aged};
use tokio::sync::mpsc::UnboundedReceiver;

use crate::shell::worker::host::{Host, WorkerInput};
use crate::shell::worker::stream_queues::Arrived;
use crate::shell::worker::unavailable::explained_listing;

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
        host.last_read.set(clock::now());
        let id = host.with_driver(|driver| driver.open_scan(clock::now(), context, scan))?;
        let queue = host.streams.open(id);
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
            self.host.handle(Input::Scan(open.id, ScanInput::Credit(open.credit)));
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
        self.host.streams.close(self.id);
        self.host.inbox().push(WorkerInput::Driver(Input::Scan(self.id, ScanInput::Cancel)));
    }
}
