//! Three sites: the delays between them, the loss of a site or of a link, and the settings that an operator changes for them.
//!
//! Nodes are in the sites in turn, and each site is a zone.

use std::sync::Arc;
use std::time::Duration;

use ringfort_cluster::control::{Command, SettingsChange};
use ringfort_node::KeyRequest;
use ringfort_node::host::Zone;
use ringfort_request::Consistency;
use ringfort_sim_random::Random;

use super::formed::Formed;
use super::mix::{MILLI, Mix, SECOND};
use super::outages::Outage;
use super::queue::Event;
use super::{Run, RunOptions};

/// Separates the random stream from that of the run.
const STREAM: u64 = 0x0073_6974_6573;
const ZONES: [&str; 3] = ["a", "b", "c"];

/// The site of a node.
pub(super) fn site_of(node: usize) -> usize {
    node % ZONES.len()
}

pub(super) fn zone_of(node: usize) -> Zone {
    Zone(ZONES[site_of(node)].into())
}

/// The command that makes these sites lead.
pub(super) fn lead_in(sites: &[usize]) -> Command {
    let leader_zones = Some(sites.iter().copied().map(zone_of).collect());
    Command::Set(SettingsChange { leader_zones, ..SettingsChange::default() })
}

/// The command that sets the heartbeat and the election timeout.
pub(super) fn set_timing(heartbeat_ms: u64, election_timeout_ms: u64) -> Command {
    Command::Set(SettingsChange {
        heartbeat_ms: Some(heartbeat_ms),
        election_timeout_ms: Some(election_timeout_ms),
        ..SettingsChange::default()
    })
}

/// The sites of a seed.
#[derive(Debug)]
pub(super) struct Sites {
    random: Random,
    /// The mean time between two events; 0 for never.
    every: u64,
    /// The limit of the clients' stale reads.
    pub(super) max_staleness: Option<Duration>,
}

impl Sites {
    /// If the run has sites, its cluster gets at least one node in each, and round trips of up to 80 ms or a tenth of the election timeout.
    pub(super) fn choose(options: &RunOptions, mix: &mut Mix) -> Self {
        if !options.sites {
            return Self::none();
        }
        let mut random = Random::new(options.seed ^ STREAM);
        let settings = mix.formed.record.settings;
        mix.nodes = mix.nodes.max([3, 3, 6][random.index(3)]);
        let mut formed =
            Formed::new(mix.nodes, settings.replication_factor.get(), mix.shards, &mix.settings);
        formed.record.settings = settings;
        mix.formed = Arc::new(formed.in_sites());
        let longest = (mix.election() / 20).min(40 * MILLI);
        mix.site_delays = [(); 3].map(|()| random.between(MILLI, longest));
        let limit_ms = [None, Some(100), Some(500), Some(2_000)][random.index(4)];
        let every = random.between(2, 8) * SECOND;
        Self { random, every, max_staleness: limit_ms.map(Duration::from_millis) }
    }

    pub(super) fn none() -> Self {
        Self { random: Random::new(STREAM), every: 0, max_staleness: None }
    }

    /// Gives a stale read its limit.
    pub(super) fn limited(&self, mut request: KeyRequest) -> KeyRequest {
        if let KeyRequest::Get(get) = &mut request
            && get.consistency == Consistency::Stale
        {
            get.max_staleness = self.max_staleness;
        }
        request
    }
}

impl Run {
    pub(super) fn plan_site_event(&mut self) {
        if self.sites.every > 0 {
            let at = self.now + 1 + self.sites.random.below(2 * self.sites.every);
            self.queue.push(at, Event::Outage(Outage::Site));
        }
    }

    pub(super) fn handle_site_event(&mut self) {
        self.plan_site_event();
        let random = &mut self.sites.random;
        let (site, time) = (random.index(ZONES.len()), random.between(SECOND / 2, 8 * SECOND));
        let (next, last) = (site_of(site + 1), site_of(site + 2));
        let command = match random.below(8) {
            0 => return self.cut_sites(site, &[next, last], time),
            1 => return self.cut_sites(site, &[next], time),
            2 => {
                let nodes = (0..self.machines.len()).filter(|node| site_of(*node) == site);
                return nodes.for_each(|node| self.keep_down(node, time));
            }
            3..6 => lead_in(&[site, next, last][..random.index(4)]),
            _ => {
                let formed_ms = self.mix.election() / MILLI;
                let timeout_ms = random.between(formed_ms * 6 / 10, formed_ms * 2);
                set_timing((timeout_ms / random.between(5, 10)).min(formed_ms / 3), timeout_ms)
            }
        };
        if !self.operator.is_busy() {
            self.ask(command);
        }
    }

    /// Cuts the links between a site and others for a time.
    pub(super) fn cut_sites(&mut self, site: usize, others: &[usize], time: u64) {
        self.trace(|| format!("site {site} is cut off from {others:?} for {} ms", time / MILLI));
        let nodes = || 0..self.machines.len();
        let pairs = nodes().flat_map(|from| nodes().map(move |to| (from, to)));
        let cut =
            pairs.filter(|(from, to)| site_of(*from) == site && others.contains(&site_of(*to)));
        let both_ways = cut.flat_map(|(from, to)| [(from, to), (to, from)]).collect();
        self.partition_for(both_ways, time);
    }
}
