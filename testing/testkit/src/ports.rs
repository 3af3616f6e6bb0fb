//! Free ports for servers.
//!
//! They are below the range that the kernel uses for outgoing connections. Otherwise a client's connection could take
//! the port of a server that is being restarted.

use std::net::{Ipv4Addr, TcpListener};
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Result, bail};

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
        let is_free = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
        if u32::from(first) + u32::from(count) <= LAST + 1 && (first..first + count).all(is_free) {
            return Ok(first);
        }
    }
    bail!("no {count} free ports in a row from {FIRST} to {LAST}");
}
