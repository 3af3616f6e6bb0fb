//! Finds bad links between nodes, and the relays that lead around those links (`docs/rfd/0050-gray-failures.md`).
//!
//! ```text
//!   a ── echo ──╳── c      a gets no echo from c for 3 s, or only slow ones
//!   a ── echo ─────▶ b     "I doubt my link to c"
//!   a ◀──── echo ─── b     "c has answered me since you asked, within 1 ms"
//!   a ═════ b ═════ c      a dials c through b, and probes the direct link until that link works again
//! ```
//!
//! # Invariants
//! - A silent link is bad only if a third node reaches both ends. So the death, pause or return of a node is no bad link.
//! - A round trip that is too long for the election timeout makes a link slow, also if all other links are just as slow.
//! - A node vouches only for its direct links, so a tunnel has one hop.
//! - A pause of this process does not count as silence, and neither a late thread nor a full connection counts as a slow network.
//! - Packet loss and obstacles are only reported. They have no influence on the choice of relays.

mod echoes;
#[cfg(test)]
mod full_relay_tests;
mod loss;
mod obstacles;
mod path;
mod tolerance;

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_proto::peer::{Echo, GoodLink};
use ringfort_types::{Monotonic, NodeNumber};

use crate::control::ClusterMap;
use crate::rules::{Rule, Rules};
use crate::running_time::RunningTime;
use echoes::{Echoes, micros};
use loss::Loss;
pub use loss::TcpCounters;
use obstacles::Obstacles;
pub use obstacles::{DialOutcome, Flaw, Obstacle};
pub use path::LinkFault;
use path::{Detour, Path, SLOWER_BY};
use tolerance::{Basis, Tolerance};

/// The lateness of this node's thread is remembered for one or two such periods, which covers the round trip of an echo.
const LATE_PERIOD: Duration = Duration::from_millis(1_100);
/// A relay without room for the tunnels of a link does not offer itself for that link for this long.
const FULL_FOR: Duration = Duration::from_secs(60);
/// The election timeout has to cover this many round trips. An election takes two, and its winner needs another one to hear from its followers.
pub const ROUND_TRIPS_NEEDED: u32 = 4;
/// The paths are chosen this often.
const REVIEW_INTERVAL: Duration = Duration::from_millis(400);

/// The relay for each node that is not dialled directly.
pub type Relays = BTreeMap<NodeNumber, NodeNumber>;

/// A direct link of a node that is broken or slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BadLink {
    /// The other end.
    pub to: NodeNumber,
    pub fault: LinkFault,
    /// The node that carries the traffic instead.
    pub relay: Option<NodeNumber>,
}

/// A direct link of a node that loses packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LossyLink {
    /// The other end.
    pub to: NodeNumber,
    /// The share of the packets that are lost. `None`: all large packets, and no others.
    pub percent: Option<u8>,
}

#[derive(Debug, Default)]
struct Link {
    echoes: Echoes,
    loss: Loss,
    obstacles: Obstacles,
    path: Path,
    /// Whether the other node answers more slowly than comparable nodes, if there are any.
    lags: Option<bool>,
    /// Whether the echoes alone suggest that, or suggest a round trip that is too long.
    seems_slow: bool,
    tolerance: Tolerance,
    /// Whether the round trip of the direct link is too long for the election timeout.
    is_too_long: bool,
    /// The nodes whose links the other node doubts, and since when.
    doubts: BTreeMap<NodeNumber, Duration>,
    /// The targets for which this node had no room as the other node's relay, and until when that counts.
    full_until: BTreeMap<NodeNumber, Duration>,
}

/// The links of this node to all other members.
#[derive(Debug, Default)]
pub struct Links {
    /// Whether this node neither uses a relay nor serves as one.
    pub forbids_tunnels: bool,
    pub(crate) rules: Rules,
    clock: RunningTime,
    links: BTreeMap<NodeNumber, Link>,
    /// The nodes to which the link is bad, or may be.
    doubted: Vec<NodeNumber>,
    review_due: Duration,
    basis: Basis,
    /// The longest lateness of this thread in the last period and in the present one.
    late: [Duration; 2],
    period_began: Duration,
}

impl Links {
    /// The echo for a node, which the host sends about once a second. `None`: the node is not known as a member yet.
    pub fn echo(&mut self, now: Monotonic, to: NodeNumber) -> Option<Echo> {
        let (time, link) = (self.clock.at(now), self.links.get(&to)?);
        let good = |(node, since): (&NodeNumber, &Duration)| {
            let own = self.links.get(node).filter(|own| own.echoes.proven > *since)?;
            Some(GoodLink {
                node: node.0.into(),
                round_trip: micros(own.direct_round_trip(time)?),
                can_relay: !self.forbids_tunnels
                    && !own.echoes.latest.forbids_tunnels
                    && link.full_until.get(node).is_none_or(|until| time >= *until),
            })
        };
        Some(Echo {
            lags: link.lags,
            forbids_tunnels: self.forbids_tunnels,
            doubted: self.doubted.iter().map(|node| node.0.into()).collect(),
            good_links: link.doubts.iter().filter_map(good).collect(),
            ..link.echoes.answer(now, self.late[0].max(self.late[1]))
        })
    }

    /// Handles the echo of another node.
    pub fn handle_echo(&mut self, now: Monotonic, from: NodeNumber, mut echo: Echo) {
        let time = self.clock.at(now);
        echo.doubted.truncate(self.links.len());
        echo.good_links.truncate(self.links.len());
        let Some(link) = self.links.get_mut(&from) else { return };
        let doubted =
            echo.doubted.iter().filter_map(|node| Some(NodeNumber((*node).try_into().ok()?)));
        link.doubts =
            doubted.map(|node| (node, link.doubts.get(&node).copied().unwrap_or(time))).collect();
        link.echoes.handle(now, time, echo, self.late[0].max(self.late[1]));
    }

    /// Handles the loss of the connection for consensus. This node stops vouching for the other one at once.
    pub fn handle_disconnected(&mut self, node: NodeNumber) {
        if let Some(link) = self.links.get_mut(&node) {
            link.echoes.handle_disconnected();
            // The node may have been a relay.
            self.review_due = Duration::ZERO;
        }
    }

    /// Handles a tunnel between two members that this node has refused, because it relays too many.
    pub fn handle_relay_full(&mut self, now: Monotonic, from: NodeNumber, to: NodeNumber) {
        if let Some(link) = self.links.get_mut(&from) {
            link.full_until.insert(to, self.clock.at(now) + FULL_FOR);
        }
    }

    /// Notes how late the thread that handles the echoes has been.
    pub fn handle_late(&mut self, late: Duration) {
        self.late[1] = self.late[1].max(late);
    }

    /// Handles the result of a probe of the direct link: its round trip, if the node has answered.
    pub fn handle_probed(
        &mut self,
        now: Monotonic,
        node: NodeNumber,
        round_trip: Option<Duration>,
    ) {
        if let Some(link) = self.links.get_mut(&node) {
            link.path.handle_probed(self.clock.at(now), round_trip);
        }
    }

    /// Handles a reading of the direct connection for consensus, which the host takes once a second.
    pub fn handle_counters(&mut self, now: Monotonic, node: NodeNumber, counters: TcpCounters) {
        if let Some(link) = self.links.get_mut(&node) {
            link.loss.handle_counters(self.clock.at(now), counters);
        }
    }

    /// Handles the end of a direct dial or of a probe.
    pub fn handle_dialled(&mut self, now: Monotonic, node: NodeNumber, outcome: DialOutcome) {
        if let Some(link) = self.links.get_mut(&node) {
            link.obstacles.handle(now, outcome);
        }
    }

    /// What prevents connections to a node whose process answers.
    #[must_use]
    pub fn obstacle(&self, now: Monotonic, node: NodeNumber) -> Option<Obstacle> {
        self.links.get(&node)?.obstacles.cause_of_silence(now)
    }

    /// The share of the recent packets that were lost on the way to each node, in percent. Links without a measurement are left out.
    pub fn losses(&self) -> impl Iterator<Item = (NodeNumber, u8)> {
        self.links.iter().filter_map(|(node, link)| Some((*node, link.loss.percent()?)))
    }

    /// The links that lose packets.
    pub(crate) fn lossy(&self, now: Monotonic) -> impl Iterator<Item = LossyLink> {
        self.links.iter().filter_map(move |(to, link)| {
            let percent = link.loss.is_lossy().then(|| link.loss.percent()).flatten();
            let loses_large = link.obstacles.present(now) == Some(Obstacle::LargePackets);
            (percent.is_some() || loses_large).then_some(LossyLink { to: *to, percent })
        })
    }

    /// The nodes whose direct links are to be probed now. The host has to answer each probe.
    pub fn poll_probes(&mut self, now: Monotonic) -> Vec<NodeNumber> {
        let time = self.clock.at(now);
        let is_due = |node: &NodeNumber| {
            self.links
                .get_mut(node)
                .is_some_and(|link| link.needs_probes(time) && link.path.poll_probe(time))
        };
        self.doubted.iter().copied().filter(is_due).collect()
    }

    /// The relays that are in use.
    #[must_use]
    pub fn relays(&self) -> Relays {
        self.doubted
            .iter()
            .filter_map(|node| Some((*node, self.links.get(node)?.path.relay?)))
            .collect()
    }

    /// The time that the network has added to every recent round trip to a node.
    #[must_use]
    pub fn delay_to(&self, node: NodeNumber) -> Duration {
        self.links.get(&node).map_or(Duration::ZERO, |link| link.echoes.lasting_delay())
    }

    /// How late the threads of at least half of the running nodes have recently been. A single starved node among three adds nothing.
    #[must_use]
    pub fn common_lateness(&self) -> Duration {
        let heard = self.links.values().filter(|link| !link.echoes.is_disconnected);
        let mut all =
            Vec::from_iter(heard.map(|link| Duration::from_micros(link.echoes.latest.late)));
        all.push(self.late[0].max(self.late[1]));
        all.sort_unstable();
        all[all.len() / 2]
    }

    /// The links that are known to be bad.
    pub(crate) fn bad(&self) -> impl Iterator<Item = BadLink> {
        let shown = self.doubted.iter().filter(|_| self.rules.has(Rule::BadLinksAreShown));
        shown.filter_map(|to| {
            let path = &self.links.get(to)?.path;
            Some(BadLink {
                to: *to,
                fault: path.fault?,
                relay: path.relay.filter(|_| !path.is_refused),
            })
        })
    }

    /// The nodes to which the direct link is too slow for the election timeout, although no detour is better.
    pub(crate) fn too_far(&self) -> impl Iterator<Item = NodeNumber> {
        let is_too_far = |link: &Link| link.is_too_long && link.path.fault.is_none();
        self.doubted.iter().copied().filter(move |to| self.links.get(to).is_some_and(is_too_far))
    }

    /// The nodes that have sent no new echo for this long.
    pub(crate) fn silent(&mut self, now: Monotonic, least: Duration) -> Vec<NodeNumber> {
        let time = self.clock.at(now);
        let is_silent = |node: &NodeNumber| {
            self.links.get(node).is_some_and(|link| time >= link.echoes.proven + least)
        };
        self.doubted.iter().copied().filter(is_silent).collect()
    }

    /// Whether most nodes find that this node lags. A single such node has only a slow link.
    pub(crate) fn are_slow(&mut self, now: Monotonic) -> bool {
        let time = self.clock.at(now);
        let heard = self.links.values().filter(|link| !link.echoes.is_silent(time));
        let opinions = heard.filter_map(|link| link.echoes.latest.lags);
        let (all, lags) =
            opinions.fold((0, 0), |(all, sum), lags| (all + 1, sum + u32::from(lags)));
        lags > 1 && 2 * lags > all && self.rules.has(Rule::SlowNetworksCount)
    }

    /// Handles the passing of time. To be called about every 100 ms.
    pub(crate) fn handle_tick(&mut self, now: Monotonic, me: NodeNumber, map: &ClusterMap) {
        let time = self.clock.at(now);
        if time >= self.period_began + LATE_PERIOD {
            (self.period_began, self.late) = (time, [self.late[1], Duration::ZERO]);
        }
        if time < self.review_due {
            return;
        }
        self.review_due = time + REVIEW_INTERVAL;
        self.links.retain(|node, _| map.member(*node).is_some());
        for member in map.members().filter(|member| member.number != me) {
            let link = self.links.entry(member.number).or_insert_with(|| Link::new(time));
            link.path.relay.take_if(|relay| map.member(*relay).is_none());
            link.loss.review(time);
        }
        self.compare(time, me, map);
        let doubted = self.links.iter().filter(|(_, link)| link.is_doubted(time));
        self.doubted = doubted.map(|(node, _)| *node).collect();
        for node in self.doubted.iter().copied() {
            let detours = self.detours(time, node);
            let Some(Link { echoes, path, .. }) = self.links.get_mut(&node) else { continue };
            let before = path.relay;
            path.choose(time, echoes, &detours, self.rules);
            path.leave_refusing_relay(&detours);
            if path.relay != before {
                echoes.restart(time);
            }
        }
    }

    /// Finds the nodes that answer more slowly than the fastest other node of their zone. A node of this zone should be as near as any node.
    fn compare(&mut self, time: Duration, me: NodeNumber, map: &ClusterMap) {
        let zone = |node| map.member(node).map(|member| &member.info.zone);
        let zones = map.members().map(|member| (member.number, member.info.zone.clone()));
        let is_reconfigured = self.basis.update(map.timing().election_timeout, zones.collect());
        // A detour can be shorter than the usual way to a zone, so only direct links set the standard.
        let trips = self
            .links
            .iter()
            .filter_map(|(node, link)| Some((link.direct_round_trip(time)?, *node)));
        let mut trips = Vec::from_iter(trips);
        trips.sort_unstable();
        let longest = match self.rules.has(Rule::RoundTripsAreLimited) {
            true => map.timing().election_timeout / ROUND_TRIPS_NEEDED,
            false => Duration::MAX,
        };
        for (node, link) in &mut self.links {
            let its_zone = zone(*node);
            let others = || trips.iter().filter(|(_, other)| other != node);
            let comparable =
                others().find(|(_, other)| its_zone == zone(me) || its_zone == zone(*other));
            // No distance between zones explains a delay that endangers the elections.
            let excessive = others()
                .next()
                .map(|(fastest, _)| (map.timing().election_timeout / 3).max(*fastest * 3));
            let of_zone = comparable.map(|(fastest, _)| *fastest + SLOWER_BY);
            let limit = of_zone.or(excessive);
            let delay = link.echoes.lasting_delay();
            let seems_to_lag = limit.is_some_and(|limit| delay > limit);
            // The margin keeps the status from changing with each echo.
            let allowed = longest.saturating_sub(SLOWER_BY / 2 * u32::from(link.is_too_long));
            link.seems_slow = seems_to_lag || delay > allowed;
            if link.path.relay.is_none() {
                let is_blamed = !seems_to_lag && link.echoes.latest.lags == Some(true);
                link.tolerance = Tolerance {
                    limit: limit.unwrap_or_default(),
                    blamed_at: is_blamed.then(|| link.echoes.usual_round_trip()),
                    was_slow: link.seems_slow || is_blamed,
                };
            } else if is_reconfigured {
                (link.tolerance.limit, link.tolerance.blamed_at) = (limit.unwrap_or(longest), None);
            }
            link.path.tolerated = link.tolerance.round_trip(of_zone, longest);
            link.path.is_probed &= link.needs_probes(time);
            link.is_too_long = link.path.confirmed(delay) > allowed && !link.echoes.is_silent(time);
            let lags = limit.map(|limit| link.path.confirmed(delay) > limit);
            link.lags = lags.filter(|lags| *lags || comparable.is_some());
        }
    }

    fn detours(&self, time: Duration, to: NodeNumber) -> Vec<Detour> {
        let detour = |(through, link): (&NodeNumber, &Link)| {
            let onward =
                link.echoes.latest.good_links.iter().find(|good| good.node == u32::from(to.0))?;
            Some(Detour {
                round_trip: link.direct_round_trip(time)?
                    + Duration::from_micros(onward.round_trip),
                through: *through,
                is_allowed: onward.can_relay && !self.forbids_tunnels,
            })
        };
        self.links.iter().filter(|(through, _)| **through != to).filter_map(detour).collect()
    }
}

impl Link {
    fn new(time: Duration) -> Self {
        let mut link = Self::default();
        link.echoes.restart(time);
        link
    }

    fn is_doubted(&self, time: Duration) -> bool {
        self.path.fault.is_some()
            || self.echoes.is_silent(time)
            || self.echoes.is_unsteady(time)
            || self.needs_probes(time)
    }

    fn needs_probes(&self, time: Duration) -> bool {
        let seems_slow = self.seems_slow || self.echoes.latest.lags == Some(true);
        self.path.relay.is_some() || seems_slow && !self.echoes.is_silent(time)
    }

    fn direct_round_trip(&self, time: Duration) -> Option<Duration> {
        self.echoes.round_trip(time).filter(|_| self.path.relay.is_none())
    }
}
