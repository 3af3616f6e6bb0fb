//! Reads the kernel's `TCP_INFO` of a connection through `sock_diag(7)`, as `ss` does. That interface needs no privileges and no `unsafe`.

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;

use netlink_packet_core::{NLM_F_REQUEST, NetlinkHeader, NetlinkMessage, NetlinkPayload};
use netlink_packet_sock_diag::inet::nlas::Nla;
use netlink_packet_sock_diag::inet::{ExtensionFlags, InetRequest, SocketId, StateFlags};
use netlink_packet_sock_diag::{AF_INET, AF_INET6, IPPROTO_TCP, SockDiagMessage};
use ringfort_cluster::TcpCounters;
use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};

/// The cookie that matches every socket.
const ANY_COOKIE: [u8; 8] = [0xff; 8];
/// An answer has about 400 bytes.
const ANSWER_BYTES_MAX: usize = 4 << 10;
/// A connection is stalled after this many timeouts in a row, which take at least 600 ms.
const STALLED_TIMEOUTS: u8 = 2;

/// The two ends of a TCP connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ends {
    pub(super) local: SocketAddr,
    pub(super) remote: SocketAddr,
}

/// What the kernel knows about a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reading {
    pub(crate) counters: TcpCounters,
    /// Whether the same segment has been lost several times, and has still not arrived.
    pub(crate) is_stalled: bool,
}

/// A socket for questions to the kernel, which answers at once.
pub(crate) struct SocketDiagnostics(OwnedFd);

impl SocketDiagnostics {
    /// # Errors
    /// A sandbox forbids the socket, or the process has too many open files.
    pub(crate) fn open() -> io::Result<Self> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let protocol = Some(netlink::SOCK_DIAG);
        Ok(Self(net::socket_with(AddressFamily::NETLINK, SocketType::DGRAM, flags, protocol)?))
    }

    /// # Errors
    /// The connection has just ended, or the kernel lacks the module `tcp_diag` or is older than 5.4.
    pub(crate) fn read(&self, ends: Ends) -> io::Result<Reading> {
        net::send(&self.0, &question(ends), SendFlags::empty())?;
        let mut answer = [0; ANSWER_BYTES_MAX];
        let (length, _) = net::recv(&self.0, &mut answer[..], RecvFlags::empty())?;
        let answer = NetlinkMessage::<SockDiagMessage>::deserialize(&answer[..length]);
        let reading = |attribute: &Nla| {
            let Nla::TcpInfo(info) = attribute else { return None };
            let counters = TcpCounters {
                port: ends.local.port(),
                sent: info.data_segs_out,
                retransmitted: info.total_retrans,
                duplicates: info.dsack_dups,
                acknowledged_bytes: info.bytes_acked,
            };
            Some(Reading { counters, is_stalled: info.retransmits >= STALLED_TIMEOUTS })
        };
        let found = match answer.map_err(io::Error::other)?.payload {
            NetlinkPayload::InnerMessage(SockDiagMessage::InetResponse(socket)) => {
                socket.nlas.iter().find_map(reading)
            }
            NetlinkPayload::Error(error) => return Err(error.to_io()),
            _ => None,
        };
        found.ok_or_else(|| io::Error::other("the kernel's answer has no counters"))
    }
}

fn question(Ends { local, remote }: Ends) -> Vec<u8> {
    let (family, interface_id) = match remote {
        SocketAddr::V4(_) => (AF_INET, 0),
        SocketAddr::V6(remote) => (AF_INET6, remote.scope_id()),
    };
    let request = InetRequest {
        family,
        protocol: IPPROTO_TCP,
        extensions: ExtensionFlags::INFO,
        states: StateFlags::all(),
        socket_id: SocketId {
            source_port: local.port(),
            destination_port: remote.port(),
            source_address: local.ip(),
            destination_address: remote.ip(),
            interface_id,
            cookie: ANY_COOKIE,
        },
    };
    let mut header = NetlinkHeader::default();
    header.flags = NLM_F_REQUEST;
    let mut message = NetlinkMessage::new(header, SockDiagMessage::InetRequest(request).into());
    message.finalize();
    let mut bytes = vec![0; message.buffer_len()];
    message.serialize(&mut bytes);
    bytes
}
