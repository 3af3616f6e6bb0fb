//! Accepts Redis connections on a worker's thread, and does the periodic work for all of them.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ringfort_api::Serving;
use ringfort_auth::Peer;
use ringfort_listener::accept::{self, REFUSED_TIMEOUT, Slot};
use ringfort_listener::handshake::{handshake, peer_of};
use ringfort_listener::limits::ConnectionSlots;
use ringfort_listener::log_throttle::LogThrottle;
use ringfort_listener::{clock, connections};
use ringfort_redis::connection::Sessions;
use ringfort_redis::tracking::Escort;
use ringfort_tls::Acceptor;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::io::{InspectReader, InspectWriter};
use tokio_util::sync::CancellationToken;

use super::clients::{Addresses, Description};
use super::leader::Leaders;
use super::login::Login;
use super::pubsub::relay;
use super::session::Session;
use super::socket::{Overdraft, Reader, Socket, Writer};
use super::{census, commands, sentinels, tracking};
use crate::phase::{Phase, reached};
use crate::services::handles::{CommandHandles, HasRedis, Shards, Watches};

/// How often answers are released, and idle connections are checked for revocations.
const TICK: Duration = Duration::from_millis(500);
/// How long a closed connection waits for the client to close its side.
const LINGER_TIME: Duration = Duration::from_secs(1);
/// A node that stops waits this long for the next reply on each connection. It also goes on taking the commands of a pipeline for this long,
/// because a client would repeat a half-answered pipeline whole.
const PIPELINE_TIME: Duration = Duration::from_secs(2);

static FULL: LogThrottle = LogThrottle::new();

/// What a client gets that does not use TLS on a port with TLS.
const NOT_TLS: &str =
    "-ERR this port uses TLS: use rediss:// instead of redis://, or the option --tls\r\n";

/// The socket of `listen.redis`, for one worker.
pub(crate) struct RedisListener {
    pub(crate) socket: std::net::TcpListener,
    /// `None`: plain text.
    pub(crate) tls: Option<Acceptor>,
    /// Random numbers, from which the ids of sessions and of requests follow.
    pub(crate) session_seed: u64,
    pub(crate) request_seed: u64,
}

/// What the connections of a worker share.
struct Service<S, B> {
    shell: Rc<S>,
    leaders: Rc<Leaders<S, B>>,
    sessions: RefCell<Sessions>,
    /// Wakes the task that releases answers.
    releases: Notify,
    overdraft: Overdraft,
    tls: Option<Acceptor>,
    /// Cancelled when the node stops, and the time for the last replies is over.
    closed: CancellationToken,
}

/// Serves Redis clients until the server stops, and the last connection is closed. `backend` records their requests.
pub(crate) async fn serve(
    shell: Rc<impl CommandHandles + Shards + Watches>,
    backend: impl Serving + 'static,
    listener: RedisListener,
    slots: ConnectionSlots,
    phases: watch::Receiver<Phase>,
    stop_timeout: Duration,
) {
    let RedisListener { socket, tls, session_seed, request_seed } = listener;
    let service = Rc::new(Service {
        leaders: Rc::new(Leaders::new(&shell, backend, request_seed)),
        sessions: RefCell::new(Sessions::new(session_seed)),
        shell,
        tls: tls.map(|acceptor| acceptor.with_plain_refusal(NOT_TLS)),
        releases: Notify::new(),
        overdraft: Overdraft::default(),
        closed: CancellationToken::new(),
    });
    let (shell, mut tasks) = (&service.shell, JoinSet::new());
    shell.clients().counters.borrow_mut().connections_max = slots.served as u64;
    if shell.is_first() {
        match socket.local_addr() {
            Ok(address) => _ = shell.redis().master.listening.get_or_init(|| address),
            Err(error) => tracing::warn!(%error, "other nodes cannot name this node as a Sentinel"),
        }
        tasks.spawn_local(relay::run(Rc::clone(shell)));
        // The feeds outlast this function, because the last connections of other workers still need them.
        tokio::task::spawn_local(tracking::feeds::run(Rc::clone(shell)));
        tasks.spawn_local(sentinels::collect(Rc::clone(shell)));
        tasks.spawn_local(commands::announce_losses(Rc::clone(shell)));
        tasks.spawn_local(census::run(Rc::clone(shell), Rc::clone(&service.leaders)));
    }
    let stopping = async {
        reached(phases, Phase::Stopping).await;
        shell.clients().is_closing.set(true);
        // The node has stopped naming itself as the master, but a client that it has named itself to would not ask again.
        sleep(shell.redis().master.expects_clients_for(clock::now()).min(stop_timeout / 4)).await;
    };
    let until = async {
        tokio::select! {
            () = stopping => {}
            () = service.release_answers() => {}
            () = service.check_clients() => {}
        }
        let grace = PIPELINE_TIME.min(stop_timeout / 2);
        tasks.spawn_local(close_all(Rc::clone(shell), grace, service.closed.clone()));
    };
    let memory = shell.budget().connections();
    let serve_one = |stream, slot| {
        let service = Rc::clone(&service);
        // The next connection may be accepted before this task runs.
        let charge = memory.charge_connection(service.tls.is_some());
        async move {
            let _charge = charge;
            if let Err(error) = service.serve_one(stream, slot).await {
                tracing::debug!("a Redis connection ended early: {error}");
            }
        }
    };
    accept::accept(
        socket,
        accept::no_handoffs(),
        slots,
        (|| 0, || memory.has_room()),
        until,
        serve_one,
    )
    .await;
}

async fn close_all(shell: Rc<impl HasRedis>, grace: Duration, closed: CancellationToken) {
    sleep(grace).await;
    closed.cancel();
    shell.clients().open.borrow().values().for_each(|client| client.close());
}

impl<S: CommandHandles + Shards, B: Serving> Service<S, B> {
    async fn release_answers(&self) {
        loop {
            timeout(TICK, self.releases.notified()).await.unwrap_or(());
            let due = std::iter::from_fn(|| self.sessions.borrow_mut().poll_release(clock::now()));
            join_all(due.map(|request| self.leaders.release(request))).await;
        }
    }

    /// Wakes the connections that may have been revoked. Closes those that have known the cluster as the primary, if it has lost that
    /// role, because most clients ask their Sentinels only when they connect.
    async fn check_clients(&self) {
        loop {
            sleep(TICK).await;
            let (authenticator, now) = (self.shell.authenticator(), clock::now());
            let is_primary = !self.shell.mirror().refuses_writes();
            for client in self.shell.clients().open.borrow().values() {
                if client.is_on_primary.replace(is_primary) && !is_primary {
                    client.close();
                } else if client.login.is_outdated(authenticator, now) {
                    client.signals.wake.raise();
                }
            }
        }
    }

    async fn serve_one(&self, stream: TcpStream, slot: Slot) -> io::Result<()> {
        connections::prepare(&stream);
        let addresses = Addresses { client: stream.peer_addr()?, local: stream.local_addr()? };
        let Some((reader, mut writer, peer)) = self.open(stream).await else { return Ok(()) };
        let shell = &*self.shell;
        if slot == Slot::Refused {
            shell.clients().counters.borrow_mut().refused += 1;
            if let Some(suppressed) = FULL.due(Instant::now()) {
                tracing::warn!(
                    suppressed,
                    "limits.connections is reached, or the memory for connections is used up, and new Redis connections are refused: raise the limit or the memory, or look for clients that leave connections open"
                );
            }
            let refusal = writer.write_all(b"-ERR max number of clients reached\r\n");
            timeout(REFUSED_TIMEOUT, refusal).await??;
        }
        let mut socket = Socket::new(
            reader,
            writer,
            shell.budget().clone(),
            shell.info().inflight_bytes,
            self.overdraft.clone(),
        );
        if slot == Slot::Served && !self.closed.is_cancelled() {
            shell.clients().counters.borrow_mut().accepted += 1;
            let description = Description::new(shell.redis().ids.next(), addresses, clock::now());
            let listed = shell.clients().add(description, Login::new(peer));
            listed.client.is_on_primary.set(!shell.mirror().refuses_writes());
            let (leaders, sessions) = (&*self.leaders, &self.sessions);
            Session {
                shell,
                leaders,
                sessions,
                releases: &self.releases,
                client: &listed.client,
                has_last_reply: false.into(),
                escort: Escort::new(listed.client.id).into(),
            }
            .run(&mut socket)
            .await?;
        }
        socket.close(LINGER_TIME).await
    }

    /// `None`: the TLS handshake has failed, or has outlasted the stop of the server.
    async fn open(&self, stream: TcpStream) -> Option<(Reader, Writer, Peer)> {
        let Some(acceptor) = &self.tls else {
            let peer = peer_of(&stream);
            let (reader, writer) = stream.into_split();
            return Some((self.counted_reader(reader), self.counted_writer(writer), peer));
        };
        let (stream, peer) = tokio::select! {
            secured = handshake(acceptor, stream) => secured?,
            () = self.closed.cancelled() => return None,
        };
        let (reader, writer) = tokio::io::split(stream);
        Some((self.counted_reader(reader), self.counted_writer(writer), peer))
    }

    fn counted_reader(&self, reader: impl AsyncRead + Unpin + 'static) -> Reader {
        let shell = Rc::clone(&self.shell);
        Box::new(InspectReader::new(reader, move |bytes| {
            shell.clients().counters.borrow_mut().input_bytes += bytes.len() as u64;
        }))
    }

    fn counted_writer(&self, writer: impl AsyncWrite + Unpin + 'static) -> Writer {
        let shell = Rc::clone(&self.shell);
        Box::new(InspectWriter::new(writer, move |bytes| {
            shell.clients().counters.borrow_mut().output_bytes += bytes.len() as u64;
        }))
    }
}
