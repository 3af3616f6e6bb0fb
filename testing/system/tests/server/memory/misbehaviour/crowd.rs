//! Many clients that all misbehave in the same way. One thread drives all of them, a step at a time.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpStream};

use anyhow::Result;

/// So many clients connect in one step.
const CONNECTS_MAX: usize = 500;
/// What a slow client reads in one step.
const SLOW_BYTES: usize = 16 << 10;

/// What a client does after it has sent its bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Manner {
    /// It reads everything, and stays connected.
    Stays,
    Slow,
    /// It reads nothing.
    Stalls,
    /// It closes the connection when the answer begins, and tries again, as after a timeout.
    Vanishes,
}

pub(super) struct Crowd {
    port: u16,
    manner: Manner,
    request: Vec<u8>,
    unconnected: usize,
    /// Each connection with the number of bytes that it has sent.
    clients: Vec<(TcpStream, usize)>,
}

impl Crowd {
    pub(super) fn new(port: u16, count: usize, manner: Manner, request: Vec<u8>) -> Self {
        Self { port, manner, request, unconnected: count, clients: Vec::new() }
    }

    pub(super) fn port(&self) -> u16 {
        self.port
    }

    pub(super) fn size(&self) -> usize {
        self.unconnected + self.clients.len()
    }

    /// Lets each client send and read as much as it can without waiting. A client whose connection was closed gives up, unless it vanishes.
    pub(super) fn step(&mut self) -> Result<()> {
        for _ in 0..self.unconnected.min(CONNECTS_MAX) {
            let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port))?;
            if self.manner != Manner::Stays {
                rustix::net::sockopt::set_socket_recv_buffer_size(&stream, 32 << 10)?;
            }
            stream.set_nonblocking(true)?;
            self.clients.push((stream, 0));
            self.unconnected -= 1;
        }
        let (before, mut buffer) = (self.clients.len(), vec![0; 1 << 20]);
        self.clients.retain_mut(|(stream, sent)| {
            let written = unless_blocked(stream.write(&self.request[*sent..]));
            let Ok(written) = written else { return false };
            *sent += written.unwrap_or(0);
            let wanted = match self.manner {
                Manner::Stalls => return true,
                Manner::Stays => buffer.len(),
                Manner::Slow | Manner::Vanishes => SLOW_BYTES,
            };
            match unless_blocked(stream.read(&mut buffer[..wanted])) {
                Ok(None) => true,
                Ok(Some(0)) | Err(_) => false,
                // The settings of HTTP/2 are not the answer yet.
                Ok(Some(read)) => self.manner != Manner::Vanishes || read < 100,
            }
        });
        if self.manner == Manner::Vanishes {
            self.unconnected += before - self.clients.len();
        }
        Ok(())
    }
}

fn unless_blocked(result: io::Result<usize>) -> io::Result<Option<usize>> {
    match result {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
        result => result.map(Some),
    }
}
