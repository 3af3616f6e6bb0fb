//! One connection to one node for one channel, kept up.
//!
//! ```text
//!            first frame            accepted
//!               │                      │
//!               ▼                      ▼
//!            Dialling ─────────────▶  Up
//!               │ fails                │ breaks
//!               ▼                      ▼
//!            Unreachable ◀─────────────┘      dials again and again, until accepted: Up
//! ```
//!
//! Frames are taken while dialling for the first time and while up. What is not written when the link goes down is dropped.
//!
//! When the node's [`Path`] changes, the old connection carries frames until the dial on the new path has ended. The link then goes down
//! and up in one step. A gap for the three handshakes of a tunnel could outlast a lease, and cause an early election.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::time::Duration;

use ringfort_cluster::DialOutcome;
use ringfort_proto::peer::Frame;
use ringfort_request::Backoff;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::accepted_starts::StartConnection;
use super::connection::{Connection, ends, reset_on_drop, revoked};
use super::dial::{Dial, DialError};
use super::directory::Peer;
use super::duplicate_status::{DuplicateStatus, LinkStatus};
use super::duplicates::dial_start;
use super::hello::RefusalCode;
use super::paths::Path;
use super::queue::{Overflow, Queue};
use super::shared::{Loss, Shared};
use super::stats::{LinkKey, LinkStats};
use super::tcp_counters::Ends;

/// The pauses between dials.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));

/// A frame that was not taken: nothing of it was or will be sent.
#[derive(Debug)]
pub(crate) struct Unsent {
    pub(crate) frame: Box<Frame>,
    pub(crate) why: WhyUnsent,
}

/// Why a frame was not taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WhyUnsent {
    /// The directory has no such node, or the channel carries no frames.
    Unknown,
    /// The last attempt to reach the node failed, or its connection has just broken.
    Unreachable,
    /// A node refuses this process as a duplicate.
    Duplicate,
    /// The node takes frames more slowly than they come.
    Full,
    /// The frame is longer than 32 MiB.
    TooLarge,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Dialling,
    Up,
    Unreachable,
}

/// The result of a dial, with the path that it took.
type Dialled = (Path, Result<(Connection, StartConnection), DialError>);

pub(super) struct Link {
    pub(super) key: LinkKey,
    pub(super) peer: Peer,
    /// The ends of the connection, while the link is up without a relay.
    pub(super) direct: Cell<Option<Ends>>,
    state: Cell<State>,
    queue: RefCell<Queue>,
    /// Whether anything was written since the link was last down.
    has_written: Cell<bool>,
    stats: Cell<LinkStats>,
    wake: Notify,
    nudge: Rc<Notify>,
    task: RefCell<Option<AbortHandle>>,
    process: DuplicateStatus,
    status: LinkStatus,
}

impl Link {
    /// Starts dialling.
    pub(super) fn start(key: LinkKey, peer: Peer, shared: &Rc<Shared>) -> Rc<Self> {
        let link = Rc::new(Self {
            key,
            peer,
            direct: Cell::new(None),
            state: Cell::new(State::Dialling),
            queue: RefCell::new(Queue::new(shared.options.bounds())),
            has_written: Cell::new(false),
            stats: Cell::default(),
            wake: Notify::new(),
            nudge: shared.nudge_of(key.0),
            task: RefCell::default(),
            status: shared.options.duplicate_status.for_link(),
            process: shared.options.duplicate_status.clone(),
        });
        let run = run(Rc::clone(&link), Rc::clone(shared));
        let task = tokio::task::spawn_local(run);
        *link.task.borrow_mut() = Some(task.abort_handle());
        link
    }

    pub(super) fn send(&self, frame: Frame) -> Result<(), Unsent> {
        let taken = match self.state.get() {
            _ if self.process.is_suspected() => Err(WhyUnsent::Duplicate),
            State::Unreachable => Err(WhyUnsent::Unreachable),
            State::Dialling | State::Up => {
                self.queue.borrow_mut().push(&frame).map_err(|overflow| match overflow {
                    Overflow::Full => WhyUnsent::Full,
                    Overflow::TooLarge => WhyUnsent::TooLarge,
                })
            }
        };
        match taken {
            Ok(()) => {
                // The writer runs once the turn that sends has ended, and takes all that the turn sent.
                self.wake.notify_one();
                Ok(())
            }
            Err(why) => {
                self.count(|stats| stats.unsent += 1);
                Err(Unsent { frame: Box::new(frame), why })
            }
        }
    }

    /// Takes a frame of another channel, if the link is up and no more bytes than this wait with it.
    pub(super) fn take_along(&self, frame: &Frame, bytes_max: usize) -> bool {
        let is_up = self.state.get() == State::Up && !self.process.is_suspected();
        let taken = is_up && self.queue.borrow_mut().push_along(frame, bytes_max);
        if taken {
            self.wake.notify_one();
        }
        taken
    }

    /// Ends the link for good.
    pub(super) fn close(&self, shared: &Shared) {
        self.abort();
        self.go_down(shared);
    }

    /// Bytes that wait or are being written.
    pub(super) fn queue_bytes(&self) -> usize {
        self.queue.borrow().bytes()
    }

    pub(super) fn stats(&self) -> LinkStats {
        let queue = self.queue.borrow();
        LinkStats {
            is_up: self.state.get() == State::Up,
            queue_frames: queue.frames(),
            queue_bytes: queue.bytes(),
            ..self.stats.get()
        }
    }

    /// Ends the link without a call of the host.
    pub(super) fn abort(&self) {
        if let Some(task) = self.task.borrow_mut().take() {
            task.abort();
        }
    }

    fn count(&self, change: impl FnOnce(&mut LinkStats)) {
        let mut stats = self.stats.get();
        change(&mut stats);
        self.stats.set(stats);
    }

    fn go_up(&self, shared: &Shared, path: &Path) {
        self.state.set(State::Up);
        self.count(|stats| {
            stats.connects += 1;
            stats.is_relayed = path.relay().is_some();
        });
        if shared.options.notes.is_over(self.key.0) {
            let relay = path.relay().map(|relay| relay.node_id.as_str());
            tracing::info!(node = %self.peer.node_id, address = self.peer.address, relay, "another node is reached again");
        }
        let (node, channel) = self.key;
        shared.call(|host| host.handle_up(node, channel));
    }

    /// Drops what was not written, and calls the host if the link was up or frames are lost.
    fn go_down(&self, shared: &Shared) {
        let before = self.state.replace(State::Unreachable);
        self.direct.set(None);
        let dropped = self.queue.borrow_mut().clear();
        self.count(|stats| {
            stats.lost += dropped as u64;
            stats.is_relayed = false;
        });
        let loss = if self.has_written.take() { Loss::InDoubt } else { Loss::NotSent };
        if before == State::Up || dropped > 0 {
            let (node, channel) = self.key;
            shared.call(|host| host.handle_down(node, channel, loss));
        }
    }

    /// Dials on the current path, and begins again if the path changes meanwhile.
    async fn dial(&self, shared: &Shared) -> Dialled {
        let (node, channel) = self.key;
        loop {
            let (path, hello) = (Path::to(shared, node), shared.hello(channel, node));
            let dial = Dial {
                address: &self.peer.address,
                tls: shared.tls.as_deref(),
                hello: &hello,
                timeout: shared.options.dial_timeout,
            };
            tokio::select! {
                biased;
                () = path.outdated(shared, node) => {}
                result = Box::pin(dial_start(shared, &path, dial)) => return (path, result),
            }
        }
    }

    /// Sends until the connection ends, or may be used no longer. If a change of the path ends it, returns the dial on the new path.
    async fn serve(
        &self,
        shared: &Shared,
        path: &Path,
        mut connection: Connection,
        start: &StartConnection,
    ) -> Option<Dialled> {
        self.direct.set(ends(&connection).filter(|_| path.relay().is_none()));
        self.go_up(shared, path);
        let moved = async {
            path.outdated(shared, self.key.0).await;
            self.dial(shared).await
        };
        let revoked = revoked(shared.tls.as_deref(), &connection);
        let end = tokio::select! {
            biased;
            () = start.replaced() => io::Error::other("another start of the node is connected"),
            () = self.process.suspected() => io::Error::other("another node refuses this process as a duplicate"),
            () = revoked => io::Error::other("the node's certificate is revoked, or that of its relay"),
            dialled = moved => {
                reset_on_drop(&connection);
                return Some(dialled);
            }
            end = self.pump(&mut connection) => end,
        };
        let (node_id, channel) = (&self.peer.node_id, self.key.1.as_str());
        tracing::info!(node = %node_id, channel, "a connection to another node ended: {end}");
        None
    }

    /// Handles a dial that failed.
    fn handle_failure(&self, shared: &Shared, error: &DialError) {
        let refused = matches!(error, DialError::Refused(_));
        self.count(|stats| {
            stats.dials_failed += 1;
            stats.refusals += u64::from(refused);
        });
        self.report(shared, error);
        if matches!(error, DialError::Refused(why) if why.code == RefusalCode::RemovedNode.as_str())
        {
            shared.call(|host| host.handle_removed());
        }
        match error {
            DialError::Refused(refused) if refused.code == RefusalCode::DuplicateNode.as_str() => {
                if self.status.refused(Instant::now()) >= shared.options.duplicate_max {
                    shared.call(|host| host.handle_duplicate(refused));
                }
            }
            DialError::Refused(refused) if refused.code == RefusalCode::OutdatedCopy.as_str() => {
                self.status.refused(Instant::now());
                shared.call(|host| host.handle_duplicate(refused));
            }
            _ => self.status.unknown(),
        }
    }

    /// Writes what is queued, until the connection ends. Gives the reason.
    async fn pump(&self, connection: &mut Connection) -> io::Error {
        let mut unexpected = [0];
        loop {
            let read = tokio::select! {
                biased;
                () = self.wake.notified() => None,
                read = connection.read(&mut unexpected) => Some(read),
            };
            match read {
                None => {}
                Some(Ok(0)) => return io::Error::other("the other side closed it"),
                Some(Ok(_)) => return io::Error::other("it carried bytes in the wrong direction"),
                Some(Err(error)) => return error,
            }
            if let Err(error) = self.write(connection).await {
                return error;
            }
        }
    }

    async fn write(&self, connection: &mut Connection) -> io::Result<()> {
        loop {
            let Some(batch) = self.queue.borrow_mut().take() else {
                return Ok(());
            };
            self.has_written.set(true);
            connection.write_all(&batch.bytes).await?;
            connection.flush().await?;
            self.count(|stats| {
                stats.frames += batch.frames as u64;
                stats.bytes += batch.bytes.len() as u64;
                stats.writes += 1;
            });
            self.queue.borrow_mut().written(batch);
        }
    }

    fn report(&self, shared: &Shared, error: &DialError) {
        let Peer { node_id, address, .. } = &self.peer;
        let text = format!("{node_id} cannot be reached at {address}: {error}");
        if shared.options.notes.is_due(std::time::Instant::now(), self.key.0, &text) {
            tracing::warn!("{text}");
        } else {
            tracing::debug!("{text}");
        }
    }
}

/// Keeps a link up for as long as it is wanted.
async fn run(link: Rc<Link>, shared: Rc<Shared>) {
    let mut pause = Duration::ZERO;
    let mut moved = None;
    loop {
        // Registered before the dial: the node may come back while the dial fails.
        let nudged = link.nudge.notified();
        let (path, result) = match moved.take() {
            Some(dialled) => dialled,
            None => link.dial(&shared).await,
        };
        if path.relay().is_none() {
            let outcome =
                result.as_ref().map_or_else(DialError::outcome, |_| DialOutcome::Connected);
            shared.call(|host| host.handle_dialled(link.key.0, outcome));
        }
        match result {
            Ok((connection, start)) => {
                link.status.accepted();
                let since = Instant::now();
                // A suspected duplicate holds no connection, so that the node may accept the other start.
                if !link.process.is_suspected() {
                    moved = link.serve(&shared, &path, connection, &start).await;
                }
                // A connection that breaks at once counts as a failed dial.
                if since.elapsed() >= BACKOFF.max {
                    pause = Duration::ZERO;
                }
            }
            Err(error) => link.handle_failure(&shared, &error),
        }
        link.go_down(&shared);
        if moved.is_some() {
            pause = Duration::ZERO;
            continue;
        }
        pause = BACKOFF.after(pause);
        // Without random bytes the waits are not spread, which is harmless.
        let wait = Backoff::jittered(pause, getrandom::u64().unwrap_or(0));
        tokio::select! {
            () = tokio::time::sleep(wait) => {}
            () = nudged => {}
            () = path.outdated(&shared, link.key.0) => pause = Duration::ZERO,
        }
    }
}
