//! Whether a node can route requests: the check `routes` of `/readyz`.
//!
//! Every shard counts, with or without a replica on this node, and at least one must have a leader that this node can reach.
//!
//! | a shard without a leader | the node is |
//! | --- | --- |
//! | just after the start | not ready: it has not found the others yet |
//! | during an election | ready: requests wait for the election |
//! | that has lost its majority | ready: no node can serve it, and taking all of them out of service would stop the other shards too |
//! | that other nodes can reach | not ready |

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringfort_cluster::Contact;
use ringfort_cluster::control::ClusterMap;
use ringfort_placement::ShardPlacement;
use ringfort_request::ReadyCheck;
use ringfort_types::{Monotonic, NodeNumber, ShardId, Term, join_names};

use crate::worker::{Reach, ShardLead};

/// Longest time that a shard with enough replicas has no leader.
const LEADERLESS_MAX: Duration = Duration::from_secs(5);
/// A message names at most this many nodes.
const NAMED_MAX: usize = 8;

/// What a node knows about the ways to the leaders of all shards.
#[derive(Debug)]
pub struct Routes<'a> {
    /// The present time.
    pub now: Monotonic,
    /// When the process started.
    pub started: Monotonic,
    pub me: NodeNumber,
    pub map: &'a ClusterMap,
    /// How this node reaches each of the other members.
    pub contacts: BTreeMap<NodeNumber, Contact>,
    /// The shards with an open replica here.
    pub open: BTreeSet<ShardId>,
    /// How many of the shards in `open` can be read and written, summed over all workers.
    pub reach: Reach,
    /// The number of replicas here that are closed.
    pub closed: usize,
    /// The leaders of all shards.
    pub leads: Vec<ShardLead>,
}

impl Routes<'_> {
    /// Decides, and says which nodes are missing.
    #[must_use]
    pub fn check(&self) -> ReadyCheck {
        if let Some(detail) = self.map.below_floor() {
            return ReadyCheck { name: "routes", ok: false, detail };
        }
        let Reach { missed, lost, whole, .. } = self.reach;
        let was_whole = whole.is_some_and(|whole| self.now.since(whole) < LEADERLESS_MAX);
        let mut ok = missed + lost == 0 || was_whole || missed == 0 && self.has_settled();
        let (mut led, mut leaderless) = (self.reach.led, missed + lost);
        let mut needed = Vec::new();
        for lead in &self.leads {
            let Some(placement) = self.map.shard(lead.shard) else { continue };
            let is_open = self.open.contains(&lead.shard);
            match lead.hint.leader.map(|leader| self.contact(leader.node())) {
                Some(Contact::OneWay) => {
                    (ok, led) = (false, led.saturating_sub(is_open.into()));
                    leaderless += 1;
                }
                Some(_) => {
                    led += usize::from(!is_open);
                    continue;
                }
                None if is_open => {}
                None if self.is_only_here(placement) => continue,
                None => {
                    ok &= self.is_excused(lead, placement);
                    leaderless += 1;
                }
            }
            needed.push(placement);
        }
        let (all, closed) = (self.map.shards().len(), self.closed);
        let detail = match (leaderless, closed) {
            (0, 0) => "every shard has a leader".to_owned(),
            (0, _) if led == 0 => "every shard is closed; GET /v1/cluster says why".to_owned(),
            (0, _) => format!(
                "{closed} of {all} shards {} closed, the others have a leader; GET /v1/cluster says why",
                if closed == 1 { "is" } else { "are" }
            ),
            (1, _) => format!("1 of {all} shards has no leader{}", self.missing(needed)),
            _ => format!("{leaderless} of {all} shards have no leader{}", self.missing(needed)),
        };
        ReadyCheck { name: "routes", ok: ok && led > 0, detail }
    }

    /// Names the missing voters of the catalog, and what helps, as the end of a sentence. Empty if none is missing.
    #[must_use]
    pub fn missing_of_catalog(&self) -> String {
        self.missing(vec![self.map.catalog()])
    }

    fn has_settled(&self) -> bool {
        self.now.since(self.started) >= LEADERLESS_MAX * 2
    }

    fn contact(&self, node: NodeNumber) -> Contact {
        let own = (node == self.me).then_some(Contact::Direct);
        own.or_else(|| self.contacts.get(&node).copied()).unwrap_or(Contact::Lost)
    }

    fn is_only_here(&self, placement: &ShardPlacement) -> bool {
        placement.replicas().iter().all(|replica| replica.id.node() == self.me)
    }

    /// Whether the node is ready although no leader has announced this shard, which has no open replica here.
    fn is_excused(&self, lead: &ShardLead, placement: &ShardPlacement) -> bool {
        let contacts = || {
            let intact = placement.voters().filter(|voter| !voter.quarantined);
            intact.map(|voter| self.contact(voter.id.node()))
        };
        if contacts().all(|contact| contact == Contact::Direct) {
            // If it had a leader, requests would find it.
            return true;
        }
        let running = || contacts().filter(|contact| *contact != Contact::Lost);
        let may_be_led_elsewhere = running().count() * 2 > placement.voters().count()
            && running().any(|contact| contact != Contact::Direct);
        !may_be_led_elsewhere && (lead.hint.term > Term(0) || self.has_settled())
    }

    fn missing(&self, groups: Vec<&ShardPlacement>) -> String {
        let is_direct = |node: &NodeNumber| self.contact(*node) == Contact::Direct;
        let (mut nodes, mut lacks_majority) = (BTreeSet::new(), false);
        for group in groups {
            let voters = group.voters().map(|voter| voter.id.node());
            let (there, away): (Vec<_>, Vec<_>) = voters.partition(is_direct);
            lacks_majority |= there.len() <= away.len();
            nodes.extend(away);
        }
        let members: Vec<_> = nodes.iter().filter_map(|node| self.map.member(*node)).collect();
        let mut names: Vec<_> = members.iter().map(|member| member.info.name.id.as_str()).collect();
        if names.len() > NAMED_MAX {
            names.truncate(NAMED_MAX);
            names.push("others");
        }
        let names = join_names(&names, "and");
        let all_are = |contact| members.iter().all(|member| self.contact(member.number) == contact);
        let remedy = members.iter().find_map(|member| match self.contact(member.number) {
            Contact::Blocked(obstacle) => Some(obstacle.remedy()),
            _ => None,
        });
        if let Some(remedy) = remedy {
            return format!("; this node has no contact with {names}: {remedy}");
        }
        match self.map.member(self.me) {
            _ if members.is_empty() => String::new(),
            Some(own) if all_are(Contact::Unanswered) => format!(
                "; this node connects to {names}, but nothing comes back: check that other nodes reach it at {} (listen.advertise_peer)",
                own.info.peer
            ),
            _ if lacks_majority && all_are(Contact::Lost) => format!(
                "; this node has no contact with {names}: start the nodes that are down, or see `ringfort cluster recover --help` if they are permanently lost"
            ),
            _ => format!("; this node has no contact with {names}"),
        }
    }
}
