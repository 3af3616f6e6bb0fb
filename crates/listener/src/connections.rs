//! The connections of clients, on a worker's thread.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use ringfort_api::{Backend, Charge, HttpApi, HttpOptions, Watchers};
use ringfort_tls::Acceptor;
use rustix::net::sockopt;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::accept::{self, REFUSED_TIMEOUT, Slot};
use crate::handshake::{handshake, peer_of};
use crate::limits::ConnectionSlots;
use crate::listeners::ClientListener;
use crate::log_throttle::LogThrottle;

/// How often the system checks that the client of an idle connection is still there.
const PROBE_INTERVAL: Duration = Duration::from_secs(60);

static FULL: LogThrottle = LogThrottle::new();

/// The steps of a stop, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stop {
    /// Answers tell clients that their connection ends. New connections are still served.
    Leaving,
    /// No connection is accepted any more.
    Closing,
}

/// Counts the open connections of a worker. Clones share the number.
#[derive(Clone, Debug, Default)]
pub struct OpenConnections(Arc<AtomicUsize>, Watchers);

impl OpenConnections {
    /// The present number.
    pub fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// The number of watches and waiting reads on them.
    pub fn watchers(&self) -> usize {
        self.1.get()
    }
}

/// Serves clients within a `LocalSet`. `reached` waits for a step of the stop. The tasks end when the last connection is closed.
pub fn serve<B: Backend, F: Future<Output = ()> + 'static>(
    backend: &Rc<B>,
    listeners: Vec<ClientListener>,
    slots: ConnectionSlots,
    open: &OpenConnections,
    reached: impl Fn(Stop) -> F + Clone + 'static,
) -> JoinSet<()> {
    let mut serving = JoinSet::new();
    for ClientListener { socket, http, tls, handoffs } in listeners {
        let watchers = open.1.with_limit(slots.watchers);
        let apis = Rc::new(Apis::new(
            backend,
            HttpOptions { watchers: watchers.clone(), ..http },
            tls,
            slots,
        ));
        let (open, reached, until) = (open.clone(), reached.clone(), reached(Stop::Closing));
        let memory = backend.budget().connections().clone();
        let has_memory = {
            let memory = memory.clone();
            move || memory.has_room()
        };
        let serve_one = move |stream, slot| {
            // The next connection may be accepted before this task runs.
            let charge = memory.charge_connection(apis.tls.is_some());
            let (leaving, closing) = (reached(Stop::Leaving), reached(Stop::Closing));
            serve_one(open.clone(), Rc::clone(&apis), (stream, slot, charge), leaving, closing)
        };
        serving.spawn_local(accept::accept(
            socket,
            handoffs,
            slots,
            (move || watchers.get(), has_memory),
            until,
            serve_one,
        ));
    }
    serving
}

/// The APIs of a listener.
struct Apis<B> {
    served: Rc<HttpApi<B>>,
    refused: Rc<HttpApi<B>>,
    tls: Option<Acceptor>,
    slots: ConnectionSlots,
}

impl<B: Backend> Apis<B> {
    fn new(
        backend: &Rc<B>,
        http: HttpOptions,
        tls: Option<Acceptor>,
        slots: ConnectionSlots,
    ) -> Self {
        let refusing = HttpOptions {
            full: Some(slots.served),
            head_timeout: REFUSED_TIMEOUT,
            // Apart from the ids of the other API.
            request_id_seed: http.request_id_seed ^ 1 << 63,
            ..http.clone()
        };
        let open = |http| Rc::new(HttpApi::new(Rc::clone(backend), http));
        Self { served: open(http), refused: open(refusing), tls, slots }
    }
}

/// Serves one connection of a worker, until the server stops.
async fn serve_one<B: Backend>(
    open: OpenConnections,
    apis: Rc<Apis<B>>,
    (stream, slot, _charge): (TcpStream, Slot, Charge),
    leaving: impl Future<Output = ()>,
    closing: impl Future<Output = ()>,
) {
    prepare(&stream);
    let api = match slot {
        Slot::Served => &apis.served,
        Slot::Refused => {
            if let Some(suppressed) = FULL.due(Instant::now()) {
                let served = apis.slots.served;
                tracing::warn!(
                    suppressed,
                    "limits.connections is reached: a worker has {served} client connections or no memory for more, and new ones get 503; raise the limit or the memory, or look for clients that leave connections open"
                );
            }
            &apis.refused
        }
    };
    let _count = Counted::new(&open);
    let served = if let Some(acceptor) = &apis.tls {
        let secured = tokio::select! {
            biased;
            secured = handshake(acceptor, stream) => secured,
            () = closing => None,
        };
        let Some((stream, peer)) = secured else { return };
        Rc::clone(api).serve_connection(stream, peer, leaving).await
    } else {
        let peer = peer_of(&stream);
        Rc::clone(api).serve_connection(stream, peer, leaving).await
    };
    if let Err(error) = served {
        tracing::debug!("a connection ended early: {error}");
    }
}

/// Counts a connection for as long as it lives, however it ends.
struct Counted<'a>(&'a AtomicUsize);

impl<'a> Counted<'a> {
    fn new(open: &'a OpenConnections) -> Self {
        open.0.fetch_add(1, Ordering::Relaxed);
        Self(&open.0)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A socket takes no more bytes while so many wait to be sent. Bytes that are on their way to the client do not count.
const UNSENT_BYTES_MAX: u32 = 32 << 10;

/// Prepares a client's socket. If the client is gone, the first read fails.
pub fn prepare(stream: &TcpStream) {
    // Answers are written whole: waiting for more only delays them.
    drop(stream.set_nodelay(true));
    // The kernel would otherwise take megabytes for a client that does not read, and charge them to this process's container.
    drop(socket2::SockRef::from(stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX));
    // Probes keep an idle connection known to firewalls, and close it if the client's machine is gone.
    let _: Result<(), rustix::io::Errno> = (|| {
        sockopt::set_tcp_keepidle(stream, PROBE_INTERVAL)?;
        sockopt::set_tcp_keepintvl(stream, PROBE_INTERVAL)?;
        sockopt::set_tcp_keepcnt(stream, 3)?;
        sockopt::set_socket_keepalive(stream, true)
    })();
}
