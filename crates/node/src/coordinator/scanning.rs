//! Connects the [`scans`](super::scans) of a worker with its host, its listings and other nodes.

use ringfort_proto::{StreamId, peer};
use ringfort_request::{Code, Context, List, Refusal, Scan};
use ringfort_types::{Monotonic, NodeNumber, ShardId};

use super::parts::Split;
use super::scans::{Action, PageRead, ScanInput, ScanStats};
use super::{Coordinator, Effect, Message, Purpose};
use crate::worker::Worker;

impl Coordinator {
    /// Opens a scan, as [`Driver::open_scan`](crate::Driver::open_scan) describes.
    pub(crate) fn open_scan(
        &mut self,
        now: Monotonic,
        context: &Context,
        scan: Scan,
    ) -> Result<StreamId, Refusal> {
        self.scans.open(now, context, scan)
    }

    pub(crate) fn handle_scan_input(&mut self, now: Monotonic, id: StreamId, input: ScanInput) {
        self.scans.handle_input(now, id, input);
    }

    /// Handles the messages of scans in a frame. Returns how many were malformed.
    pub(crate) fn handle_scan_messages(
        &mut self,
        now: Monotonic,
        from: NodeNumber,
        messages: Vec<peer::StreamMessage>,
    ) -> u64 {
        let mut malformed = 0;
        for wire in messages {
            match wire.try_into() {
                Ok((id, message)) => self.scans.handle_message(now, from, id, message),
                Err(_) => malformed += 1,
            }
        }
        malformed
    }

    /// Handles that messages to a node may have been lost.
    pub(crate) fn handle_loss(&mut self, now: Monotonic, node: NodeNumber) {
        self.scans.handle_loss(now, node);
    }

    pub(crate) fn handle_tick(&mut self, now: Monotonic) {
        self.scans.handle_tick(now);
        self.hub.handle_tick(now);
    }

    pub(crate) fn scan_stats(&self) -> ScanStats {
        self.scans.stats()
    }

    pub(super) fn act_for_scan(&mut self, now: Monotonic, worker: &mut Worker, action: Action) {
        match action {
            Action::Send(to, id, message) if to == worker.config.node => {
                self.scans.handle_message(now, to, id, message);
            }
            Action::Send(to, id, message) => worker.peer_access().send(to, id, message),
            Action::Locate { stream, prefix, is_stale } => {
                for to in 0..self.layout.workers {
                    self.send(to, Message::Locate { stream, prefix: prefix.clone(), is_stale });
                }
            }
            Action::Read(read) => self.read_page(now, worker, *read),
            Action::Event(id, event) => self.effects.push_back(Effect::Scan(id, Box::new(event))),
        }
    }

    fn read_page(
        &mut self,
        now: Monotonic,
        worker: &mut Worker,
        (read, context, list, shards): (PageRead, Context, List, Vec<ShardId>),
    ) {
        let refusal = if shards.iter().any(|shard| shard.0 >= self.layout.shards) {
            Some(Refusal::new(Code::Internal, "the stream names a shard that does not exist"))
        } else {
            worker
                .placement
                .refuse_anonymous(&context)
                .filter(|_| read.reader() != worker.config.node)
        };
        if let Some(refusal) = refusal {
            return self.scans.handle_page(now, read, Err(refusal));
        }
        let split = Split::of_shards(self.layout, &list, shards);
        self.scatter(now, worker, &context, split, (self.internal)());
        self.purposes.insert(self.split.last(), Purpose::Scan(read));
    }

    /// Answers which node should produce each shard of the worker that may have keys with a prefix: its leader, or else this node.
    pub(super) fn locate(
        &mut self,
        worker: &mut Worker,
        stream: StreamId,
        prefix: &[u8],
        is_stale: bool,
    ) {
        let (own, shards) = (worker.config.node, worker.shards_of(prefix));
        let at = |(leader, led): (Option<_>, _)| (leader.filter(|_| !is_stale).unwrap_or(own), led);
        let leaders = worker.peer_access().leaders(&shards).into_iter().map(at).collect();
        self.send(stream.worker().into(), Message::Located(stream, leaders));
    }
}
