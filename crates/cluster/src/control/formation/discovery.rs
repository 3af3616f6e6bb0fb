//! Discovery: seeds that are names in DNS, and the search for members that have moved.
//!
//! ```text
//!   every round ─┬─▶ resolve the DNS seeds ─▶ their addresses ─┐
//!                ├─▶ the static seeds ─────────────────────────┼─▶ hello ─▶ who answers, and at which address
//!                └─▶ one connected member ─▶ whom it reaches ──┘
//! ```
//!
//! Rounds take place while a node has no cluster, and while it has no connection to some member. Otherwise names are
//! only resolved now and then, so that the operator learns of a broken name before it is needed.
//!
//! DNS can be empty, incomplete or outdated. An address from it is therefore only a hint: it does not have to answer,
//! does not make its node the proposer, and is forgotten when DNS no longer has it. The same holds for an address that
//! a member passes on. A node is recognized only by what it says itself.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_types::Monotonic;

use super::super::formation_record::NodeName;
use super::message::KNOWN_MAX;

/// The most addresses of one DNS seed that are contacted.
pub const RESOLVED_MAX: usize = 256;

/// Whether a seed is a name in DNS that stands for several nodes, instead of the address of one.
#[must_use]
pub fn is_dns_seed(seed: &str) -> bool {
    seed.starts_with("dns+")
}

/// The result of the resolution of a seed in DNS.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resolution {
    /// The addresses, as `host:port`; at most [`RESOLVED_MAX`] are used. `None`: DNS gave no answer, and the earlier ones remain.
    pub addresses: Option<Vec<String>>,
    /// DNS gave no answer for some targets, so the earlier addresses remain beside these.
    pub is_partial: bool,
    /// Why there are no addresses, or why some are missing.
    pub problem: Option<String>,
}

/// The state of the discovery.
#[derive(Clone, Debug, Default)]
pub(super) struct Discovery {
    pub(super) seeds: BTreeMap<String, DnsSeed>,
    /// The members that this node has a connection to, with their addresses.
    pub(super) connected: BTreeMap<NodeName, String>,
    /// Some member is not connected.
    pub(super) misses_members: bool,
    /// Addresses that members have passed on, and when.
    pub(super) passed_on: BTreeMap<String, Monotonic>,
    pub(super) rounds: usize,
    pub(super) next_round: Monotonic,
    pub(super) interval: Duration,
}

#[derive(Clone, Debug, Default)]
pub(super) struct DnsSeed {
    pub(super) addresses: Vec<String>,
    pub(super) problem: Option<String>,
    pub(super) is_resolving: bool,
    /// A resolution has ended since the start, and since the latest `init`.
    pub(super) is_current: bool,
}

impl Discovery {
    pub(super) fn new(seeds: &[String]) -> Self {
        let names = seeds.iter().filter(|seed| is_dns_seed(seed));
        let seeds = names.map(|seed| (seed.clone(), DnsSeed::default())).collect();
        Self { seeds, ..Self::default() }
    }

    pub(super) fn has_dns_seeds(&self) -> bool {
        !self.seeds.is_empty()
    }

    /// When the next round is due, if it has anything to do.
    pub(super) fn next_at(&self) -> Option<Monotonic> {
        (self.has_dns_seeds() || self.misses_members).then_some(self.next_round)
    }

    /// Makes the next round due at this time, and the following ones frequent.
    pub(super) fn hurry(&mut self, at: Monotonic) {
        (self.next_round, self.interval) = (at, Duration::ZERO);
    }

    /// Resolves all names again before a cluster is proposed.
    pub(super) fn handle_init(&mut self, now: Monotonic) {
        self.seeds.values_mut().for_each(|seed| seed.is_current = false);
        self.hurry(now);
    }

    /// The addresses of connected members, for a member that searches. If there are too many, the choice varies with the time.
    pub(super) fn connected_addresses(&self, now: Monotonic) -> Vec<String> {
        let count = self.connected.len();
        let first = now.0.checked_rem(count as u64).and_then(|first| first.try_into().ok());
        let first = first.unwrap_or(0);
        self.connected.values().cycle().skip(first).take(count.min(KNOWN_MAX)).cloned().collect()
    }

    /// The connected member that is asked in this round.
    pub(super) fn asked_member(&self) -> Option<&String> {
        self.connected.values().nth(self.rounds.checked_rem(self.connected.len())?)
    }

    pub(super) fn resolved(&self) -> impl Iterator<Item = &String> {
        self.seeds.values().flat_map(|seed| &seed.addresses)
    }
}
