//! A TCP proxy that delays all bytes in both directions, like a long link, and can be cut.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak, mpsc};
use std::thread;
use std::time::{Duration, Instant};

/// At most so many reads are on their way in one direction.
const READS_MAX: usize = 1024;

/// A running proxy on loopback. It stops when it is dropped.
#[derive(Debug)]
pub struct DelayingProxy {
    port: u16,
    link: Arc<Link>,
}

#[derive(Debug)]
struct Link {
    is_stopped: AtomicBool,
    /// Its connections. `None`: it is cut.
    open: Mutex<Option<Vec<Weak<TcpStream>>>>,
}

impl DelayingProxy {
    /// Starts a proxy to a port on loopback, which adds this round trip.
    ///
    /// # Errors
    /// No port is available.
    pub fn start(target: u16, round_trip: Duration) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let link = Arc::new(Link { is_stopped: false.into(), open: Some(Vec::new()).into() });
        let proxy = Self { port: listener.local_addr()?.port(), link: Arc::clone(&link) };
        thread::spawn(move || {
            let clients = listener.incoming().take_while(|_| !link.is_stopped.load(SeqCst));
            for client in clients.flatten().map(Arc::new) {
                if let Some(open) = link.open().as_mut() {
                    open.retain(|client| client.strong_count() > 0);
                    open.push(Arc::downgrade(&client));
                    // The client sees any failure as a closed connection.
                    thread::spawn(move || serve(&client, target, round_trip / 2));
                }
            }
        });
        Ok(proxy)
    }

    /// The address for clients.
    #[must_use]
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// The same for HTTP.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}", self.address())
    }

    /// Closes all connections, and new ones at once.
    pub fn cut(&self) {
        let open = self.link.open().take().unwrap_or_default();
        for client in open.iter().filter_map(Weak::upgrade) {
            // Fails only if the connection has ended already.
            drop(client.shutdown(Shutdown::Both));
        }
    }

    /// Takes connections again.
    pub fn mend(&self) {
        self.link.open().get_or_insert_default();
    }
}

impl Link {
    fn open(&self) -> MutexGuard<'_, Option<Vec<Weak<TcpStream>>>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for DelayingProxy {
    fn drop(&mut self) {
        self.link.is_stopped.store(true, SeqCst);
        self.cut();
        // Wakes the listening thread. If this fails, it has ended already.
        drop(TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)));
    }
}

fn serve(client: &TcpStream, target: u16, delay: Duration) -> io::Result<()> {
    let server = TcpStream::connect((Ipv4Addr::LOCALHOST, target))?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    thread::scope(|scope| {
        scope.spawn(|| copy_late(client, &server, delay));
        copy_late(&server, client, delay);
    });
    Ok(())
}

/// Copies bytes, each after the delay, and then ends the opposite direction too.
fn copy_late(mut from: &TcpStream, mut to: &TcpStream, delay: Duration) {
    let (sender, receiver) = mpsc::sync_channel::<(Instant, Vec<u8>)>(READS_MAX);
    thread::scope(|scope| {
        scope.spawn(move || {
            for (due, bytes) in receiver {
                thread::sleep(due.saturating_duration_since(Instant::now()));
                if to.write_all(&bytes).is_err() {
                    break;
                }
            }
            // Fails only if the connection has ended already.
            drop(to.shutdown(Shutdown::Both));
        });
        let mut buffer = vec![0; 64 << 10];
        while let Ok(len @ 1..) = from.read(&mut buffer) {
            if sender.send((Instant::now() + delay, buffer[..len].to_vec())).is_err() {
                break;
            }
        }
        drop(sender);
    });
}
