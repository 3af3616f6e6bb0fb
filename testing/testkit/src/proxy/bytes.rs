//! Relays a connection without parsing it. The first bytes from the server after bytes from the client count as an answer.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use super::close;

/// At most so many reads are on their way in one direction.
const READS_MAX: usize = 1024;

/// Copies both directions with a delay, until one side closes or `loses_answer` returns true.
pub(super) fn relay(
    client: &TcpStream,
    server: &TcpStream,
    delay: Duration,
    loses_answer: impl Fn() -> bool,
) {
    let has_asked = AtomicBool::new(false);
    let note_request = || {
        has_asked.store(true, SeqCst);
        true
    };
    thread::scope(|scope| {
        scope.spawn(|| copy_while(client, server, delay, note_request));
        copy_while(server, client, delay, || !(has_asked.swap(false, SeqCst) && loses_answer()));
    });
}

/// Copies each read after the delay while reads may pass, and then ends the opposite direction too.
fn copy_while(
    mut from: &TcpStream,
    mut to: &TcpStream,
    delay: Duration,
    passes: impl Fn() -> bool,
) {
    let (sender, receiver) = mpsc::sync_channel::<(Instant, Vec<u8>)>(READS_MAX);
    thread::scope(|scope| {
        scope.spawn(move || {
            for (due, bytes) in receiver {
                thread::sleep(due.saturating_duration_since(Instant::now()));
                if to.write_all(&bytes).is_err() {
                    break;
                }
            }
            close(to);
        });
        let mut buffer = vec![0; 64 << 10];
        while let Ok(len @ 1..) = from.read(&mut buffer) {
            if !passes() || sender.send((Instant::now() + delay, buffer[..len].to_vec())).is_err() {
                break;
            }
        }
        drop(sender);
    });
}
