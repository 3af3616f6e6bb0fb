//! The second phase: all faults end, and the group has to make progress.

use ringfort_raft::{Configuration, Position, Priority, ReadId, ReplicationState, Role, Settings};
use ringfort_types::ReplicaId;

use super::report::Count;
use super::{Run, Violation};

/// The number of election timeouts within which a healed group has to finish.
const ELECTIONS_MAX: u64 = 60;

/// The requests to a healed group.
#[derive(Debug, Default)]
struct Requests {
    proposal: Option<Position>,
    read: Option<ReadId>,
}

impl Run {
    pub(super) fn heal(&mut self) -> Result<(), Violation> {
        self.healed = true;
        self.links.heal_all();
        let now = self.now();
        for host in self.hosts.values_mut() {
            host.paused_until = now;
            host.stalled_until = now;
        }
        self.leave_one_down();
        for id in self.cluster.ids() {
            self.set_priority(id, Priority::Normal);
            if !self.hosts.get(&id).is_some_and(|host| host.wiped || host.left) {
                self.restart(id)?;
            }
        }
        let quiet = u64::try_from(self.mix.settings.lease_max.as_nanos()).unwrap_or(0);
        let late = 2 * self.mix.late_max.max(self.mix.election());
        let deadline = now + ELECTIONS_MAX * self.mix.election() + quiet + late + self.backlog();
        let mut requests = Requests::default();
        let mut look = now;
        loop {
            self.step()?;
            if self.now() >= look {
                look = self.now() + self.mix.heartbeat() / 2;
                if self.send_requests(&mut requests)? {
                    let took = (self.now() - now) * 100 / self.mix.election();
                    self.totals.add(Count::HealedPercent, took);
                    self.totals.highest(Count::HealedPercentMax, took);
                    return Ok(());
                }
            }
            if self.now() > deadline {
                return Err(self.stuck(&requests));
            }
        }
    }

    /// A quorum is sufficient: if it is safe, one member stays down, preferably the leader.
    fn leave_one_down(&mut self) {
        let leader = self.cluster.leader().filter(|id| self.may_damage(*id));
        if let Some(id) = leader.filter(|_| self.random.one_in(2)) {
            self.count_fault(id, "stays down");
            self.end(id, false);
            if let Some(host) = self.hosts.get_mut(&id) {
                host.left = true;
            }
        }
    }

    /// The longest time that all replicas need to catch up, entry by entry and chunk by chunk.
    fn backlog(&self) -> u64 {
        let groups = self.cluster.nodes.values().filter_map(|node| node.group.as_ref());
        let (mut first, mut last) = (u64::MAX, 0);
        for group in groups {
            (first, last) = (first.min(group.applied().0), last.max(group.last().index.0));
        }
        // With a low limit of writes in flight, an entry also waits for the write before it.
        let few = self.mix.settings.writes_in_flight_max < Settings::default().writes_in_flight_max;
        let writes = if few { 2 } else { 1 };
        let each = 2 * self.mix.latency + writes * self.mix.disk + self.mix.apply;
        (last.saturating_sub(first) + 50) * 4 * each
    }

    /// Sends the requests that are still missing. Returns whether everything is done.
    fn send_requests(&mut self, requests: &mut Requests) -> Result<bool, Violation> {
        let Some(leader) = self.cluster.leader() else { return Ok(false) };
        let Some(configuration) = self.led_configuration(leader) else { return Ok(false) };
        let repairs = self.repair(&configuration);
        self.propose_changes(leader, &repairs)?;
        if let Some(proposal) = requests.proposal
            && self.is_done(leader, &configuration, proposal)
            && self.answered >= requests.read
            && requests.read.is_some()
        {
            return Ok(repairs.is_empty());
        }
        let term = self.with_group(leader, |group, _| group.leader().term);
        if requests.proposal.is_none_or(|proposal| Some(proposal.term) != term) {
            let payload = self.payload();
            requests.proposal = self.cluster.propose(leader, payload).and_then(Result::ok);
            self.happened(leader)?;
        }
        if self.answered < requests.read || requests.read.is_none() {
            let read = self.cluster.read(leader).and_then(Result::ok);
            requests.read = requests.read.or(read);
            self.happened(leader)?;
        }
        Ok(false)
    }

    /// Whether every member has applied the proposal and no change is in progress, and no snapshot is sent or staged.
    fn is_done(
        &self,
        leader: ReplicaId,
        configuration: &Configuration,
        proposal: Position,
    ) -> bool {
        let committed = self.cluster.checks.configuration();
        let has_it = |id: &ReplicaId| {
            let left = self.hosts.get(id).is_some_and(|host| host.left);
            let node = self.cluster.nodes.get(id);
            let applied = node.is_some_and(|node| node.machine.applied.index >= proposal.index);
            let group = node.and_then(|node| node.group.as_ref());
            let receives = group.is_some_and(|group| group.status().staged.is_some());
            left || (applied && !receives && !self.is_damaged(*id))
        };
        let sends_snapshot = self.cluster.nodes.get(&leader).is_some_and(|node| {
            let peers = node.group.as_ref().map_or_default(|group| group.status().peers);
            let left = |id| self.hosts.get(&id).is_some_and(|host| host.left);
            let sends =
                |sending: &ReplicationState| matches!(sending, ReplicationState::Snapshot { .. });
            peers.iter().any(|peer| sends(&peer.state) && !left(peer.id))
        });
        configuration == committed
            && !committed.is_joint()
            && !sends_snapshot
            && committed.members().iter().all(has_it)
    }

    fn stuck(&self, requests: &Requests) -> Violation {
        let state = |id: &ReplicaId| {
            let node = self.cluster.nodes.get(id)?;
            let Some(group) = &node.group else { return Some(format!("{id} is down")) };
            let status = group.status();
            let peers = status.peers.iter().map(|peer| format!(" {}:{:?}", peer.id, peer.state));
            let peers = if status.role == Role::Leader { peers.collect() } else { String::new() };
            let (role, term, last) = (status.role, status.term, group.last());
            let (commit, applied) = (status.commit, status.applied);
            let lost = if status.lost { ", lost" } else { "" };
            let quiesced = if status.quiesced { ", quiesced" } else { "" };
            let staged = if status.staged.is_some() { ", snapshot staged" } else { "" };
            Some(format!(
                "{id} {role:?} term {term} last {last} commit {commit} applied {applied} {}{lost}{quiesced}{staged}{peers}",
                status.configuration
            ))
        };
        let states: Vec<_> = self.cluster.ids().iter().filter_map(state).collect();
        let done = self.answered;
        Violation {
            name: "liveness",
            what: format!("{requests:?}, answered reads: {done:?}; {}", states.join("; ")),
        }
    }
}
