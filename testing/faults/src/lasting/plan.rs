//! What a seed chooses for a round: the cluster, the faults and their severities.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use clap::ValueEnum;
use ringfort_testkit::Random;

use crate::faults::pick;
use crate::site::NAMES;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kind {
    /// A firewall resets the connections between two nodes.
    ResetLink,
    HungReads,
    /// Everything that a node sends to other nodes is late.
    SlowNetwork,
    /// All packets between two nodes are lost.
    SilentLink,
    HungSyncs,
    SlowLink,
    SlowReads,
    /// A node runs only briefly between pauses, as under a CPU limit.
    SlowProcessor,
    /// The packets of one direction are lost.
    OneWayLink,
    SlowSyncs,
    /// The wall clock of one node is wrong.
    ClockOffset,
    /// The wall clocks of all nodes jump together.
    ClockStep,
}

const LINKS: [Kind; 4] = [Kind::ResetLink, Kind::SilentLink, Kind::OneWayLink, Kind::SlowLink];

#[derive(Clone, Copy, Debug)]
pub(super) struct Fault {
    pub(super) kind: Kind,
    pub(super) node: usize,
    /// The other end, if the fault is that of a link.
    pub(super) peer: Option<usize>,
    /// The delay, the pause, or the error of the clock. It is zero for a kind without degrees.
    pub(super) severity: Duration,
    /// Whether a wrong clock is behind.
    pub(super) is_behind: bool,
}

/// At most one node is faulty, and no node has two faults. So each shard has a sound majority, and each bad link has a relay.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) nodes: Range<usize>,
    pub(super) workers: u64,
    pub(super) faults: Vec<Fault>,
    /// No requests are sent in the time that the cluster has for healing.
    pub(super) is_idle: bool,
    /// The node that is killed if the cluster claims to be healthy.
    pub(super) victim: usize,
}

impl Plan {
    pub(super) fn choose(kind: Kind, random: &mut Random) -> Self {
        let count = if random.percent(60) { 3 } else { 5 };
        let mut order = Vec::from_iter(0..count);
        order.sort_by_cached_key(|_| random.next());
        let mut faults = vec![Fault::choose(kind, (order[0], order[1]), random)];
        if count == 5 && random.percent(50) {
            faults.extend(
                pick(random, &LINKS).map(|link| Fault::choose(link, (order[2], order[3]), random)),
            );
        }
        Self {
            nodes: 0..count,
            workers: 1 + random.below(3),
            is_idle: random.percent(25),
            victim: order[count - 1],
            faults,
        }
    }

    /// Both ends of a bad link are sound.
    pub(super) fn is_sound(&self, node: usize) -> bool {
        self.faults.iter().all(|fault| {
            fault.node != node || fault.peer.is_some() || fault.kind == Kind::ClockStep
        })
    }

    /// The node that has one of these faults.
    pub(super) fn node_with(&self, kinds: &[Kind]) -> Option<usize> {
        self.faults.iter().find(|fault| kinds.contains(&fault.kind)).map(|fault| fault.node)
    }
}

impl Fault {
    pub(super) fn choose(kind: Kind, (node, peer): (usize, usize), random: &mut Random) -> Self {
        // Each doubling is equally likely, so many severities lie near the limits at which a node reports a problem.
        let mut draw = |least_ms: u64, doublings| {
            let lower_ms = least_ms << random.below(doublings);
            Duration::from_millis(lower_ms + random.below(lower_ms))
        };
        let severity = match kind {
            Kind::SlowLink | Kind::SlowNetwork => draw(15, 6),
            Kind::SlowReads | Kind::SlowSyncs => draw(20, 7),
            Kind::SlowProcessor => draw(40, 5),
            Kind::ClockOffset => draw(3_000, 12),
            Kind::ClockStep => draw(3_000, 8),
            _ => Duration::ZERO,
        };
        Self {
            kind,
            node,
            peer: LINKS.contains(&kind).then_some(peer),
            severity,
            is_behind: random.percent(50),
        }
    }

    /// Whether the status has to be `degraded`, even if no request fails. Severities near a limit may have either status.
    pub(super) fn degrades(&self) -> bool {
        match self.kind {
            Kind::ResetLink
            | Kind::SilentLink
            | Kind::OneWayLink
            | Kind::HungReads
            | Kind::HungSyncs => true,
            Kind::SlowLink | Kind::SlowNetwork => self.severity >= Duration::from_millis(100),
            Kind::ClockOffset => self.severity >= Duration::from_secs(65),
            Kind::SlowReads | Kind::SlowSyncs | Kind::SlowProcessor | Kind::ClockStep => false,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = if self.kind == Kind::ClockStep { "all nodes" } else { NAMES[self.node] };
        write!(f, "{:?} of {node}", self.kind)?;
        if let Some(peer) = self.peer {
            write!(f, " to {}", NAMES[peer])?;
        }
        match self.kind {
            Kind::ClockOffset | Kind::ClockStep if self.is_behind => {
                write!(f, " by -{:?}", self.severity)
            }
            _ if self.severity.is_zero() => Ok(()),
            _ => write!(f, " by {:?}", self.severity),
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let idle = if self.is_idle { " idle" } else { "" };
        write!(f, "{}{idle} nodes with {} workers", self.nodes.end, self.workers)?;
        self.faults.iter().try_for_each(|fault| write!(f, ", {fault}"))
    }
}
