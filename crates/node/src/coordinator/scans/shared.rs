//! What the readers and producers of a worker share: their actions for the coordinator, and their counters.

use std::collections::VecDeque;

use bytes::Bytes;
use ringfort_proto::{ProducerId, StreamId, StreamMessage};
use ringfort_request::{Context, List, StreamEvent};
use ringfort_types::{Key, Monotonic, NodeNumber, ShardId};

use crate::guard::NodeGuards;

/// Shards, grouped by the node that should produce their keys.
pub(in crate::coordinator) type Leaders = Vec<(NodeNumber, Vec<ShardId>)>;

/// Identifies a producer by the node of its reader, and by the id that the reader has assigned.
pub(super) type ProducerKey = (NodeNumber, ProducerId);

/// A page that is being read.
#[derive(Debug)]
pub(in crate::coordinator) struct PageRead {
    pub(super) key: ProducerKey,
    pub(super) after: Option<Key>,
    pub(super) began: Monotonic,
}

impl PageRead {
    /// The node of the reader.
    pub(in crate::coordinator) fn reader(&self) -> NodeNumber {
        self.key.0
    }
}

/// The scans of a worker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScanStats {
    /// Scans that clients read.
    pub readers: u64,
    /// Parts of scans that this worker produces.
    pub producers: u64,
    /// Bytes that were read ahead.
    pub bytes: u64,
    /// Items that other nodes have sent.
    pub items_received: u64,
    /// Parts that another node did not continue, and that were opened again here.
    pub taken_over: u64,
    /// How often a scan has given up what it had read ahead.
    pub rests: u64,
}

/// What the coordinator has to do.
#[derive(Debug)]
pub(in crate::coordinator) enum Action {
    /// Send a message to another node, or pass it to [`Scans::handle_message`](super::Scans::handle_message).
    Send(NodeNumber, ProducerId, StreamMessage),
    /// Ask all workers for the leaders of the shards that may have keys with a prefix.
    Locate { stream: StreamId, prefix: Bytes, is_stale: bool },
    /// Read a page, and pass it to [`Scans::handle_page`](super::Scans::handle_page).
    Read(Box<(PageRead, Context, List, Vec<ShardId>)>),
    /// Pass this to the host.
    Event(StreamId, StreamEvent),
}

/// What readers and producers share.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) node: NodeNumber,
    pub(super) workers: usize,
    pub(super) guards: NodeGuards,
    pub(super) stats: ScanStats,
    pub(super) actions: VecDeque<Action>,
}
