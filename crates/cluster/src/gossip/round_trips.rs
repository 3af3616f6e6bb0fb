//! Measures the time to each other node and back, on the probes of the failure detector.

use std::collections::BTreeMap;
use std::time::Duration;

use prost::Message as _;
use ringfort_proto::peer::{ProbeHeader, probe_header::Kind};
use ringfort_types::{Monotonic, NodeNumber};

/// The latest direct probe of each node that was answered. It includes the time in the queues of both nodes.
#[derive(Debug, Default)]
pub struct RoundTrips {
    /// A node has one probe under way: its target, its number, and when it left.
    open: Option<(NodeNumber, u32, Monotonic)>,
    latest: BTreeMap<NodeNumber, Duration>,
}

impl RoundTrips {
    /// The time of a node. `None`: it has answered no probe since the start, or since it was down.
    #[must_use]
    pub fn of(&self, node: NodeNumber) -> Option<Duration> {
        self.latest.get(&node).copied()
    }

    pub(super) fn handle_sent(&mut self, now: Monotonic, to: NodeNumber, packet: &[u8]) {
        if let Some(probe) = number_of(Kind::Ping, packet) {
            self.open = Some((to, probe, now));
        }
    }

    pub(super) fn handle_received(&mut self, now: Monotonic, from: NodeNumber, packet: &[u8]) {
        let answered = number_of(Kind::Ack, packet).map(|probe| (from, probe));
        if let Some((.., sent)) =
            self.open.take_if(|(to, probe, _)| answered == Some((*to, *probe)))
        {
            self.latest.insert(from, now.since(sent));
        }
    }

    pub(super) fn handle_down(&mut self, node: NodeNumber) {
        self.latest.remove(&node);
    }
}

/// The number of the probe in a packet of this kind. The failure detector counts malformed packets.
fn number_of(kind: Kind, packet: &[u8]) -> Option<u32> {
    let header = ProbeHeader::decode_length_delimited(packet).ok()?;
    (header.kind() == kind).then_some(header.probe)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packet(kind: Kind, probe: u32) -> Vec<u8> {
        ProbeHeader { kind: kind.into(), probe, ..ProbeHeader::default() }
            .encode_length_delimited_to_vec()
    }

    #[test]
    fn only_the_first_answer_to_the_open_probe_counts() {
        let (mut trips, [a, b]) = (RoundTrips::default(), [1, 2].map(NodeNumber));
        let at = |ms| Monotonic(0) + Duration::from_millis(ms);
        trips.handle_sent(at(10), a, &packet(Kind::Ping, 7));
        trips.handle_sent(at(11), b, &packet(Kind::Gossip, 0));
        trips.handle_received(at(12), a, &packet(Kind::Ack, 6));
        trips.handle_received(at(13), b, &packet(Kind::Ack, 7));
        trips.handle_received(at(14), a, &packet(Kind::Ping, 7));
        trips.handle_received(at(15), a, &[]);
        assert_eq!((trips.of(a), trips.of(b)), (None, None));
        trips.handle_received(at(30), a, &packet(Kind::Ack, 7));
        trips.handle_received(at(90), a, &packet(Kind::Ack, 7));
        assert_eq!(trips.of(a), Some(Duration::from_millis(20)));
        trips.handle_down(a);
        assert_eq!(trips.of(a), None);
    }
}
