//! Finds out which process has made a connection on loopback. With TLS, the bytes do not say that.

use std::fs;
use std::io::{self, Read};
use std::net::{Ipv4Addr, TcpStream};

use socket2::{Domain, Socket, Type};

/// These numbers and the layouts below are those of the manual page `sock_diag(7)`.
const AF_NETLINK: i32 = 16;
const NETLINK_SOCK_DIAG: i32 = 4;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const AF_INET: u8 = 2;
const IPPROTO_TCP: u8 = 6;
const REQUEST_BYTES: u32 = 72;
const INODE_OFFSET: usize = 84;

/// Whether the other end of an accepted connection belongs to this process.
///
/// # Errors
/// The connection or the process has ended.
pub(super) fn is_from(accepted: &TcpStream, process: u32) -> io::Result<bool> {
    let inode = inode_of(accepted.peer_addr()?.port(), accepted.local_addr()?.port())?;
    let socket = format!("socket:[{inode}]");
    let mut files = fs::read_dir(format!("/proc/{process}/fd"))?.flatten();
    Ok(files.any(|file| fs::read_link(file.path()).is_ok_and(|link| link.as_os_str() == &*socket)))
}

/// Asks the kernel for the socket that is connected from one port to another.
///
/// `/proc/net/tcp` has the same number, but lists all sockets of the machine. Beside other tests, reading that file can outlast a node's dial.
fn inode_of(from: u16, to: u16) -> io::Result<u32> {
    let address = [Ipv4Addr::LOCALHOST.octets().as_slice(), &[0; 12]].concat();
    let (sequence_and_sender, all_states, any_interface, no_cookie) =
        ([0; 8], [u8::MAX; 4], [0; 4], [u8::MAX; 8]);
    let request = [
        REQUEST_BYTES.to_ne_bytes().as_slice(),
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &sequence_and_sender,
        &[AF_INET, IPPROTO_TCP, 0, 0],
        &all_states,
        &from.to_be_bytes(),
        &to.to_be_bytes(),
        &address,
        &address,
        &any_interface,
        &no_cookie,
    ]
    .concat();
    let mut kernel =
        Socket::new(Domain::from(AF_NETLINK), Type::DGRAM, Some(NETLINK_SOCK_DIAG.into()))?;
    kernel.send(&request)?;
    let mut answer = [0; 1024];
    let len = kernel.read(&mut answer)?;
    let is_found = answer[4..6] == SOCK_DIAG_BY_FAMILY.to_ne_bytes();
    let inode =
        answer[..len].get(INODE_OFFSET..).and_then(<[u8]>::first_chunk).filter(|_| is_found);
    Ok(u32::from_ne_bytes(*inode.ok_or(io::ErrorKind::NotFound)?))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::os::unix::process::parent_id;

    use super::*;

    #[test]
    fn a_connection_belongs_only_to_the_process_that_has_made_it() -> io::Result<()> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let client = TcpStream::connect(listener.local_addr()?)?;
        let (accepted, _) = listener.accept()?;
        assert!(is_from(&accepted, std::process::id())?);
        assert!(!is_from(&accepted, parent_id())?);
        let unconnected = inode_of(client.local_addr()?.port(), 1);
        assert_eq!(unconnected.unwrap_err().kind(), io::ErrorKind::NotFound);
        Ok(())
    }
}
