//! What a node announces about its health and its load.

use std::time::Duration;

use ringfort_proto::peer;
use ringfort_types::NodeNumber;

use super::certificates::CertificateFault;
use crate::links::{BadLink, LinkFault, LossyLink};

/// The health and the load of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// How long the node's work has recently waited for the disk or the processor.
    pub delay: Duration,
    /// Whether reads or writes of its disk are slow, or have stalled.
    pub has_slow_disk: bool,
    /// Whether the node's threads do not get the processor in time.
    pub has_slow_processor: bool,
    /// Whether the node's disk has no space for more data.
    pub has_full_disk: bool,
    /// Whether the node cannot connect to a node that other nodes reach.
    pub has_broken_link: bool,
    /// The first of its bad links.
    pub bad_links: [Option<BadLink>; 4],
    /// The first of its links that lose packets.
    pub lossy_links: [Option<LossyLink>; 4],
    /// What is wrong with the certificates that the node has in use.
    pub certificate_fault: Option<CertificateFault>,
    /// Whether most nodes reach the node more slowly than they reach comparable nodes.
    pub has_slow_network: bool,
    /// Whether the node stays so slow that a majority which needs the node would fail requests.
    pub is_very_slow: bool,
    /// Whether the node's disk or one of its workers makes almost no progress.
    pub is_stuck: bool,
    /// Whether files of the node's data directory are gone. Such a node also counts as stuck.
    pub has_lost_files: bool,
    /// Whether the node cannot measure its disk, its memory or its files.
    pub has_failed_measurement: bool,
    /// Whether the node was slow too recently to receive leaderships.
    pub is_on_probation: bool,
    /// How far the node's wall clock is ahead of the clocks of most nodes, in milliseconds. 0 means that the clocks agree.
    pub clock_offset_ms: i64,
    /// The rate of client requests that the node received.
    pub requests_per_second: u64,
    /// The free space on the node's disk, or `None` if that is unknown.
    pub disk_free_bytes: Option<u64>,
}

impl Health {
    /// Whether the node should not lead.
    #[must_use]
    pub fn is_slow(&self) -> bool {
        self.has_slow_disk || self.has_slow_processor || self.has_slow_network || self.is_stuck
    }

    /// Whether the node is so slow that requests may fail if the node leads their shards.
    pub(crate) fn fails_requests(&self) -> bool {
        self.is_very_slow || self.has_slow_network || self.is_stuck
    }

    /// The health without the figures that change all the time.
    pub(crate) fn without_figures(self) -> Self {
        let without_share =
            |link: LossyLink| LossyLink { percent: link.percent.map(|_| 0), ..link };
        Self {
            delay: Duration::ZERO,
            lossy_links: self.lossy_links.map(|link| link.map(without_share)),
            clock_offset_ms: self.clock_offset_ms.signum(),
            requests_per_second: 0,
            disk_free_bytes: None,
            ..self
        }
    }
}

impl From<Health> for peer::Health {
    fn from(health: Health) -> Self {
        let link = |link: BadLink| peer::BadLink {
            node: link.to.0.into(),
            slow: link.fault == LinkFault::Slow,
            relay: link.relay.map(|relay| relay.0.into()),
        };
        let lossy = |link: LossyLink| peer::LossyLink {
            node: link.to.0.into(),
            percent: link.percent.map(u32::from),
        };
        let certificate_fault = health.certificate_fault.map(CertificateFault::to_wire);
        Self {
            delay_ms: u64::try_from(health.delay.as_millis()).unwrap_or(u64::MAX),
            slow_disk: health.has_slow_disk,
            slow_processor: health.has_slow_processor,
            full_disk: health.has_full_disk,
            broken_link: health.has_broken_link,
            bad_links: health.bad_links.into_iter().flatten().map(link).collect(),
            lossy_links: health.lossy_links.into_iter().flatten().map(lossy).collect(),
            certificate_fault: certificate_fault.unwrap_or_default().into(),
            slow_network: health.has_slow_network,
            very_slow: health.is_very_slow,
            stuck: health.is_stuck,
            lost_files: health.has_lost_files,
            failed_measurement: health.has_failed_measurement,
            on_probation: health.is_on_probation,
            clock_offset_ms: health.clock_offset_ms,
            requests_per_second: health.requests_per_second,
            disk_free_bytes: health.disk_free_bytes,
        }
    }
}

impl From<&peer::Health> for Health {
    fn from(health: &peer::Health) -> Self {
        let number = |node: u32| node.try_into().ok().map(NodeNumber);
        let link = |link: &peer::BadLink| {
            let fault = if link.slow { LinkFault::Slow } else { LinkFault::Broken };
            Some(BadLink { to: number(link.node)?, fault, relay: link.relay.and_then(number) })
        };
        let lossy = |link: &peer::LossyLink| {
            let percent = link.percent.map(u8::try_from).transpose().ok()?;
            Some(LossyLink { to: number(link.node)?, percent })
        };
        Self {
            delay: Duration::from_millis(health.delay_ms),
            has_slow_disk: health.slow_disk,
            has_slow_processor: health.slow_processor,
            has_full_disk: health.full_disk,
            has_broken_link: health.broken_link,
            bad_links: std::array::from_fn(|at| health.bad_links.get(at).and_then(link)),
            lossy_links: std::array::from_fn(|at| health.lossy_links.get(at).and_then(lossy)),
            certificate_fault: CertificateFault::from_wire(health.certificate_fault()),
            has_slow_network: health.slow_network,
            is_very_slow: health.very_slow,
            is_stuck: health.stuck,
            has_lost_files: health.lost_files,
            has_failed_measurement: health.failed_measurement,
            is_on_probation: health.on_probation,
            clock_offset_ms: health.clock_offset_ms,
            requests_per_second: health.requests_per_second,
            disk_free_bytes: health.disk_free_bytes,
        }
    }
}
