//! A name server on loopback, for UDP and TCP, with records that a test sets.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result};
use hickory_proto::op::{Message, OpCode, ResponseCode};
use hickory_proto::rr::rdata::SRV;
use hickory_proto::rr::{Name, RData, Record, RecordType};

use crate::free_ports;

/// The time to live of all records, in seconds. It is long, so that a test notices a client that caches them.
const TTL: u32 = 3600;
/// A TCP connection that is silent for this long is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// A port that is free for TCP can be in use for UDP, because resolvers send their queries from random ports.
const PORTS_TRIED: usize = 8;

/// How a [`NameServer`] treats queries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Behavior {
    /// It answers from its records.
    #[default]
    Answers,
    /// It answers with SERVFAIL.
    Fails,
    /// It does so only for names without records.
    FailsForUnknownNames,
    /// It does so only for names with records.
    FailsForKnownNames,
    /// It does so only for AAAA queries.
    FailsForIpv6,
    /// It answers with REFUSED.
    Refuses,
    /// It does not answer.
    IsSilent,
}

/// A name server. It stops when it is dropped.
#[derive(Debug)]
pub struct NameServer {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct State {
    records: BTreeMap<Name, Vec<RData>>,
    behavior: Behavior,
    is_stopped: bool,
}

impl NameServer {
    /// Starts a server without records on a free port.
    ///
    /// # Errors
    /// No port is available.
    pub fn start() -> Result<Self> {
        let (udp, tcp) = bind_first(&free_ports(PORTS_TRIED)?)?;
        let address = tcp.local_addr()?;
        let state = Arc::new(Mutex::default());
        let (for_udp, for_tcp) = (Arc::clone(&state), Arc::clone(&state));
        let threads = vec![
            std::thread::spawn(move || serve_udp(&udp, &for_udp)),
            std::thread::spawn(move || serve_tcp(&tcp, &for_tcp)),
        ];
        Ok(Self { address, state, threads })
    }

    /// Where it listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Replaces the records of a name with A and AAAA records.
    ///
    /// # Errors
    /// The name is malformed.
    pub fn set_addresses(&self, name: &str, addresses: &[IpAddr]) -> Result<()> {
        let records = addresses.iter().map(|address| RData::from(*address)).collect();
        lock(&self.state).records.insert(absolute(name)?, records);
        Ok(())
    }

    /// Replaces the records of a name with SRV records for these targets and ports.
    ///
    /// # Errors
    /// A name is malformed.
    pub fn set_services(&self, name: &str, targets: &[(&str, u16)]) -> Result<()> {
        let record =
            |(target, port): &(&str, u16)| Ok(RData::SRV(SRV::new(0, 1, *port, absolute(target)?)));
        let records = targets.iter().map(record).collect::<Result<_>>()?;
        lock(&self.state).records.insert(absolute(name)?, records);
        Ok(())
    }

    /// Sets how later queries are treated.
    pub fn set_behavior(&self, behavior: Behavior) {
        lock(&self.state).behavior = behavior;
    }
}

impl Drop for NameServer {
    fn drop(&mut self) {
        lock(&self.state).is_stopped = true;
        let sent = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))
            .and_then(|socket| socket.send_to(&[0], self.address));
        // Threads that cannot be woken end with the process.
        if sent.is_ok() && TcpStream::connect(self.address).is_ok() {
            self.threads.drain(..).for_each(|thread| drop(thread.join()));
        }
    }
}

/// Binds the first of the ports that is free for both UDP and TCP.
fn bind_first(ports: &[u16]) -> Result<(UdpSocket, TcpListener)> {
    let bind = |port: &u16| {
        let address = (Ipv4Addr::LOCALHOST, *port);
        UdpSocket::bind(address).ok().zip(TcpListener::bind(address).ok())
    };
    ports.iter().find_map(bind).with_context(|| format!("none of the ports {ports:?} can be bound"))
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

fn absolute(name: &str) -> Result<Name> {
    let mut name = Name::from_ascii(name)?;
    name.set_fqdn(true);
    Ok(name)
}

fn serve_udp(socket: &UdpSocket, state: &Mutex<State>) {
    let mut buffer = [0; 4096];
    while let Ok((length, from)) = socket.recv_from(&mut buffer) {
        if lock(state).is_stopped {
            return;
        }
        if let Some(answer) = answer(state, &buffer[..length], true) {
            // The client may have given up.
            drop(socket.send_to(&answer, from));
        }
    }
}

fn serve_tcp(listener: &TcpListener, state: &Mutex<State>) {
    std::thread::scope(|scope| {
        for stream in listener.incoming().flatten() {
            if lock(state).is_stopped {
                return;
            }
            // Every connection ends with an error: the client closes it, or is silent.
            scope.spawn(|| drop(serve_connection(stream, state)));
        }
    });
}

fn serve_connection(mut stream: TcpStream, state: &Mutex<State>) -> Result<()> {
    stream.set_read_timeout(Some(IDLE_TIMEOUT))?;
    loop {
        let mut length = [0; 2];
        stream.read_exact(&mut length)?;
        let mut query = vec![0; u16::from_be_bytes(length).into()];
        stream.read_exact(&mut query)?;
        let answer = answer(state, &query, false).context("no answer")?;
        stream.write_all(&[&u16::try_from(answer.len())?.to_be_bytes()[..], &answer].concat())?;
    }
}

/// The answer to a query. Over UDP, one that is too long only says so.
fn answer(state: &Mutex<State>, query: &[u8], is_udp: bool) -> Option<Vec<u8>> {
    let query = Message::from_vec(query).ok()?;
    let question = query.queries.first()?;
    let mut answer = Message::response(query.metadata.id, OpCode::Query);
    answer.metadata.authoritative = true;
    answer.metadata.recursion_available = true;
    answer.add_query(question.clone());
    let state = lock(state);
    match (state.behavior, state.records.get(&question.name)) {
        (Behavior::IsSilent, _) => return None,
        (Behavior::Fails, _)
        | (Behavior::FailsForUnknownNames, None)
        | (Behavior::FailsForKnownNames, Some(_)) => {
            answer.metadata.response_code = ResponseCode::ServFail;
        }
        (Behavior::FailsForIpv6, _) if question.query_type == RecordType::AAAA => {
            answer.metadata.response_code = ResponseCode::ServFail;
        }
        (Behavior::Refuses, _) => answer.metadata.response_code = ResponseCode::Refused,
        (_, None) => answer.metadata.response_code = ResponseCode::NXDomain,
        (_, Some(records)) => {
            let asked = records.iter().filter(|data| data.record_type() == question.query_type);
            let record =
                |data: &RData| Record::from_rdata(question.name.clone(), TTL, data.clone());
            answer.add_answers(asked.map(record));
        }
    }
    let bytes = answer.to_vec().ok()?;
    match is_udp && bytes.len() > query.max_payload().into() {
        true => answer.truncate().to_vec().ok(),
        false => Some(bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_that_is_in_use_for_udp_is_skipped() {
        let (resolver, _) = bind_first(&free_ports(PORTS_TRIED).unwrap()).unwrap();
        let taken = resolver.local_addr().unwrap().port();
        let (udp, _) =
            bind_first(&[vec![taken], free_ports(PORTS_TRIED).unwrap()].concat()).unwrap();
        assert_ne!(udp.local_addr().unwrap().port(), taken);
    }
}
