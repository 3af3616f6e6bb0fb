//! The connections of clients, on a worker's thread.

use std::rc::Rc;
use std::time::{Duration, Instant};

use ringfort_door::{HttpDoor, HttpOptions};
use ringfort_tls::Acceptor;
use rustix::net::sockopt;
use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::accept::{REFUSED_TIMEOUT, Slot};
use crate::backend::NodeBackend;
use crate::client_handshake::{handshake, peer_of};
use crate::host::Host;
use crate::limits::ConnectionSlots;
use crate::log_throttle::LogThrottle;
use crate::phase::{Phase, reached};

/// How often the system checks that the client of an idle connection is still there.
const PROBE_INTERVAL: Duration = Duration::from_secs(60);

static FULL: LogThrottle = LogThrottle::new();

/// The doors of a listener.
pub(crate) struct Doors {
    served: Rc<HttpDoor<NodeBackend>>,
    refused: Rc<HttpDoor<NodeBackend>>,
    tls: Option<Acceptor>,
    slots: ConnectionSlots,
}

impl Doors {
    pub(crate) fn new(
        backend: &Rc<NodeBackend>,
        http: HttpOptions,
        tls: Option<Acceptor>,
        slots: ConnectionSlots,
    ) -> Self {
        let refusing = HttpOptions {
            full: Some(slots.served),
            head_timeout: REFUSED_TIMEOUT,
            // Apart from the ids of the other door.
            request_id_seed: http.request_id_seed ^ 1 << 63,
            ..http.clone()
        };
        let open = |http| Rc::new(HttpDoor::new(Rc::clone(backend), http));
        Self { served: open(http), refused: open(refusing), tls, slots }
    }
}

/// Serves one connection of a worker, until the server stops.
pub(crate) async fn serve_one(
    host: Rc<Host>,
    doors: Rc<Doors>,
    (stream, slot): (TcpStream, Slot),
    phases: watch::Receiver<Phase>,
) {
    prepare(&stream);
    let door = match slot {
        Slot::Served => &doors.served,
        Slot::Refused => {
            if let Some(suppressed) = FULL.due(Instant::now()) {
                let served = doors.slots.served;
                tracing::warn!(
                    suppressed,
                    "limits.connections is reached: a worker has {served} client connections, and new ones get 503; raise the limit, or look for clients that leave connections open"
                );
            }
            &doors.refused
        }
    };
    let _count = Counted::new(&host);
    // Clients learn that the connection ends from the time on at which leadership is handed over.
    let leaving = reached(phases.clone(), Phase::HandingOver);
    let served = if let Some(acceptor) = &doors.tls {
        let secured = tokio::select! {
            biased;
            secured = handshake(acceptor, stream) => secured,
            () = reached(phases, Phase::Stopping) => None,
        };
        let Some((stream, peer)) = secured else { return };
        Rc::clone(door).serve_connection(stream, peer, leaving).await
    } else {
        let peer = peer_of(&stream);
        Rc::clone(door).serve_connection(stream, peer, leaving).await
    };
    if let Err(error) = served {
        tracing::debug!("a connection ended early: {error}");
    }
}

/// Counts a connection for as long as it lives, however it ends.
struct Counted<'a>(&'a Host);

impl<'a> Counted<'a> {
    fn new(host: &'a Host) -> Self {
        host.connections.set(host.connections.get() + 1);
        Self(host)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.connections.set(self.0.connections.get() - 1);
    }
}

/// Prepares a client's socket. If the client is gone, the first read fails.
fn prepare(stream: &TcpStream) {
    // Answers are written whole: waiting for more only delays them.
    drop(stream.set_nodelay(true));
    // Probes keep an idle connection known to firewalls, and close it if the client's machine is gone.
    let _: Result<(), rustix::io::Errno> = (|| {
        sockopt::set_tcp_keepidle(stream, PROBE_INTERVAL)?;
        sockopt::set_tcp_keepintvl(stream, PROBE_INTERVAL)?;
        sockopt::set_tcp_keepcnt(stream, 3)?;
        sockopt::set_socket_keepalive(stream, true)
    })();
}
