//! Tests of the failure detector alone. Whole clusters are in the simulator.

use std::time::Duration;

use bytes::{BufMut, Bytes};
use prost::Message as _;
use ringfort_placement::{Capacity, ReplicationFactor, Zone};
use ringfort_proto::peer::{self, probe_header::Kind, probed_member::State};
use ringfort_types::{BootId, ClusterId, FeatureLevel, Incarnation, Monotonic, NodeId, NodeNumber};

use super::detector::Detector;
use super::process::Process;
use super::status::OwnStatus;
use crate::control::{
    Addresses, BalancerSettings, ClusterSettings, ControlPlane, FormationRecord, NodeInfo,
    NodeName, ReadsBy, TEXT_BYTES_MAX, Verdict,
};
use crate::health::Health;

const FIXTURE: &[u8] = include_bytes!("../../fixtures/gossip-level4.bin");
const NODES: [NodeNumber; 3] = [NodeNumber(0), NodeNumber(1), NodeNumber(2)];

fn control() -> ControlPlane {
    let settings = ClusterSettings {
        shards: 1,
        replication_factor: ReplicationFactor::new(3).unwrap(),
        heartbeat: Duration::from_millis(100),
        election_timeout: Duration::from_secs(1),
        reads: ReadsBy::Lease,
        feature_level: FeatureLevel(4),
        balancer: BalancerSettings::default(),
        keyspace_events: 0,
    };
    let founders = NODES.map(|node| NodeInfo {
        name: NodeName {
            id: NodeId::parse(&format!("n{node}")).unwrap(),
            incarnation: Incarnation(u128::from(node.0) + 1),
        },
        peer: format!("n{node}:7401"),
        client: format!("n{node}:7400"),
        zone: Zone::default(),
        capacity: Capacity::ONE,
    });
    let formation = FormationRecord::new(ClusterId(1), settings, founders.into()).unwrap();
    ControlPlane::new(NODES[0], formation, None).unwrap()
}

fn boot(number: u64) -> BootId {
    BootId(u128::from(number) << 64)
}

fn detector(node: NodeNumber, boot_number: u64) -> Detector {
    Detector::new(Monotonic(0), node, boot(boot_number), control().map())
}

fn status(boot_number: u64, generation: u64, sequence: u64) -> peer::Gossip {
    let boot_id = Bytes::copy_from_slice(&boot(boot_number).0.to_be_bytes());
    peer::Gossip { boot_id, generation, sequence, ..peer::Gossip::default() }
}

/// The process of generation 1 whose boot is 10 more than its node's number.
fn process(node: u16) -> Option<peer::ProbedProcess> {
    Some(Process::started(NodeNumber(node), boot(10 + u64::from(node))).encode())
}

fn member(node: u16, state: State) -> peer::ProbedMember {
    peer::ProbedMember { process: process(node), refutations: 3, state: state.into() }
}

/// A ping from node 1 to node 0, laid out as `docs/formats/gossip.md` says.
fn ping(members: &[peer::ProbedMember], rumors: &[(u32, peer::Gossip)]) -> peer::Gossip {
    let (from, to, kind) = (process(1), process(0), Kind::Ping.into());
    let header = peer::ProbeHeader { from, refutations: 2, to, kind, probe: 7, third: None };
    let mut packet = header.encode_length_delimited_to_vec();
    packet.put_u16(members.len().try_into().unwrap());
    for member in members {
        packet.extend(member.encode_length_delimited_to_vec());
    }
    for (number, status) in rumors {
        let rumor = peer::Rumor { number: *number, gossip: Some(status.clone()) }.encode_to_vec();
        packet.put_u16(rumor.len().try_into().unwrap());
        packet.extend(rumor);
    }
    peer::Gossip {
        packet: packet.into(),
        receiver: Some(member(0, State::Alive)),
        ..status(11, 1, 4)
    }
}

fn verdicts(detector: &mut Detector) -> Vec<(NodeNumber, Verdict)> {
    detector.handle_tick(Monotonic(0));
    std::iter::from_fn(|| detector.poll_verdict()).collect()
}

#[test]
fn the_packets_of_feature_level_4_never_change() {
    let health = Health {
        delay: Duration::from_millis(300),
        has_slow_disk: true,
        has_slow_processor: true,
        has_full_disk: true,
        has_broken_link: false,
        clock_offset_ms: -3_000,
        requests_per_second: 500,
        disk_free_bytes: Some(0),
        ..Health::default()
    };
    let rumor = peer::Gossip { epoch: 9, health: Some(health.into()), ..status(12, 1, 5) };
    let sent = ping(&[member(2, State::Suspect)], &[(2, rumor.clone())]);
    let sent = peer::Gossip { unix_ms: 1_800_000_000_000, ..sent };
    assert_eq!(sent.encode_to_vec(), FIXTURE);

    let mut detector = detector(NODES[0], 10);
    detector.handle_status(NODES[1], &peer::Gossip::decode(FIXTURE).unwrap()).unwrap();
    assert_eq!(detector.poll_rumor(), Some((NODES[2], rumor)));
    let (to, packet) = detector.poll_packet().unwrap();
    let header = peer::ProbeHeader::decode_length_delimited(packet).unwrap();
    assert_eq!((to, header.kind(), header.probe, header.to), (NODES[1], Kind::Ack, 7, process(1)));
    assert_eq!(verdicts(&mut detector), [(NODES[1], Verdict::Alive), (NODES[2], Verdict::Suspect)]);
}

#[test]
fn the_encoding_of_certificate_faults_and_lossy_links_never_changes() {
    let lossy = |to, percent| Some(crate::LossyLink { to: NodeNumber(to), percent });
    let health = Health {
        certificate_fault: Some(crate::CertificateFault::AuthorityExpired),
        lossy_links: [lossy(2, Some(12)), lossy(3, None), None, None],
        ..Health::default()
    };
    let bytes = [0xa0, 1, 4, 0xaa, 1, 4, 0x08, 2, 0x10, 12, 0xaa, 1, 2, 0x08, 3];
    assert_eq!(peer::Health::from(health).encode_to_vec(), bytes);
    assert_eq!(Health::from(&peer::Health::decode(&bytes[..]).unwrap()), health);
}

#[test]
fn a_node_whose_frames_arrive_has_time_to_refute_a_rumor_of_its_death() {
    for (is_heard, expected) in [
        (true, vec![(1, Verdict::Suspect), (21, Verdict::Down)]),
        (false, vec![(1, Verdict::Down)]),
    ] {
        let (mut detector, mut found) = (detector(NODES[0], 10), Vec::new());
        detector.handle_status(NODES[2], &status(12, 1, 1)).unwrap();
        assert_eq!(verdicts(&mut detector), [(NODES[2], Verdict::Alive)]);
        detector.handle_status(NODES[1], &ping(&[member(2, State::Down)], &[])).unwrap();
        for tick in 1..30 {
            detector.handle_heard(NODES[1 + usize::from(is_heard)]);
            detector.handle_tick(Monotonic(tick * 100_000_000));
            let all = std::iter::from_fn(|| detector.poll_verdict());
            found.extend(all.filter(|(node, _)| *node == NODES[2]).map(|(_, it)| (tick, it)));
        }
        assert_eq!(found, expected);
    }
}

#[test]
fn damaged_packets_cause_no_panic() {
    let good = peer::Gossip::decode(FIXTURE).unwrap();
    let mut refused = 0;
    for position in 0..good.packet.len() {
        let changed = [0, 1, 2, 0x7f, 0xff].map(|byte| {
            let mut packet = good.packet.to_vec();
            packet[position] = byte;
            Bytes::from(packet)
        });
        let mut detector = detector(NODES[0], 10);
        for packet in changed.into_iter().chain([good.packet.slice(..position)]) {
            let status = peer::Gossip { packet, ..good.clone() };
            refused += usize::from(detector.handle_status(NODES[1], &status).is_err());
            (1..40).for_each(|tick| detector.handle_tick(Monotonic(tick * 100_000_000)));
        }
    }
    assert!(refused > good.packet.len());
    // No generation follows the last one.
    let mut detector = detector(NODES[0], 10);
    for state in [State::Alive, State::Down, State::Suspect, State::Down] {
        let process = process(0).map(|own| peer::ProbedProcess { generation: u64::MAX, ..own });
        let receiver =
            Some(peer::ProbedMember { process, refutations: 65_535, state: state.into() });
        detector.handle_status(NODES[1], &peer::Gossip { receiver, ..good.clone() }).unwrap();
        detector.handle_tick(Monotonic(0));
    }
    assert_eq!(detector.generation(), u64::MAX);
}

#[test]
fn a_new_process_overtakes_the_generation_of_an_earlier_one() {
    let mut other = detector(NODES[0], 10);
    other.handle_status(NODES[1], &status(99, 40, 7)).unwrap();
    let mut restarted = detector(NODES[1], 11);
    let mut greeting = status(10, 0, 0);
    other.complete(NODES[1], &mut greeting);
    restarted.handle_status(NODES[0], &greeting).unwrap();
    assert_eq!(restarted.generation(), 41);
}

#[test]
fn an_older_status_never_replaces_a_newer_one() {
    let mut detector = detector(NODES[0], 10);
    let hear = |detector: &mut Detector, rumor: peer::Gossip| {
        detector.handle_status(NODES[1], &ping(&[], &[(2, rumor)])).unwrap();
        detector.poll_rumor().is_some()
    };
    assert!(detector.accept(NODES[2], &status(12, 2, 5)));
    assert!(!hear(&mut detector, status(12, 2, 4)));
    assert!(!hear(&mut detector, status(99, 1, 9)), "of an earlier process");
    assert!(hear(&mut detector, status(12, 2, 6)));
    assert!(!detector.accept(NODES[2], &status(12, 2, 5)), "the rumor was faster");
    assert!(detector.accept(NODES[2], &status(13, 1, 0)), "the node has restarted");
}

/// Its suspicion would spread to the nodes that know the new node.
#[test]
fn a_node_that_the_map_lacks_is_not_accused() {
    let mut detector = detector(NODES[0], 10);
    detector.handle_status(NODES[1], &ping(&[member(3, State::Alive)], &[])).unwrap();
    let accusation = process(3).unwrap().encode_to_vec();
    for tick in 1..100 {
        detector.handle_tick(Monotonic(tick * 100_000_000));
        while let Some((_, packet)) = detector.poll_packet() {
            assert!(!packet.windows(accusation.len()).any(|bytes| bytes == accusation));
        }
    }
}

#[test]
fn a_node_that_hangs_before_its_first_status_is_down_until_it_sends_one() {
    let mut detector = detector(NODES[0], 10);
    detector.handle_heard(NODES[1]);
    let mut found = Vec::new();
    for tick in 1..100 {
        detector.handle_tick(Monotonic(tick * 100_000_000));
        found.extend(detector.poll_verdict().map(|verdict| (tick, verdict)));
    }
    assert_eq!(found, [(43, (NODES[1], Verdict::Down))], "the other node may be starting");
    detector.handle_status(NODES[1], &status(11, 1, 0)).unwrap();
    detector.handle_tick(Monotonic(10_000_000_000));
    assert_eq!(detector.poll_verdict(), Some((NODES[1], Verdict::Alive)));
}

#[test]
fn the_largest_status_fits_into_a_rumor() {
    let mut control = control();
    let address = "a".repeat(TEXT_BYTES_MAX);
    let addresses = Addresses { peer: address.clone(), client: address };
    control.handle_own_addresses(Monotonic(0), boot(10), addresses);
    let mut own = OwnStatus::new(boot(10), "0.1.0");
    own.set_warnings(&vec!["\u{10348}".repeat(1_000); 100]);
    let mut detector = detector(NODES[0], 10);
    detector.spread(own.encode(&control, Health::default()));
    detector.handle_status(NODES[1], &ping(&[], &[])).unwrap();
    assert!(detector.poll_packet().unwrap().1.len() > 16 * 600 * 4);
}
