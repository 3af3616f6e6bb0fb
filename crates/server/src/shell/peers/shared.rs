//! What the links and the accepted connections of one thread share: the host behind them, their options, and their state.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringfort_cluster::DialOutcome;
use ringfort_proto::peer::{Frame, Refused};
use ringfort_types::NodeNumber;
use tokio::sync::{Notify, OwnedSemaphorePermit, watch};

use super::accepted_starts::AcceptedStarts;
use super::directory::Directory;
use super::duplicate_status::DuplicateStatus;
use super::hello::{Channel, Hello};
use super::lineage::SharedLedger;
use super::notes::PeerNotes;
use super::queue::Bounds;
use super::stats::AcceptStats;
use super::tls::PeerTls;
use crate::fatal;

/// Time from the end of the handshake to the answer of a question of formation.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// The host of a thread's links. Called on that thread; may call [`PeerLinks`](super::PeerLinks) in turn.
pub(crate) trait PeerHost {
    /// Whether a node may connect; [`Directory::admit`] decides by the directory. With TLS its certificate names the node id of
    /// the hello. Called again for each connection when the directory changes.
    ///
    /// # Errors
    /// Why not, for that node's log.
    fn admit(&self, hello: &Hello) -> Result<(), Refused>;

    /// A frame has arrived. Frames of one connection come in order; a node may have several connections for a channel.
    fn handle_frame(&self, received: Received);

    /// A node has connected to this thread. Links of other threads need not wait to dial it again
    /// ([`PeerLinks::nudge`](super::PeerLinks::nudge)).
    fn handle_accepted(&self, node: NodeNumber);

    /// A link is connected.
    fn handle_up(&self, node: NodeNumber, channel: Channel);

    /// A link broke, or could not be made. No frame that it took before this call will be sent any more, and it takes none until
    /// [`Self::handle_up`].
    fn handle_down(&self, node: NodeNumber, channel: Channel, loss: Loss);

    /// This process must end. A node has refused it as an outdated copy, or every node that answers has refused it because of another
    /// start of its node, for as long as [`PeerOptions::duplicate_max`].
    fn handle_duplicate(&self, refused: &Refused);

    /// A direct dial of a member, or a probe, has ended.
    fn handle_dialled(&self, _node: NodeNumber, _outcome: DialOutcome) {}

    /// This node has refused a tunnel between two members, because it relays too many.
    fn handle_relay_full(&self, _from: NodeNumber, _to: NodeNumber) {}

    /// A member has refused this node because it was removed from the cluster.
    fn handle_removed(&self) {}

    /// Answers a question of formation. Without an answer the connection is closed.
    fn answer(&self, from: &Hello, question: Bytes)
    -> Pin<Box<dyn Future<Output = Option<Bytes>>>>;
}

/// What became of the frames that a broken link had taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    /// None of those taken since the link was last down has left this node.
    NotSent,
    /// Any of them may have arrived.
    InDoubt,
}

/// A frame from another node.
#[derive(Debug)]
pub(crate) struct Received {
    pub(crate) from: NodeNumber,
    pub(crate) channel: Channel,
    /// Its keys, values and payloads are slices of the buffer that was read, of 64 KiB or more: copy what is kept for long.
    pub(crate) frame: Frame,
    /// To be held for as long as the frame is.
    pub(crate) permit: WindowPermit,
}

/// The part of a connection's window that a frame takes. While it is held, that much less is read from the connection.
#[derive(Debug)]
pub(crate) struct WindowPermit(
    #[expect(dead_code, reason = "it is there to be dropped")] OwnedSemaphorePermit,
);

impl WindowPermit {
    pub(super) fn new(permit: OwnedSemaphorePermit) -> Self {
        Self(permit)
    }
}

/// Bounds of a thread's links.
#[derive(Clone, Debug)]
pub(crate) struct PeerOptions {
    /// Time for the handshake of an accepted connection.
    pub(crate) handshake_timeout: Duration,
    /// Time for a dial, handshake included.
    pub(crate) dial_timeout: Duration,
    /// Connections accepted at once.
    pub(crate) connections_max: usize,
    /// Whether this node takes part in tunnels, as their relay or as one of their ends.
    pub(crate) allows_tunnels: bool,
    /// Bytes of frames of one connection that are handled at once; a longer frame is handled alone.
    pub(crate) window_bytes: u32,
    /// Frames in a link's queue.
    pub(crate) queue_frames_max: usize,
    /// Bytes in a link's queue from which on it takes no further frame; the last one may add 32 MiB.
    pub(crate) queue_bytes_max: usize,
    /// A frame with requests goes on the connection for consensus while no more bytes than this wait there, its own included:
    /// Raft waits for at most that much, and the node pays for fewer writes.
    pub(crate) along_bytes_max: usize,
    /// Time to find out which start of a node answers at an address, handshake included. It is a part of the handshake that waits
    /// for the result.
    pub(crate) start_timeout: Duration,
    /// An accepted start of a node that was silent for longer is replaced by another, unless it answers when it is dialled:
    /// three times the interval of a node's messages.
    pub(crate) silence_max: Duration,
    /// How long this process goes on dialling while every node that answers refuses it as a duplicate: longer than other nodes take to
    /// notice that an earlier start has ended.
    pub(crate) duplicate_max: Duration,
    /// Clones of the options share it.
    pub(crate) duplicate_status: DuplicateStatus,
    /// Clones of the options share it.
    pub(crate) ledger: SharedLedger,
    /// What has been logged about other nodes. Clones of the options share it.
    pub(crate) notes: PeerNotes,
}

impl Default for PeerOptions {
    fn default() -> Self {
        Self {
            handshake_timeout: Duration::from_secs(5),
            dial_timeout: Duration::from_secs(5),
            connections_max: 4096,
            allows_tunnels: false,
            window_bytes: 8 << 20,
            queue_frames_max: 4096,
            queue_bytes_max: 16 << 20,
            along_bytes_max: 32 << 10,
            start_timeout: Duration::from_secs(2),
            silence_max: Duration::from_secs(3),
            duplicate_max: Duration::from_secs(10),
            duplicate_status: DuplicateStatus::default(),
            ledger: SharedLedger::default(),
            notes: PeerNotes::default(),
        }
    }
}

impl PeerOptions {
    pub(super) fn bounds(&self) -> Bounds {
        Bounds { frames_max: self.queue_frames_max, bytes_max: self.queue_bytes_max }
    }
}

/// What all connections of a thread share.
pub(super) struct Shared {
    pub(super) directory: watch::Sender<Arc<Directory>>,
    /// The relay that the host has chosen for each node that is not dialled directly.
    pub(super) relays: watch::Sender<BTreeMap<NodeNumber, NodeNumber>>,
    pub(super) tls: Option<Arc<PeerTls>>,
    host: Rc<dyn PeerHost>,
    pub(super) options: PeerOptions,
    accepted: Cell<AcceptStats>,
    pub(super) starts: AcceptedStarts,
    /// Wakes the links to a node that wait to dial it again.
    nudges: RefCell<BTreeMap<NodeNumber, Rc<Notify>>>,
}

impl Shared {
    pub(super) fn new(
        directory: Arc<Directory>,
        tls: Option<Arc<PeerTls>>,
        host: Rc<dyn PeerHost>,
        options: PeerOptions,
    ) -> Self {
        Self {
            directory: watch::Sender::new(directory),
            relays: watch::Sender::default(),
            tls,
            host,
            options,
            accepted: Cell::default(),
            starts: AcceptedStarts::default(),
            nudges: RefCell::default(),
        }
    }

    pub(super) fn directory(&self) -> Arc<Directory> {
        Arc::clone(&self.directory.borrow())
    }

    /// The hello that this node sends on a connection.
    pub(super) fn hello(&self, channel: Channel, to: NodeNumber) -> Hello {
        let directory = self.directory.borrow();
        let own = &directory.own;
        let meant = directory.peers.get(&to).filter(|_| channel != Channel::Formation);
        Hello {
            cluster: own.cluster,
            node_id: own.node_id.clone(),
            incarnation: own.incarnation,
            boot_id: own.boot_id,
            number: own.number,
            channel,
            to,
            version: own.version.clone(),
            recovery: own.recovery,
            lineage: self.options.ledger.with(|ledger| ledger.lineage().clone()),
            to_id: meant.map(|peer| peer.node_id.clone()),
            is_refused: false,
        }
    }

    /// Calls the host. A panic in it ends the process; the runtime would catch it and go on.
    pub(super) fn call<T>(&self, call: impl FnOnce(&dyn PeerHost) -> T) -> T {
        fatal::guard(|| call(&*self.host))
    }

    /// Wakes the links to a node, which can be reached again.
    pub(super) fn nudge(&self, node: NodeNumber) {
        if let Some(nudge) = self.nudges.borrow().get(&node) {
            nudge.notify_waiters();
        }
    }

    /// Notified when the links to a node should dial it again without a wait.
    pub(super) fn nudge_of(&self, node: NodeNumber) -> Rc<Notify> {
        Rc::clone(self.nudges.borrow_mut().entry(node).or_default())
    }

    pub(super) fn count_accepted(&self, change: impl FnOnce(&mut AcceptStats)) {
        let mut stats = self.accepted.get();
        change(&mut stats);
        self.accepted.set(stats);
    }

    pub(super) fn accept_stats(&self) -> AcceptStats {
        self.accepted.get()
    }
}
