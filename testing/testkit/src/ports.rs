//! Free ports for servers.
//!
//! They are below the range that the kernel uses for outgoing connections. Otherwise a client's connection could take
//! the port of a server that is being restarted.

use std::io;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Result, bail};
use tokio::net::TcpSocket;

const FIRST: u32 = 12_000;
const LAST: u32 = 31_999;

static NEXT: AtomicU32 = AtomicU32::new(0);

/// Returns different ports that were free a moment ago. Parallel tests in one process never get the same port. Other
/// processes start at another number, and a server reports a port that is in use.
///
/// # Errors
/// There are not enough free ports.
pub fn free_ports(count: usize) -> Result<Vec<u16>> {
    let mut ports = Vec::with_capacity(count);
    while ports.len() < count {
        ports.push(free_port_range(1)?);
    }
    Ok(ports)
}

/// Returns the first of `count` consecutive free ports: see [`free_ports`].
///
/// # Errors
/// There is no such range.
pub fn free_port_range(count: u16) -> Result<u16> {
    let span = LAST - FIRST + 1;
    let start = std::process::id().wrapping_mul(7919) % span;
    for _ in 0..span {
        let step = NEXT.fetch_add(count.into(), Ordering::Relaxed);
        let first = u16::try_from(FIRST + start.wrapping_add(step) % span)?;
        let is_free = |port| probe(port).is_ok();
        if u32::from(first) + u32::from(count) <= LAST + 1 && (first..first + count).all(is_free) {
            return Ok(first);
        }
    }
    bail!("no {count} free ports in a row from {FIRST} to {LAST}");
}

/// Binds a socket that does not listen. A child process that another thread is starting holds a copy of the socket until its `exec`, and the
/// copy of a listener would keep the port in use.
fn probe(port: u16) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv4Addr::LOCALHOST, port).into()).map(|()| socket)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_probe_notices_a_listener_and_does_not_keep_one_from_its_port() {
        let port = free_ports(1).unwrap()[0];
        let _inherited = probe(port).unwrap();
        let _listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
        assert_eq!(probe(port).unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }
}
