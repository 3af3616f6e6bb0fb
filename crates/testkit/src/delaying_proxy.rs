//! A TCP proxy that delays all bytes in both directions, like a long link.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

/// At most so many reads are on their way in one direction.
const READS_MAX: usize = 1024;

/// A running proxy on loopback. It stops listening when it is dropped.
#[derive(Debug)]
pub struct DelayingProxy {
    port: u16,
    stopped: Arc<AtomicBool>,
}

impl DelayingProxy {
    /// Starts a proxy to a port on loopback, which adds this round trip.
    ///
    /// # Errors
    /// No port is available.
    pub fn start(target: u16, round_trip: Duration) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let stopped = Arc::new(AtomicBool::new(false));
        let proxy = Self { port: listener.local_addr()?.port(), stopped: Arc::clone(&stopped) };
        thread::spawn(move || {
            for client in listener.incoming().take_while(|_| !stopped.load(SeqCst)) {
                // The client sees any failure as a closed connection.
                thread::spawn(move || serve(&client?, target, round_trip / 2));
            }
        });
        Ok(proxy)
    }

    /// The address for clients.
    #[must_use]
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }
}

impl Drop for DelayingProxy {
    fn drop(&mut self) {
        self.stopped.store(true, SeqCst);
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
