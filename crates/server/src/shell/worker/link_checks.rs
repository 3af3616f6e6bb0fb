//! Checks the first worker's direct links for packet loss, for a wrong MTU, and for certificates that a new connection would refuse.
//!
//! The results go to the node's member. A probe has a connection of its own, so it cannot break a link that works with small packets.

use std::rc::Rc;
use std::time::Duration;

use ringfort_cluster::control::Verdict;
use ringfort_node::{Input, MemberInput};
use ringfort_types::NodeNumber;

use crate::shell::peers::SocketDiagnostics;
use crate::shell::worker::host::Host;

/// The time between two rounds of checks.
const ROUND: Duration = Duration::from_secs(1);
/// The rounds between two probes of a sound link.
const PROBE_ROUNDS: u64 = 60;
/// The rounds between two probes of a link whose last dial has met an obstacle.
const FOLLOW_UP_ROUNDS: u64 = 5;

/// The schedule of the checks.
#[derive(Debug, Default)]
pub(super) struct LinkChecks {
    rounds: u64,
    since_round: Duration,
}

impl LinkChecks {
    pub(super) fn handle_tick(&mut self, host: &Host, tick: Duration) {
        self.since_round += tick;
        if self.since_round >= ROUND {
            run(host, self.rounds);
            *self = Self { rounds: self.rounds + 1, since_round: Duration::ZERO };
        }
    }
}

fn run(host: &Host, round: u64) {
    let Some(links) = host.peers.links() else { return };
    let connections = links.direct_connections();
    if connections.is_empty() {
        return;
    }
    let diagnostics = SocketDiagnostics::open();
    let mut results = Vec::new();
    for (node, ends) in connections {
        let mut is_stalled = false;
        if let Ok(diagnostics) = &diagnostics {
            results.push(diagnostics.read(ends).map(|reading| {
                host.handle(Input::Member(MemberInput::TcpCounters(node, reading.counters)));
                is_stalled = reading.is_stalled;
            }));
        }
        // If only the other node's connection stalls, that node falls silent while this connection looks sound.
        let verdict = host.with_driver(|driver| driver.member()?.verdict(node));
        let is_silent = verdict.is_some_and(|verdict| verdict != Verdict::Alive);
        if is_stalled || is_silent || is_probe_due(round, node, host.peers.obstacle(node).is_some())
        {
            // The probe reports its outcome by itself. Its round trip is dropped, so that it has no influence on the choice of relays.
            let links = Rc::clone(&links);
            tokio::task::spawn_local(async move { links.probe(node).await });
        }
    }
    let read = results.into_iter().reduce(Result::or).unwrap_or(Ok(()));
    host.shared.found.loss_measurement.handle_round(diagnostics.and(read));
}

/// The probes of different nodes are in different rounds, and begin a few seconds after the start.
fn is_probe_due(round: u64, node: NodeNumber, has_obstacle: bool) -> bool {
    let rounds = if has_obstacle { FOLLOW_UP_ROUNDS } else { PROBE_ROUNDS };
    round % rounds == (u64::from(node.0) + FOLLOW_UP_ROUNDS) % rounds
}
