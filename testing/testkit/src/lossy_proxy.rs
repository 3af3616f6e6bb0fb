//! A proxy for HTTP/1.1 that delivers every request and loses some answers.
//!
//! It parses nothing: the first bytes from the server after bytes from the client begin an answer. To lose the answer, it closes the
//! connection, so that the client need not wait for a timeout.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread;

use crate::Random;

/// A running proxy on loopback. It stops listening when it is dropped.
#[derive(Debug)]
pub struct LossyProxy {
    port: u16,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    target: u16,
    percent: u64,
    lost: AtomicU64,
    stopped: AtomicBool,
}

impl LossyProxy {
    /// Starts a proxy to a port on loopback, which loses this percentage of the answers.
    ///
    /// # Errors
    /// No port is available.
    pub fn start(target: u16, percent: u64, mut random: Random) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let shared = Arc::new(Shared { target, percent, ..Shared::default() });
        let proxy = Self { port: listener.local_addr()?.port(), shared: Arc::clone(&shared) };
        thread::spawn(move || {
            for client in listener.incoming().take_while(|_| !shared.stopped.load(SeqCst)) {
                let (shared, random) = (Arc::clone(&shared), Random::new(random.next()));
                // The client sees any failure as a closed connection.
                thread::spawn(move || shared.serve(&client?, random));
            }
        });
        Ok(proxy)
    }

    /// The port for clients.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The number of lost answers.
    #[must_use]
    pub fn lost(&self) -> u64 {
        self.shared.lost.load(SeqCst)
    }
}

impl Drop for LossyProxy {
    fn drop(&mut self) {
        self.shared.stopped.store(true, SeqCst);
        // Wakes the listening thread. If this fails, it has ended already.
        drop(TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)));
    }
}

impl Shared {
    fn serve(&self, client: &TcpStream, mut random: Random) -> io::Result<()> {
        let server = TcpStream::connect((Ipv4Addr::LOCALHOST, self.target))?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let asked = AtomicBool::new(false);
        let note_request = || {
            asked.store(true, SeqCst);
            true
        };
        thread::scope(|scope| {
            scope.spawn(|| copy_while(client, &server, note_request));
            copy_while(&server, client, || {
                let is_lost = asked.swap(false, SeqCst) && random.percent(self.percent);
                self.lost.fetch_add(is_lost.into(), SeqCst);
                !is_lost
            });
        });
        Ok(())
    }
}

/// Copies bytes while they may pass, and then ends the opposite direction too.
fn copy_while(mut from: &TcpStream, mut to: &TcpStream, mut passes: impl FnMut() -> bool) {
    let mut buffer = [0; 8192];
    while let Ok(len @ 1..) = from.read(&mut buffer) {
        if !passes() || to.write_all(&buffer[..len]).is_err() {
            break;
        }
    }
    // Fails only if the connection has ended already.
    drop(to.shutdown(Shutdown::Both));
}
