//! Describes the health of a node for operators. Each sentence ends with a remedy.

use std::time::Duration;

use ringfort_status::{ProblemKind, ProblemView};
use ringfort_types::{NodeNumber, format_duration};

use super::certificates::CertificateFault;
use super::report::Health;
use crate::control::ClusterMap;
use crate::links::{BadLink, LinkFault, LossyLink, Obstacle};

/// A clock that is wrong by this time degrades the cluster, because tokens and the dates of backups depend on that clock.
const CLOCK_WRONG: Duration = Duration::from_secs(60);

const STUCK_DISK: &str = "its disk hangs, fails or is extremely slow, so its replicas are no working copies: check the disk and the kernel's log, and repair the disk or replace the node";
const STUCK_THREAD: &str = "a worker thread hangs or hardly runs, so the node's replicas are no working copies: check the disk and the processor limits, and restart the node";
const LOST_FILES: &str = "its data files were deleted or moved, so it acknowledges no writes, and its replicas would not survive a restart: run `ringfort backup create` before you stop any node";
const FAILED_MEASUREMENT: &str = "it cannot measure its disk, its memory or its files, so it may fill up or lose files unnoticed: see its warning in `ringfort cluster status`, and remove the cause";
const SLOW_DISK: &str =
    "its disk is slow: look for other programs that use it, and check its health";
const SLOW_PROCESSOR: &str = "it waits for the processor: look for other programs on its machine, and for limits of its container";
const SLOW_NETWORK: &str = "most nodes reach it much more slowly than they reach each other: check its network interface and its switch port, or correct its zone with `ringfort cluster set-node` if the node is in another site";
const DISTANCE: &str = ". If the nodes are in distant sites, give each site its own zone, and raise the election timeout to ten round trips, which the metric ringfort_peer_round_trip_seconds shows: for 300ms, run `ringfort cluster set election_timeout=3s`";
const LOSS_REMEDY: &str = "look for errors and drops on the network interfaces (`ip -s link`), switches and firewalls between the two nodes, and for a link that is saturated";
const UNNAMED_LINK: &str = "it cannot connect to a running node: ask it with `ringfort cluster status` which node that is, and check the network between the two";

impl Health {
    /// What is wrong with the node. The map has the names of the other nodes.
    #[must_use]
    pub fn problems(&self, map: &ClusterMap) -> Vec<ProblemView> {
        use ProblemKind as Kind;
        let offset = Duration::from_secs(self.clock_offset_ms.unsigned_abs() / 1000);
        let side = if self.clock_offset_ms > 0 { "ahead of" } else { "behind" };
        let clock = format!(
            "its clock is {} {side} those of the other nodes: check its time service",
            format_duration(offset)
        );
        let all = [
            (self.has_lost_files, Kind::LostFiles, true, LOST_FILES),
            (self.has_failed_measurement, Kind::FailedMeasurement, true, FAILED_MEASUREMENT),
            (
                self.is_stuck && !self.has_lost_files,
                Kind::Stuck,
                true,
                if self.has_slow_disk { STUCK_DISK } else { STUCK_THREAD },
            ),
            (
                self.has_full_disk,
                Kind::FullDisk,
                false,
                "its disk is full: delete keys, or add space",
            ),
            (self.has_slow_disk && !self.is_stuck, Kind::SlowDisk, self.is_very_slow, SLOW_DISK),
            (
                self.has_slow_processor && !self.is_stuck,
                Kind::SlowProcessor,
                self.is_very_slow,
                SLOW_PROCESSOR,
            ),
            (self.has_slow_network, Kind::SlowNetwork, true, SLOW_NETWORK),
            // Versions before 0.4.0 do not name the other end.
            (
                self.has_broken_link && self.bad_links[0].is_none(),
                Kind::BrokenLink,
                true,
                UNNAMED_LINK,
            ),
            (self.clock_offset_ms != 0, Kind::ClockOffset, offset >= CLOCK_WRONG, &clock),
        ];
        let present = all.into_iter().filter(|(is_present, ..)| *is_present);
        let present = present.map(|(_, kind, grave, text)| ProblemView {
            kind,
            detail: text.to_owned(),
            grave,
            ..ProblemView::default()
        });
        present
            .chain(self.bad_links.iter().filter_map(|link| of_link((*link)?, map)))
            .chain(self.lossy_links.iter().filter_map(|link| of_lossy_link((*link)?, map)))
            .chain(self.certificate_fault.map(CertificateFault::problem))
            .collect()
    }
}

/// What follows the backup of a node that has lost files. `has_lost_files` and `is_down` describe each node.
pub(crate) fn way_back(
    map: &ClusterMap,
    node: NodeNumber,
    has_lost_files: impl Fn(NodeNumber) -> bool,
    is_down: impl Fn(NodeNumber) -> bool,
) -> &'static str {
    let keeps_majorities = |is_out: &dyn Fn(NodeNumber) -> bool| {
        map.groups().all(|(_, group)| {
            let voters = Vec::from_iter(group.voters().map(|replica| replica.id.node()));
            let working = voters.iter().filter(|voter| !is_out(**voter)).count();
            !voters.contains(&node) || 2 * working > voters.len()
        })
    };
    if keeps_majorities(&|voter| has_lost_files(voter) || is_down(voter)) {
        ". If the files cannot be put back, then start this node with an empty data directory, and with `--replace` and its id"
    } else if keeps_majorities(&has_lost_files) {
        ". First start the nodes that are down, because the backup and the repair need them"
    } else {
        ", with this node as the endpoint. The other nodes have too few copies for a repair, so then start all nodes with empty data directories, and restore the backup"
    }
}

fn of_lossy_link(link: LossyLink, map: &ClusterMap) -> Option<ProblemView> {
    let other = &map.member(link.to)?.info;
    let (peer, address) = (other.name.id.to_string(), &other.peer);
    let loss = match link.percent {
        Some(percent) => format!(
            "{percent}% of its packets, so requests wait for retransmissions: {LOSS_REMEDY}"
        ),
        None => format!("large packets: {}", Obstacle::LargePackets.remedy()),
    };
    let detail = format!("its link to node {peer} at {address} loses {loss}");
    Some(ProblemView {
        kind: ProblemKind::PacketLoss,
        detail,
        grave: true,
        peer: Some(peer),
        relay: None,
    })
}

fn of_link(link: BadLink, map: &ClusterMap) -> Option<ProblemView> {
    let other = &map.member(link.to)?.info;
    let (peer, address) = (other.name.id.to_string(), &other.peer);
    let relay = link.relay.and_then(|relay| Some(map.name_of(relay)?.to_string()));
    let (kind, fault) = match link.fault {
        LinkFault::Broken => (ProblemKind::BrokenLink, "broken"),
        LinkFault::Slow => (ProblemKind::SlowLink, "slow"),
    };
    let effect = match &relay {
        Some(relay) => {
            format!("so node {relay} relays the traffic until the link has worked for a while")
        }
        None => "and no node relays the traffic".to_owned(),
    };
    let distance = match link.fault {
        LinkFault::Broken => "",
        LinkFault::Slow => DISTANCE,
    };
    let detail = format!(
        "its link to node {peer} at {address} is {fault}, {effect}: check the firewalls, the packet loss and the MTU between the two nodes, in both directions{distance}"
    );
    Some(ProblemView { kind, detail, grave: true, peer: Some(peer), relay })
}
