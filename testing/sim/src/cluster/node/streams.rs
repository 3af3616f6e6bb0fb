//! The streams that clients read from a process. A request for the next item gives the credit for the previous one back, as in the server.

use std::collections::VecDeque;

use ringfort_node::{Input, ScanInput, ScanStats, StreamId};
use ringfort_request::{Context, Credit, List, Scan, StreamEvent};
use ringfort_types::{Key, Monotonic};

use super::{ClusterNode, Outputs, Reply};
use crate::cluster::report::Violation;

/// A client's request for the next item of its stream.
#[derive(Debug)]
pub(super) struct NextItem {
    pub(super) client: usize,
    pub(super) request: u64,
    /// The client's call. The stream of another one is cancelled.
    pub(super) call: u64,
    pub(super) context: Context,
    pub(super) list: List,
}

#[derive(Debug)]
pub(super) struct ClientStream {
    worker: usize,
    id: StreamId,
    call: u64,
    /// Behind the items that the client was sent.
    position: Option<Key>,
    /// Behind all items of the driver.
    newest: Option<Key>,
    credit: Credit,
    /// The credit to give with the next request.
    to_grant: u64,
    events: VecDeque<StreamEvent>,
    /// The request that waits for an event.
    request: Option<u64>,
}

impl ClusterNode {
    /// The streams of each worker.
    pub(in crate::cluster) fn scan_stats(&self) -> impl Iterator<Item = ScanStats> {
        self.drivers.iter().map(ringfort_node::Driver::scan_stats)
    }

    pub(super) fn handle_next_item(
        &mut self,
        worker: usize,
        now: Monotonic,
        NextItem { client, request, call, context, list }: NextItem,
        out: &mut Outputs,
    ) {
        let continues = |stream: &ClientStream| {
            stream.call == call && stream.position == list.after && stream.request.is_none()
        };
        let mut stream = match self.streams.remove(&client) {
            Some(stream) if continues(&stream) => stream,
            other => {
                if let Some(stream) = other {
                    self.tell(now, &stream, ScanInput::Cancel);
                }
                let (position, to_grant) = (list.after.clone(), list.bytes_max as u64);
                let scan = Scan { list, keys_max: u64::MAX };
                let id = match self.drivers[worker].open_scan(now, &context, scan) {
                    Ok(id) => id,
                    Err(refusal) => return out.replies.push((client, request, refused(refusal))),
                };
                let (newest, credit, events) =
                    (position.clone(), Credit::default(), VecDeque::new());
                let request = None;
                ClientStream {
                    worker,
                    id,
                    call,
                    position,
                    newest,
                    credit,
                    to_grant,
                    events,
                    request,
                }
            }
        };
        stream.request = Some(request);
        stream.credit.grant(stream.to_grant);
        self.tell(now, &stream, ScanInput::Credit(stream.to_grant));
        self.streams.insert(client, stream);
        self.answer_stream(client, out);
    }

    pub(super) fn handle_stream_event(
        &mut self,
        id: StreamId,
        event: StreamEvent,
        out: &mut Outputs,
    ) {
        let Some((client, stream)) = self.streams.iter_mut().find(|(_, stream)| stream.id == id)
        else {
            return;
        };
        let broken = |name| Some(Violation { name, what: format!("{event:?} in {stream:?}") });
        match &event {
            StreamEvent::Item(_) if !stream.credit.is_left() => {
                out.violation = broken("streams_keep_to_their_credit");
            }
            StreamEvent::End { position, .. } if *position != stream.newest => {
                out.violation = broken("streams_end_with_their_position");
            }
            StreamEvent::Item(page) => {
                stream.credit.spend(page);
                stream.newest = page.items.last().map(|item| item.key.clone());
            }
            StreamEvent::End { .. } => {}
        }
        stream.events.push_back(event);
        let client = *client;
        self.answer_stream(client, out);
    }

    fn answer_stream(&mut self, client: usize, out: &mut Outputs) {
        let Some(stream) = self.streams.get_mut(&client) else { return };
        let Some(request) = stream.request.take_if(|_| !stream.events.is_empty()) else { return };
        let reply = match stream.events.pop_front().expect("there is an event") {
            StreamEvent::Item(page) => {
                stream.to_grant = Credit::cost(&page);
                stream.position = page.items.last().map(|item| item.key.clone());
                Reply { results: Ok(Vec::new()), staleness_ms: None, page: Some(page), other: None }
            }
            StreamEvent::End { refusal, .. } => refused(refusal),
        };
        if reply.page.as_ref().is_none_or(|page| !page.more) {
            self.streams.remove(&client);
        }
        out.replies.push((client, request, reply));
    }

    fn tell(&mut self, now: Monotonic, stream: &ClientStream, input: ScanInput) {
        let input = Input::Scan(stream.id, input);
        self.drivers[stream.worker].handle(now, input).expect("only a disk can fail");
    }
}

fn refused(refusal: ringfort_request::Refusal) -> Reply {
    Reply { results: Err(refusal), staleness_ms: None, page: None, other: None }
}
