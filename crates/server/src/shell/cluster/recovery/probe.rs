//! Finds out whether lost nodes still run.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use prost::Message;
use ringfort_cluster::control::{Addresses, RecoveryId};
use ringfort_node::recovery::Plan;
use ringfort_proto::peer::{self as wire, HelloAnswer, hello_answer::Answer};
use ringfort_proto::{PROTOCOL, id_to_wire};
use ringfort_types::NodeId;

/// The time for a connection, and for each read.
const TIMEOUT: Duration = Duration::from_secs(2);
/// So many nodes are asked at the same time.
const PARALLEL: usize = 64;
const ANSWER_BYTES_MAX: u32 = 4 << 10;

/// What is at the address of a lost node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Presence {
    /// Nothing, or something that is not a node of the old cluster.
    Absent,
    /// Connections are accepted, and nothing answers. A paused process looks like this.
    Silent,
    /// A node of the old cluster, or one that does not say who it is.
    Answers,
}

/// Asks at the addresses of nodes. The results are in their order.
pub(super) fn probe_all(plan: &Plan, nodes: &[(NodeId, Addresses)]) -> io::Result<Vec<Presence>> {
    let mut found = Vec::new();
    for part in nodes.chunks(PARALLEL) {
        std::thread::scope(|scope| {
            let start = |(_, addresses): &(NodeId, Addresses)| {
                let addresses = addresses.clone();
                std::thread::Builder::new().spawn_scoped(scope, move || probe(plan, &addresses))
            };
            for thread in part.iter().map(start).collect::<io::Result<Vec<_>>>()? {
                found.push(thread.join().map_err(|_| io::Error::other("a thread panicked"))?);
            }
            io::Result::Ok(())
        })?;
    }
    Ok(found)
}

fn probe(plan: &Plan, addresses: &Addresses) -> Presence {
    let Some(mut stream) = connect(&addresses.peer) else { return Presence::Absent };
    match greet(&mut stream) {
        Ok(Answer::Accepted(hello)) if is_of_old_cluster(plan, &hello) => Presence::Answers,
        // A node with TLS refuses the hello, and does not name its cluster.
        Ok(Answer::Refused(_)) => Presence::Answers,
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
            // A node that is reading its log answers only its clients.
            if answers_clients(&addresses.client) { Presence::Answers } else { Presence::Silent }
        }
        Ok(Answer::Accepted(_)) | Err(_) => Presence::Absent,
    }
}

/// Whether a node would go on beside the recovered cluster. A survivor may have taken over the address of a lost node.
fn is_of_old_cluster(plan: &Plan, hello: &wire::Hello) -> bool {
    let mut survivors = plan.record.survivors.iter().filter_map(|node| plan.catalog.node(*node));
    hello.cluster_id == id_to_wire(plan.catalog.cluster_id().0)
        && RecoveryId::from(hello.recovery.unwrap_or_default()) != plan.record.id
        && !survivors.any(|(_, node)| hello.incarnation == id_to_wire(node.info.name.incarnation.0))
}

fn connect(address: &str) -> Option<TcpStream> {
    let mut candidates = address.to_socket_addrs().ok()?;
    let stream = candidates.find_map(|at| TcpStream::connect_timeout(&at, TIMEOUT).ok())?;
    stream.set_read_timeout(Some(TIMEOUT)).ok()?;
    Some(stream)
}

/// Says hello as a node without a cluster. No question follows, so the other node notes nothing.
fn greet(stream: &mut TcpStream) -> io::Result<Answer> {
    let hello = wire::Hello {
        protocol: PROTOCOL,
        node_id: "cluster-recover".to_owned(),
        incarnation: id_to_wire(0),
        boot_id: id_to_wire(0),
        channel: wire::Channel::Formation.into(),
        ..wire::Hello::default()
    };
    let hello = hello.encode_to_vec();
    let length = u32::try_from(hello.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes()[..], &hello].concat())?;
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut answer = Vec::new();
    stream
        .take(u32::from_be_bytes(length).min(ANSWER_BYTES_MAX).into())
        .read_to_end(&mut answer)?;
    HelloAnswer::decode(&*answer)?.answer.ok_or_else(|| ErrorKind::InvalidData.into())
}

/// Whether a process reacts to a request, in any way. One with TLS refuses it.
fn answers_clients(address: &str) -> bool {
    let Some(mut stream) = connect(address) else { return false };
    let sent = stream.write_all(b"GET /livez HTTP/1.0\r\n\r\n");
    sent.and_then(|()| stream.read(&mut [0])).is_ok()
}
