//! Node 1 reaches node 2 through node 3.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use ringfort_cluster::control::RecoveryId;
use ringfort_testkit::certificates::{Authority, CertificateFiles};
use ringfort_types::{BootId, ClusterId, NodeNumber};
use tokio::net::TcpSocket;

use super::support::*;
use crate::shell::peers::connection::{HELLO_BYTES_MAX, read_message, write_message};
use crate::shell::peers::dial::Dial;
use crate::shell::peers::shared::Shared;
use crate::shell::peers::*;

const ONE: NodeNumber = NodeNumber(1);
const THREE: NodeNumber = NodeNumber(3);
const DAY: Duration = Duration::from_secs(86_400);
const UP: Event = Event::Up(TWO, Channel::Consensus);
const LOST: Event = Event::Down(TWO, Channel::Consensus, Loss::InDoubt);
const UNREACHED: Event = Event::Down(TWO, Channel::Consensus, Loss::NotSent);

/// No timeout ends within a test, and the first refusal as a duplicate reaches the host.
fn options() -> PeerOptions {
    PeerOptions {
        allows_tunnels: true,
        handshake_timeout: DAY,
        dial_timeout: DAY,
        silence_max: DAY,
        duplicate_max: Duration::ZERO,
        ..PeerOptions::default()
    }
}

fn plain(own: Own) -> Node {
    Node::start_with(own, None, options())
}

fn second_start(number: u16) -> Node {
    plain(Own { boot_id: BootId(5), ..own(number) })
}

fn use_relay(node: &Node) {
    node.links.set_relays(&BTreeMap::from([(TWO, THREE)]));
}

fn send(node: &Node, number: u64) {
    node.links.send(TWO, Channel::Consensus, frame(number, 10)).unwrap();
}

/// Why a question of this node does not reach node 2.
async fn failure(node: &Node) -> String {
    node.links.ask_member(TWO, "", b"?").await.unwrap_err().to_string()
}

struct Trio {
    one: Node,
    two: Node,
    relay: Node,
    /// Reserves an address that refuses connections.
    closed: TcpSocket,
}

impl Trio {
    /// Nodes 1 and 2 cannot connect to each other, and node 1 uses the relay.
    fn new(start: impl Fn(u16) -> Node) -> Self {
        let closed = TcpSocket::new_v4().unwrap();
        closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let trio = Self { one: start(1), two: start(2), relay: start(3), closed };
        trio.introduce_dialer(&trio.one);
        trio.introduce_target(&trio.two);
        trio
    }

    fn plain() -> Self {
        Self::new(|number| plain(own(number)))
    }

    fn unreachable(&self, node: &Node) -> Peer {
        let address = self.closed.local_addr().unwrap().to_string();
        Peer { recorded: address.clone(), address, ..node.as_peer() }
    }

    fn introduce_dialer(&self, one: &Node) {
        one.meet(&[(2, self.unreachable(&self.two)), (3, self.relay.as_peer())]);
        use_relay(one);
    }

    fn introduce_target(&self, two: &Node) {
        two.meet(&[(1, self.unreachable(&self.one)), (3, self.relay.as_peer())]);
        self.relay.meet(&[(1, self.one.as_peer()), (2, two.as_peer())]);
    }

    /// Node 1 knows node 2 in this way.
    fn locate_target(&self, two: Peer) {
        self.one.meet(&[(2, two), (3, self.relay.as_peer())]);
    }

    async fn deliver(&self, number: u64) {
        send(&self.one, number);
        self.two.host.until(|host| host.numbers(Channel::Consensus).contains(&number)).await;
    }

    fn tunnels(&self) -> usize {
        self.relay.links.stats().accepted.tunnels
    }

    async fn until_tunnel_ends(&self) {
        self.one.host.until_event_without_timers(LOST).await;
        until(|| self.tunnels() == 0 && self.two.links.stats().accepted.connections == 0).await;
    }
}

/// The certificates of the three nodes. Each node has its own revocation list.
struct Certificates {
    authority: Authority,
    nodes: [(CertificateFiles, Arc<PeerTls>); 3],
}

impl Certificates {
    fn new() -> Self {
        let authority = Authority::new().unwrap();
        let nodes = [1, 2, 3].map(|number| {
            let id = own(number).node_id;
            let signed = authority.sign_node(id.as_str()).unwrap();
            let CertificateFiles { ca, cert, key } = signed.clone();
            let crl = cert.with_extension("crl");
            std::fs::write(&crl, authority.revocation_list(&[]).unwrap()).unwrap();
            let files = PeerTlsFiles { ca, cert, key, crl: Some(crl) };
            (signed, Arc::new(PeerTls::load(files, id).unwrap()))
        });
        Self { authority, nodes }
    }

    fn trio(&self) -> Trio {
        Trio::new(|number| {
            let (_, tls) = &self.nodes[usize::from(number) - 1];
            Node::with(own(number), Some(Arc::clone(tls)), options())
        })
    }

    fn revoke(&self, on: usize, revoked: usize) {
        let (files, tls) = &self.nodes[on - 1];
        let list = self.authority.revocation_list(&[&self.nodes[revoked - 1].0]).unwrap();
        std::fs::write(files.cert.with_extension("crl"), list).unwrap();
        tls.files.reload().unwrap();
    }
}

fn with_and_without_tls(test: impl AsyncFn(Trio)) {
    run(async { test(Trio::plain()).await });
    run(async { test(Certificates::new().trio()).await });
}

/// Each ordered pair of the three nodes.
const PAIRS: [(usize, usize); 6] = [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)];

#[test]
fn frames_and_questions_go_through_the_relay() {
    with_and_without_tls(async |trio| {
        let Trio { one, two, relay, .. } = &trio;
        // The relay's own path does not apply to its tunnels.
        relay.links.set_relays(&BTreeMap::from([(TWO, ONE)]));
        one.links.send(TWO, Channel::Consensus, frame(1, 8 << 20)).unwrap();
        trio.deliver(2).await;
        assert_eq!(
            *two.host.frames.borrow(),
            [1, 2].map(|number| (ONE, Channel::Consensus, number))
        );
        assert!(one.stats(Channel::Consensus).is_relayed);
        let relayed = relay.links.stats().accepted;
        assert_eq!((relayed.tunnels, relayed.frames, relayed.relayed_bytes >> 20), (1, 0, 8));
        let (address, question) = (trio.unreachable(two).address, vec![7; 900_000]);
        let answered = one.links.ask_member(TWO, &address, &question).await.unwrap();
        assert_eq!(answered.message, [b"n1 asked ".as_slice(), &question].concat());
        // Connections that prove an address stay direct.
        assert!(one.links.ask(&address, b"?").await.is_err());
        assert_eq!(one.links.start_at(TWO, &address).await, None);
    });
}

#[test]
fn the_end_of_the_target_is_noticed_without_a_timeout() {
    with_and_without_tls(async |mut trio| {
        trio.deliver(1).await;
        trio.two.stop_listening().await;
        trio.until_tunnel_ends().await;
        assert!(!trio.one.stats(Channel::Consensus).is_relayed);
        assert!(failure(&trio.one).await.contains("the relay cannot reach n2"));
    });
}

#[test]
fn a_link_changes_its_path_without_a_gap() {
    with_and_without_tls(async |trio| {
        let one = &trio.one;
        trio.locate_target(trio.two.as_peer());
        trio.deliver(1).await;
        for (number, relays) in [(2, BTreeMap::new()), (3, BTreeMap::from([(TWO, THREE)]))] {
            one.host.events.take();
            one.links.set_relays(&relays);
            one.host.until_event_without_timers(LOST).await;
            assert_eq!(one.host.events.take(), [LOST, UP]);
            trio.deliver(number).await;
            until(|| trio.tunnels() == relays.len()).await;
        }
        // The path of another node does not concern this link.
        one.links.set_relays(&BTreeMap::from([(TWO, THREE), (THREE, TWO)]));
        trio.deliver(4).await;
        assert_eq!((trio.tunnels(), one.stats(Channel::Consensus).connects), (1, 3));
    });
}

#[test]
fn a_new_path_interrupts_a_backoff_and_a_dial() {
    run(async {
        let trio = Trio::plain();
        let one = &trio.one;
        one.links.set_relays(&BTreeMap::new());
        send(one, 1);
        one.host.until_event(UNREACHED).await;
        use_relay(one);
        one.host.until_event_without_timers(UP).await;

        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = silent.local_addr().unwrap().to_string();
        one.links.set_relays(&BTreeMap::new());
        trio.locate_target(Peer { address, ..trio.two.as_peer() });
        send(one, 2);
        let _unanswered = silent.accept().await.unwrap();
        use_relay(one);
        trio.two.host.until(|host| host.numbers(Channel::Consensus) == [2]).await;
    });
}

#[test]
fn a_slow_target_blocks_the_sender_and_a_new_path_interrupts_the_write() {
    run(async {
        let trio = Trio::plain();
        let one = &trio.one;
        trio.locate_target(trio.two.as_peer());
        trio.two.host.is_behind.set(true);
        trio.deliver(0).await;
        let (mut megabytes, mut refusals) = (0, 0);
        let mut next = frame(1, 1 << 20);
        while refusals < 200 {
            match one.links.send(TWO, Channel::Consensus, next) {
                Ok(()) => (next, megabytes, refusals) = (frame(1, 1 << 20), megabytes + 1, 0),
                Err(unsent) => (next, refusals) = (*unsent.frame, refusals + 1),
            }
            assert!(megabytes < 200, "the relay buffers without a bound");
            tokio::task::yield_now().await;
        }
        assert_eq!(one.host.events.take(), [UP]);
        one.links.set_relays(&BTreeMap::new());
        one.host.until_event_without_timers(UP).await;
        trio.deliver(2).await;
    });
}

#[test]
fn each_node_ends_a_tunnel_with_a_revoked_certificate() {
    for (on, revoked) in PAIRS {
        run(async {
            let certificates = Certificates::new();
            let trio = certificates.trio();
            trio.deliver(1).await;
            certificates.revoke(on, revoked);
            trio.until_tunnel_ends().await;
            let why = failure(&trio.one).await;
            assert!(why.contains("certificate"), "{on} revokes {revoked}: {why}");
        });
    }
}

#[test]
fn each_node_ends_a_tunnel_with_a_removed_node() {
    for (on, removed) in PAIRS {
        run(async {
            let trio = Trio::plain();
            trio.deliver(1).await;
            let node = [&trio.one, &trio.two, &trio.relay][on - 1];
            let known = node.host.directory.borrow().as_ref().unwrap().peers.clone();
            let known = known.into_iter().map(|(number, peer)| (number.0, peer));
            node.meet(&Vec::from_iter(known.filter(|(number, _)| usize::from(*number) != removed)));
            trio.until_tunnel_ends().await;
        });
    }
}

#[test]
fn each_node_can_forbid_tunnels() {
    for forbidding in 1..=3 {
        run(async {
            let trio = Trio::new(|number| {
                let options = PeerOptions { allows_tunnels: number != forbidding, ..options() };
                Node::start_with(own(number), None, options)
            });
            send(&trio.one, 1);
            trio.one.host.until_event(UNREACHED).await;
            assert_eq!(trio.relay.links.stats().accepted.relayed_bytes, 0);
        });
    }
}

#[test]
fn both_ends_are_members_of_the_same_cluster_and_recovery() {
    run(async {
        for number in [1, 2] {
            let recovery = RecoveryId { number: 1, random: 1 };
            for (other, code) in [
                (Own { cluster: Some(ClusterId(1)), ..own(number) }, "wrong_cluster"),
                (Own { recovery, ..own(number) }, "other_recovery"),
            ] {
                let trio =
                    Trio::new(|of| plain(if of == number { other.clone() } else { own(of) }));
                assert!(failure(&trio.one).await.contains(code));
                assert_eq!(trio.relay.links.stats().accepted.relayed_bytes, 0);
            }
        }
    });
}

#[test]
fn a_relay_limits_its_tunnels() {
    run(async {
        let limited = || PeerOptions { connections_max: 4, ..options() };
        let trio = Trio::new(|number| Node::start_with(own(number), None, limited()));
        trio.deliver(1).await;
        assert!(failure(&trio.one).await.contains("too many tunnels"));
        assert_eq!(trio.relay.host.events.take(), [Event::RelayFull(ONE, TWO)]);
        trio.deliver(2).await;
    });
}

#[test]
fn a_tunnel_inside_a_tunnel_is_refused() {
    run(async {
        let Trio { one, relay, .. } = &Trio::plain();
        let directory = one.host.directory.borrow().clone().unwrap();
        let shared = Shared::new(directory, None, one.host.clone(), options());
        let address = &relay.address.to_string();
        for channel in [Channel::Relay(THREE), Channel::Tunnel] {
            let (outer, inner) =
                (shared.hello(Channel::Relay(TWO), THREE), shared.hello(channel, TWO));
            let dial = |hello| Dial { address, tls: None, hello, timeout: DAY };
            let (tunnel, _) = dial(&outer).run().await.unwrap();
            let error = dial(&inner).run_over(async { Ok(tunnel) }).await.unwrap_err();
            assert!(error.to_string().contains("only one relay"), "{error}");
        }
    });
}

#[test]
fn a_refusal_by_the_relay_is_not_taken_for_that_of_the_target() {
    run(async {
        let (trio, copy) = (Trio::plain(), second_start(1));
        trio.deliver(1).await;
        trio.introduce_dialer(&copy);
        assert!(failure(&copy).await.contains("duplicate_node"));
        send(&copy, 2);
        copy.host.until_event(UNREACHED).await;
        assert_eq!(copy.host.events.take(), [UNREACHED]);
    });
}

#[test]
fn the_target_refuses_a_duplicate_that_the_relay_accepts() {
    run(async {
        let (trio, copy) = (Trio::plain(), second_start(1));
        trio.locate_target(trio.two.as_peer());
        trio.one.links.set_relays(&BTreeMap::new());
        trio.deliver(1).await;
        trio.introduce_dialer(&copy);
        send(&copy, 2);
        copy.host.until_event(Event::Duplicate).await;
    });
}

#[test]
fn a_duplicate_behind_the_relay_does_not_replace_the_node_at_the_recorded_address() {
    run(async {
        let (trio, copy) = (Trio::plain(), second_start(2));
        trio.locate_target(trio.two.as_peer());
        trio.one.links.set_relays(&BTreeMap::new());
        trio.deliver(1).await;
        trio.introduce_target(&copy);
        use_relay(&trio.one);
        trio.one.host.until_event(LOST).await;
        assert_eq!(trio.one.host.events.take(), [UP, LOST]);
    });
}

#[test]
fn either_end_can_restart_while_the_link_is_broken() {
    run(async {
        let mut trio = Trio::plain();
        trio.deliver(1).await;
        trio.one.host.events.take();
        trio.two = second_start(2);
        trio.introduce_target(&trio.two);
        trio.one.host.until_event(UP).await;
        trio.deliver(2).await;

        trio.one = second_start(1);
        until(|| trio.two.links.stats().accepted.connections == 0).await;
        trio.introduce_dialer(&trio.one);
        trio.deliver(3).await;
    });
}

#[test]
fn a_probe_is_direct_and_checks_who_answers() {
    with_and_without_tls(async |trio| {
        let Trio { one, two, relay, .. } = &trio;
        assert_eq!(one.links.probe(TWO).await, None);
        trio.locate_target(Peer { address: relay.address.to_string(), ..two.as_peer() });
        assert_eq!(one.links.probe(TWO).await, None);
        trio.locate_target(two.as_peer());
        assert!(one.links.probe(TWO).await.is_some());
        assert_eq!(two.links.stats().accepted, stats::AcceptStats::default());

        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = silent.local_addr().unwrap().to_string();
        trio.locate_target(Peer { address, ..two.as_peer() });
        tokio::time::pause();
        assert_eq!(one.links.probe(TWO).await, None);
    });
}

#[test]
fn a_probe_that_a_duplicate_answers_fails() {
    run(async {
        let (trio, copy) = (Trio::plain(), second_start(2));
        trio.locate_target(copy.as_peer());
        trio.deliver(1).await;
        assert_eq!(trio.one.links.probe(TWO).await, None);
    });
}

#[test]
fn a_probe_is_longer_than_a_jumbo_frame_and_fails_if_only_its_hello_arrives() {
    run(async {
        let trio = Trio::plain();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        trio.locate_target(Peer { address, ..trio.two.as_peer() });
        let forward_only_the_hello = async {
            let mut dialer = listener.accept().await?.0;
            let mut target = tokio::net::TcpStream::connect(trio.two.address).await?;
            write_message(&mut target, &read_message(&mut dialer, HELLO_BYTES_MAX).await?).await?;
            write_message(&mut dialer, &read_message(&mut target, HELLO_BYTES_MAX).await?).await?;
            let large = read_message(&mut dialer, 1 << 20).await?;
            tokio::time::pause();
            std::io::Result::Ok((large.len(), dialer))
        };
        let (lost, round_trip) = tokio::join!(forward_only_the_hello, trio.one.links.probe(TWO));
        assert!(lost.unwrap().0 > 9_216);
        assert_eq!(round_trip, None);
    });
}
