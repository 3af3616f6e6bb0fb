//! The scans of a gateway: a stream from one node. Whatever interrupts it, it is opened again at its position, on any node.
//!
//! A node may answer with a page instead, for example over HTTP/2. That is a stream of one item.
//!
//! Sources: `docs/formats/gateway.md`; RFD 22.

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use ringfort_request::{Consistency, List, Page, Scan};
use ringfort_types::{Code, Refusal};
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, timeout_at};

use crate::calls::envelope::Envelope;
use crate::calls::requests::Requester;
use crate::client::is_success;
use crate::encoding::answer::Answer;
use crate::encoding::list_wire::page_of;
use crate::encoding::protobuf;
use crate::endpoint::Endpoint;
use crate::execution::attempt::CHECK_INTERVAL;
use crate::gateway::Gateway;
use crate::generated::StreamEvent;
use crate::generated::stream_event::Event;
use crate::options::Bounds;
use crate::transport::events::{self, Events};

/// The most streams of a gateway, each with a connection of its own. Further scans read page by page.
pub(crate) const STREAMS_MAX: usize = 64;

/// The keys of a listing, in pages; see [`Gateway::scan`].
#[must_use = "a scan sends no request until it is read"]
pub struct GatewayScan<'a> {
    gateway: &'a Gateway,
    scan: Scan,
    open: Option<Open<'a>>,
}

/// A stream that is under way.
struct Open<'a> {
    events: Box<Events>,
    endpoint: Endpoint,
    _place: SemaphorePermit<'a>,
}

impl Gateway {
    /// Lists at most `keys_max` keys; at least one. The limits of `list` apply to pages that are read one by one. The items of a stream
    /// have up to 1,000 keys, and end with the key that reaches 256 KiB.
    pub fn scan(&self, list: List, keys_max: u64) -> GatewayScan<'_> {
        let scan = Scan { list, keys_max: keys_max.max(1) };
        GatewayScan { gateway: self, scan, open: None }
    }
}

impl GatewayScan<'_> {
    /// Returns the next page. The one without `more` is the last. No key is lost by an error, or if the future is dropped.
    ///
    /// # Errors
    /// As for [`Gateway::list`].
    pub async fn next(&mut self, envelope: Envelope<'_>) -> Result<Page, Refusal> {
        let envelope = envelope.with_max_staleness(self.scan.list.max_staleness);
        let requester = self.gateway.client.requester_for(envelope);
        let mut page = match self.continue_stream(requester.bounds).await? {
            Some(page) => page,
            None => self.open_stream(&requester).await?,
        };
        self.scan.advance(&mut page);
        if let Some(Open { events, endpoint, .. }) = self.open.take_if(|_| !page.more)
            && let Some(routing) = &self.gateway.client.routing
        {
            // The page does not wait for the end of the body.
            let routing = Arc::clone(routing);
            tokio::spawn(async move {
                if let Some(connection) = events.finish().await {
                    routing.give_back(&endpoint, connection);
                }
            });
        }
        Ok(page)
    }

    /// The next item of the open stream. `None`: it has to be opened. That request also finds out whether the cause of an end persists.
    async fn continue_stream(&mut self, bounds: Bounds) -> Result<Option<Page>, Refusal> {
        let Some(mut open) = self.open.take() else { return Ok(None) };
        let client = &self.gateway.client;
        let message = {
            let arrivals = client.shared.arrivals.as_ref();
            let mut next = pin!(open.events.next(arrivals, bounds.answer_bytes_max));
            loop {
                let wake = bounds.deadline.min(Instant::now() + CHECK_INTERVAL);
                match timeout_at(wake, &mut next).await {
                    Ok(message) => break message.ok(),
                    Err(_) if wake == bounds.deadline => {
                        let detail = format!("{} did not continue the scan in time", open.endpoint);
                        return Err(Refusal::new(Code::Timeout, detail));
                    }
                    Err(_)
                        if client.routing.as_ref().is_some_and(|of| of.hangs(&open.endpoint)) =>
                    {
                        break None;
                    }
                    Err(_) => {}
                }
            }
        };
        let page = message.and_then(|message| item_of(message).ok());
        self.open = page.is_some().then_some(open);
        Ok(page)
    }

    async fn open_stream(&mut self, requester: &Requester<'_>) -> Result<Page, Refusal> {
        let Gateway { client, pages, streams } = self.gateway;
        let list = self.scan.next_page();
        let Some(mut call) = requester.list_call(&pages.query(&list)?, list.reverse) else {
            let staleness_ms = (list.consistency == Consistency::Stale).then_some(0);
            return Ok(Page { staleness_ms, ..Page::default() });
        };
        let may_stream = list.consistency == Consistency::Linearizable && !list.reverse;
        let place = streams.try_acquire().ok().filter(|_| may_stream);
        if place.is_some() {
            protobuf::offer_stream(&mut call, self.scan.keys_max);
        }
        let answer = client.execute_for(requester.bounds, None, &call, is_success).await?;
        let decode = |answer: &Answer| match events::is_stream(&answer.headers) {
            true => item_of(answer.body.clone()),
            false => page_of(answer).map(|(page, age)| pages.cut(&list, page, age)),
        };
        let page = client.decode(&call, &answer, decode)?;
        let Answer { rest, endpoint, .. } = answer;
        self.open = rest.zip(place).map(|(events, place)| Open { events, endpoint, _place: place });
        Ok(page)
    }
}

/// The item in a message. An end is an error.
fn item_of(message: Bytes) -> Result<Page, String> {
    match StreamEvent::decode(message).map_err(|error| error.to_string())?.event {
        Some(Event::Page(page)) if page.more && page.items.is_empty() => {
            Err("an item of the stream has no key".into())
        }
        Some(Event::Page(page)) => {
            Ok(Page { items: protobuf::items(page.items)?, more: page.more, staleness_ms: None })
        }
        Some(Event::End(end)) => Err(end.detail),
        None => Err("a message of the stream is of an unknown kind".into()),
    }
}
