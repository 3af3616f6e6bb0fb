//! Accepts connections, of clients and of other nodes alike, within a limit.

use std::collections::VecDeque;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::{Duration, Instant};

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};

use crate::limits::ConnectionSlots;
use crate::log_throttle::LogThrottle;

/// How long accepting pauses after an error that will not go away at once, such as too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Time for the head of a request, and for its answer, on a client's connection beyond the limit.
pub const REFUSED_TIMEOUT: Duration = Duration::from_secs(1);

/// A listener serves so many connections even without memory for them, so that the clients of another listener cannot lock out an operator,
/// or the pool of an application.
const ASSURED_CONNECTIONS: usize = 48;

static NOT_ACCEPTED: LogThrottle = LogThrottle::new();

/// Connections that the system queues until they are accepted; it may have a lower limit of its own. When a node dies, all of
/// its clients connect to the other nodes at once.
const BACKLOG: i32 = 4096;

/// Connections that another thread accepted and hands off to this one.
pub type Handoffs = mpsc::Receiver<std::net::TcpStream>;

/// No thread hands off connections.
pub fn no_handoffs() -> Handoffs {
    mpsc::channel(1).1
}

/// A listening socket that several threads accept from.
#[derive(Debug)]
pub struct SharedListener {
    socket: std::net::TcpListener,
    /// The address, with the port that the system has chosen.
    pub address: SocketAddr,
}

impl SharedListener {
    /// Binds an address, unless the system refuses it.
    pub fn bind(address: SocketAddr) -> std::io::Result<Self> {
        let socket = std::net::TcpListener::bind(address)?;
        // Again: the standard library sets a backlog of 128, and clients beyond it try again a second later.
        rustix::net::listen(&socket, BACKLOG)?;
        socket.set_nonblocking(true)?;
        let address = socket.local_addr()?;
        Ok(Self { socket, address })
    }

    /// The socket for one more thread.
    pub fn try_clone(&self) -> std::io::Result<std::net::TcpListener> {
        self.socket.try_clone()
    }
}

/// What an accepted connection gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Slot {
    /// The connection is within the limit.
    Served,
    /// The connection is beyond the limit. It gets one answer.
    Refused,
}

/// Accepts connections until `until` ends, no more at once than there are slots, then waits for them to end. Watchers take no slot.
/// Beyond the first few, a connection is also refused unless the process `has_memory` for it.
pub async fn accept<F: Future<Output = ()> + 'static>(
    socket: std::net::TcpListener,
    mut handoffs: Handoffs,
    slots: ConnectionSlots,
    (watchers, has_memory): (impl Fn() -> usize, impl Fn() -> bool),
    until: impl Future<Output = ()>,
    serve_one: impl Fn(TcpStream, Slot) -> F,
) {
    let listener = match TcpListener::from_std(socket) {
        Ok(listener) => listener,
        Err(error) => return tracing::error!("a listener cannot be used: {error}"),
    };
    let mut until = pin!(until);
    let (mut served, mut refused) = (JoinSet::new(), Refused::default());
    loop {
        let accepted = tokio::select! {
            biased;
            () = &mut until => break,
            Some(_) = served.join_next() => continue,
            Some(_) = refused.open.join_next() => continue,
            Some(stream) = handoffs.recv() => TcpStream::from_std(stream),
            accepted = listener.accept() => accepted.map(|(stream, _)| stream),
        };
        let fits = served.len() < ASSURED_CONNECTIONS || has_memory();
        match accepted {
            Ok(stream) if fits && served.len() < slots.served_with(watchers()) => {
                served.spawn_local(serve_one(stream, Slot::Served));
            }
            Ok(stream) => {
                refused.make_room(slots.refused).await;
                refused.add(serve_one(stream, Slot::Refused));
            }
            // The client has closed it already.
            Err(error) if error.kind() == std::io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                if let Some(suppressed) = NOT_ACCEPTED.due(Instant::now()) {
                    tracing::warn!(suppressed, "a connection could not be accepted: {error}");
                }
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    // A client that is connected may have sent a request, which is answered.
    for stream in waiting(listener) {
        served.spawn_local(serve_one(stream, Slot::Served));
    }
    while served.join_next().await.is_some() || refused.open.join_next().await.is_some() {}
}

/// Connections beyond the limit. A refusal takes next to no time, so the oldest of them is silent, and is closed for the next.
#[derive(Default)]
struct Refused {
    open: JoinSet<()>,
    /// The tasks in `open`, the oldest first; some may have ended.
    ages: VecDeque<AbortHandle>,
}

impl Refused {
    async fn make_room(&mut self, slots: usize) {
        while self.open.len() >= slots.max(1) {
            if let Some(oldest) = self.ages.pop_front() {
                oldest.abort();
            }
            self.open.join_next().await;
        }
        self.ages.retain(|one| !one.is_finished());
    }

    fn add(&mut self, connection: impl Future<Output = ()> + 'static) {
        self.ages.push_back(self.open.spawn_local(connection));
    }
}

/// The connections in the listener's backlog. Closes the listener.
fn waiting(listener: TcpListener) -> Vec<TcpStream> {
    let accept = |listener: &std::net::TcpListener| {
        let (stream, _) = listener.accept()?;
        stream.set_nonblocking(true)?;
        TcpStream::from_std(stream)
    };
    let Ok(listener) = listener.into_std() else { return Vec::new() };
    // Ends when the backlog is empty or the system refuses; what is left is closed with the socket.
    std::iter::from_fn(|| accept(&listener).ok()).take(BACKLOG as usize).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// When a node dies, its clients connect to the others at once. None of them may have to try again.
    #[test]
    fn hundreds_of_clients_can_connect_before_one_is_accepted() {
        let listener = SharedListener::bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
        let connect =
            || std::net::TcpStream::connect_timeout(&listener.address, Duration::from_millis(900));
        // The system may have a lower bound of its own.
        let allowed = std::fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap();
        let many = allowed.trim().parse::<usize>().unwrap().min(400);
        let waiting: Result<Vec<_>, _> = (0..many).map(|_| connect()).collect();
        assert_eq!(waiting.unwrap().len(), many);
    }

    /// No connection ends by itself here, so the last one is served only if it takes the place of another.
    #[tokio::test]
    async fn a_connection_beyond_the_limit_never_waits_for_silent_ones() {
        check_served(1, true, 1).await;
    }

    #[tokio::test]
    async fn a_listener_serves_a_few_connections_although_others_have_all_memory() {
        check_served(100, false, ASSURED_CONNECTIONS).await;
    }

    /// Checks that the first `expected` clients of a listener with `served` slots are served, and that the others are refused.
    async fn check_served(served: usize, has_memory: bool, expected: usize) {
        let socket = std::net::TcpListener::bind(("127.0.0.1", 0)).unwrap();
        socket.set_nonblocking(true).unwrap();
        let connect = |_| std::net::TcpStream::connect(socket.local_addr().unwrap()).unwrap();
        let clients = Vec::from_iter((0..expected + 9).map(connect));
        let slots = ConnectionSlots { served, refused: 2, ..ConnectionSlots::default() };
        let (sender, mut started) = mpsc::unbounded_channel();
        let serve_one = |_, slot| {
            sender.send(slot).unwrap();
            std::future::pending()
        };
        let accepting = accept(
            socket,
            mpsc::channel(1).1,
            slots,
            (|| 0, || has_memory),
            std::future::pending(),
            serve_one,
        );
        let all_started = async {
            let mut slots = Vec::new();
            for _ in &clients {
                slots.push(started.recv().await.unwrap());
            }
            let (first, rest) = slots.split_at(expected);
            assert!(first.iter().all(|slot| *slot == Slot::Served), "{slots:?}");
            assert!(rest.iter().all(|slot| *slot == Slot::Refused), "{slots:?}");
        };
        let tasks = tokio::task::LocalSet::new();
        tokio::select! {
            () = tasks.run_until(accepting) => panic!("the listener has ended"),
            waited = tokio::time::timeout(Duration::from_secs(60), all_started) => waited.unwrap(),
        }
    }
}
