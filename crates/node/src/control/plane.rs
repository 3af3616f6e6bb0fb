//! The control plane of one node: its copy of the catalog, its exchange with other nodes, and, on the
//! catalog's leader, the reconciler.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ringfort_types::{BootId, Epoch, FeatureLevel, GroupId, Monotonic, NodeNumber};

use super::addresses::AnnouncedAddresses;
use super::catalog::{CatalogCopy, CatalogDelta, DeltaError, Record};
use super::cluster_map::ClusterMap;
use super::commands::{
    Answered, CommandId, CommandRequest, CommandResult, Liveness, NodeLife, PendingCommands,
    Situation, refuse_for_earlier_leader,
};
use super::effect::{ControlEffect, ProposalId, ProposalOutcome};
use super::formation_record::{Addresses, FormationRecord, NodeName};
use super::peers::{Gossip, PeerStatus, Peers, Synchronize};
use super::reconciler::{Reconciler, State};
use super::report::GroupReport;
use super::reporter::Reporter;
use super::tasks::{Observed, Task, Tasks};

/// A node that has not gossiped for this long may have moved to another address.
const SILENT_AFTER: Duration = Duration::from_secs(3);

/// A node that has not gossiped for this long does not run, as far as commands are concerned.
const DEAD_AFTER: Duration = Duration::from_secs(5);
/// An empty node that has not gossiped for this long was stopped.
const STOPPED_AFTER: Duration = Duration::from_millis(2_500);
/// The tasks of another node are outdated after this time.
const TASKS_KEPT: Duration = Duration::from_secs(5);
/// How often the catalog's leader computes the tasks.
const TASKS_INTERVAL: Duration = Duration::from_millis(500);

/// The control plane of a node that belongs to a cluster.
#[derive(Clone, Debug)]
pub struct ControlPlane {
    me: NodeNumber,
    formation: FormationRecord,
    catalog: CatalogCopy,
    map: Arc<ClusterMap>,
    /// This process and its configured addresses.
    own: Option<(BootId, Addresses)>,
    announced: AnnouncedAddresses,
    peers: Peers,
    reporter: Reporter,
    reconciler: Reconciler,
    /// Commands that were submitted on this node.
    pending: PendingCommands,
    last_command: CommandId,
    tasks: Tasks,
    /// What the cluster does with its nodes, according to the catalog's leader, and when that was known.
    known_tasks: (Monotonic, Vec<Task>),
    /// The slowest recent sync of this node's log.
    sync: Duration,
    /// The latest pass of the reconciler.
    reconciled_at: Monotonic,
    effects: VecDeque<ControlEffect>,
}

impl ControlPlane {
    /// Creates the control plane of a founder. `cached` is the content of `catalog.bin`; a copy of another
    /// cluster is ignored.
    ///
    /// # Errors
    /// The formation record does not result in a valid map. This cannot happen if it was checked.
    pub fn new(
        me: NodeNumber,
        formation: FormationRecord,
        cached: Option<CatalogCopy>,
    ) -> Result<Self, DeltaError> {
        let cached = cached.filter(|copy| copy.cluster_id() == formation.cluster_id);
        let catalog = cached.unwrap_or_else(|| CatalogCopy::initial(&formation));
        let map = Arc::new(catalog.map()?);
        let effects = VecDeque::from([ControlEffect::Map(Arc::clone(&map))]);
        Ok(Self {
            me,
            formation,
            catalog,
            map,
            own: None,
            announced: AnnouncedAddresses::default(),
            peers: Peers::default(),
            reporter: Reporter::default(),
            reconciler: Reconciler::default(),
            pending: PendingCommands::default(),
            last_command: CommandId::default(),
            tasks: Tasks::default(),
            known_tasks: Default::default(),
            sync: Duration::ZERO,
            reconciled_at: Monotonic::default(),
            effects,
        })
    }

    /// The current map: the catalog's, with the addresses that nodes announce.
    #[must_use]
    pub fn map(&self) -> &Arc<ClusterMap> {
        &self.map
    }

    /// The copy of the catalog.
    #[must_use]
    pub fn catalog(&self) -> &CatalogCopy {
        &self.catalog
    }

    /// The configured addresses of this node. `None` before [`Self::handle_own_addresses`].
    #[must_use]
    pub fn addresses(&self) -> Option<&Addresses> {
        self.own.as_ref().map(|(_, addresses)| addresses)
    }

    /// What another node last announced about itself. `None` if this process has not heard from it.
    #[must_use]
    pub fn peer_status(&self, node: NodeNumber) -> Option<&PeerStatus> {
        self.peers.status(node)
    }

    /// Sets the configured addresses of this process. They take precedence over the catalog's record.
    pub fn handle_own_addresses(&mut self, now: Monotonic, boot: BootId, addresses: Addresses) {
        self.own = Some((boot, addresses.clone()));
        // A later process must not take answers to the commands of an earlier one.
        self.last_command = CommandId((boot.0 >> 64) as u64 & !0xffff_ffff);
        self.announce(now, self.me, boot, addresses);
    }

    /// Handles the passing of time. To be called about every 100 ms.
    pub fn handle_tick(&mut self, now: Monotonic) {
        if self.peers.is_gossip_due(now) {
            let epoch = self.catalog.epoch();
            let others = self.map.members().map(|member| member.number);
            let others = others.filter(|number| *number != self.me);
            self.effects.extend(others.map(|to| ControlEffect::Gossip { to, epoch }));
        }
        self.send_reports(now);
        self.send_commands(now);
        self.reconcile(now);
    }

    /// Submits a command. Its answer is a [`ControlEffect::CommandEnded`], at the deadline at the latest.
    pub fn submit(
        &mut self,
        now: Monotonic,
        request: CommandRequest,
        deadline: Monotonic,
    ) -> CommandId {
        self.last_command.0 += 1;
        let id = self.last_command;
        // Only before it is sent: later a leader may have executed it.
        let informed = self.reconciler.is_informed(now);
        let (me, peers) = (self.me, &self.peers);
        let nodes = &|number| life(now, me, peers, informed, number);
        let situation = Situation { catalog: &self.catalog, map: &self.map, nodes };
        let refused = refuse_for_earlier_leader(&situation, &request.command);
        let added = match refused {
            Some(refusal) => Err(refusal),
            None => self.pending.add(now, id, request, deadline),
        };
        match added {
            Ok(()) => self.send_commands(now),
            Err(refusal) => {
                self.effects.push_back(ControlEffect::CommandEnded { id, result: Err(refusal) });
            }
        }
        id
    }

    /// Handles a command that was submitted on another node.
    pub fn handle_command(
        &mut self,
        now: Monotonic,
        from: NodeNumber,
        id: CommandId,
        request: CommandRequest,
    ) {
        if self.is_other_member(from) {
            self.reconciler.handle_command(now, from, id, request);
            self.reconcile(now);
        }
    }

    /// Handles the answer to a command that was submitted on this node.
    pub fn handle_command_answer(&mut self, id: CommandId, result: CommandResult) {
        if self.pending.end(id) {
            self.effects.push_back(ControlEffect::CommandEnded { id, result });
        }
    }

    /// Sets the slowest recent sync of this node's log, which the node announces.
    pub fn set_sync(&mut self, sync: Duration) {
        self.sync = sync;
    }

    /// The slowest recent sync of this node's log.
    #[must_use]
    pub fn sync(&self) -> Duration {
        self.sync
    }

    /// What the cluster does with its nodes. Empty if the catalog's leader has not been heard from recently.
    #[must_use]
    pub fn tasks(&self, now: Monotonic) -> &[Task] {
        let (at, tasks) = &self.known_tasks;
        if now.since(*at) < TASKS_KEPT { tasks } else { &[] }
    }

    /// Whether this node leads the catalog.
    #[must_use]
    pub fn leads_catalog(&self) -> bool {
        self.reconciler.leads()
    }

    /// Handles gossip from another node.
    pub fn handle_gossip(&mut self, now: Monotonic, from: NodeNumber, gossip: Gossip) {
        if !self.is_other_member(from) {
            return;
        }
        if let Some(addresses) = gossip.addresses.clone() {
            self.announce(now, from, gossip.boot, addresses);
        }
        let epoch = gossip.epoch;
        if let Some(tasks) = &gossip.tasks {
            self.known_tasks = (now, tasks.clone());
        }
        self.peers.handle_gossip(now, from, gossip);
        self.handle_epoch(now, from, epoch);
    }

    /// Handles the epoch of another node's map, from its gossip or from a request that it routed. If one of
    /// the two nodes lacks records, this sends or requests them, but not again within a short time.
    pub fn handle_epoch(&mut self, now: Monotonic, from: NodeNumber, epoch: Epoch) {
        if !self.is_other_member(from) {
            return;
        }
        let own = self.catalog.epoch();
        match self.peers.compare_epochs(now, from, epoch, own) {
            Some(Synchronize::Send) => {
                let delta = self.catalog.delta_since(epoch);
                self.effects.push_back(ControlEffect::Delta { to: from, delta });
            }
            Some(Synchronize::Request) => {
                self.effects.push_back(ControlEffect::Gossip { to: from, epoch: own });
            }
            None => {}
        }
    }

    /// Handles catalog records from another node. If they begin after this node's epoch, the missing ones
    /// are requested.
    pub fn handle_delta(&mut self, now: Monotonic, from: NodeNumber, delta: CatalogDelta) {
        match self.catalog.apply_delta(delta) {
            Ok(true) => self.catalog_changed(now),
            Ok(false) => {}
            Err(DeltaError::Gap { held, .. }) => {
                self.effects.push_back(ControlEffect::Gossip { to: from, epoch: held });
            }
            Err(error) => self.effects.push_back(ControlEffect::CatalogError(format!(
                "node {from} sent invalid catalog records, which were ignored: {error}"
            ))),
        }
    }

    /// Handles records that this node's own replica of the catalog has applied: first all that it holds,
    /// then each change. The records of one log entry come together.
    ///
    /// # Errors
    /// The records do not result in a valid map. Nothing has changed. Either a newer version wrote them, or
    /// this is a bug.
    pub fn handle_catalog_records(
        &mut self,
        now: Monotonic,
        records: Vec<Record>,
    ) -> Result<(), DeltaError> {
        if records.is_empty() {
            return Ok(());
        }
        self.reconciler.handle_initialized();
        let newest = records.iter().map(|record| record.version.0).max().unwrap_or_default();
        let since = self.catalog.epoch();
        let delta = CatalogDelta { since, epoch: since.max(Epoch(newest)), records };
        if self.catalog.apply_delta(delta)? {
            self.catalog_changed(now);
        }
        Ok(())
    }

    /// Handles a change of the catalog's leadership. `leads`: this node's replica leads and has applied all
    /// committed entries.
    pub fn handle_catalog_role(&mut self, now: Monotonic, leads: bool) {
        self.reconciler.handle_role(now, leads);
        self.tasks.clear();
        self.announced.forget_probes();
        self.reconcile(now);
    }

    /// Handles the outcome of a [`ControlEffect::Propose`].
    pub fn handle_proposed(&mut self, now: Monotonic, id: ProposalId, outcome: ProposalOutcome) {
        let answered = self.reconciler.handle_proposed(now, id, outcome);
        self.answer_commands(answered);
        self.reconcile(now);
    }

    /// Handles the state of a group on one of this node's workers. `None`: the worker has no replica of it
    /// that other nodes need to know about.
    pub fn handle_local(&mut self, now: Monotonic, group: GroupId, report: Option<GroupReport>) {
        if self.reporter.update(group, report) {
            self.send_reports(now);
        }
    }

    /// Handles the state of a group on another node.
    pub fn handle_report(&mut self, now: Monotonic, from: NodeNumber, report: GroupReport) {
        if self.map.member(from).is_some() && self.map.group(report.group).is_some() {
            self.reconciler.handle_report(now, from, report);
            // Each pass looks at all groups. In large clusters the next tick covers many reports.
            if now.since(self.reconciled_at) >= self.reconciler.pause() {
                self.reconcile(now);
            }
        }
    }

    /// Handles an address that a node gave while seeds were contacted. This matters only if all nodes have
    /// moved. It is ignored if the node gossips: then a process on a copy of its data directory may have
    /// given the address.
    pub fn handle_discovered(
        &mut self,
        now: Monotonic,
        name: &NodeName,
        boot: BootId,
        addresses: Addresses,
    ) {
        let member = self.map.members().find(|member| member.info.name == *name);
        let Some(node) = member.map(|member| member.number) else { return };
        let heard_at = self.peers.status(node).map(|status| status.at);
        let is_silent = heard_at.is_none_or(|at| now.since(at) >= SILENT_AFTER);
        if node != self.me && is_silent {
            self.announce(now, node, boot, addresses);
        }
    }

    /// Handles the result of a [`ControlEffect::ProbeAddress`]: the boot id of the process that answered, if
    /// one did.
    pub fn handle_probed(
        &mut self,
        now: Monotonic,
        node: NodeNumber,
        address: &str,
        answered: Option<BootId>,
    ) {
        self.announced.handle_probed(now, node, address, answered, &self.catalog);
        self.reconcile(now);
    }

    /// Returns the next effect.
    pub fn poll_effect(&mut self) -> Option<ControlEffect> {
        self.effects.pop_front()
    }

    fn is_other_member(&self, node: NodeNumber) -> bool {
        node != self.me && self.map.member(node).is_some()
    }

    fn announce(&mut self, now: Monotonic, node: NodeNumber, boot: BootId, addresses: Addresses) {
        if self.announced.announce(node, boot, addresses, &self.catalog) {
            self.update_map();
            self.reconcile(now);
        }
    }

    fn catalog_changed(&mut self, now: Monotonic) {
        self.reporter.check_all();
        self.announced.handle_records(&self.catalog);
        if let Some((boot, own)) = self.own.clone() {
            self.announced.announce(self.me, boot, own, &self.catalog);
        }
        let was_open = !self.map.needs_identity();
        self.update_map();
        if was_open && self.map.needs_identity() {
            let ended = self.pending.end_anonymous().into_iter();
            self.effects
                .extend(ended.map(|(id, result)| ControlEffect::CommandEnded { id, result }));
        }
        self.effects.push_back(ControlEffect::SaveCatalog);
        // Nodes that hear of the new epoch and lack it receive a delta.
        self.peers.gossip_now(now);
    }

    fn update_map(&mut self) {
        match self.catalog.map() {
            Ok(map) => self.map = Arc::new(self.announced.apply(map)),
            // A copy without a valid map is never accepted.
            Err(error) => unreachable!("the copy was checked: {error}"),
        }
        self.effects.push_back(ControlEffect::Map(Arc::clone(&self.map)));
    }

    /// Sends reports to every node that may lead the catalog.
    fn send_reports(&mut self, now: Monotonic) {
        let holders = self.map.catalog().replicas().iter().map(|replica| replica.id.node());
        let holders: BTreeSet<_> = holders.collect();
        for report in self.reporter.due_reports(now, &self.catalog) {
            for to in holders.iter().copied() {
                let report = report.clone();
                if to == self.me {
                    self.reconciler.handle_report(now, to, report);
                } else {
                    self.effects.push_back(ControlEffect::Report { to, report });
                }
            }
        }
    }

    fn reconcile(&mut self, now: Monotonic) {
        if !self.reconciler.leads() {
            return;
        }
        if !self.tasks_are_current(now) {
            let tasks = self.compute_tasks(now);
            self.known_tasks = (now, tasks);
        }
        let probes = self.announced.due_probes(now, &self.catalog).into_iter();
        let probe = |(node, address)| ControlEffect::ProbeAddress { node, address };
        self.effects.extend(probes.map(probe));
        self.reconciled_at = now;
        let informed = self.reconciler.is_informed(now);
        let (me, peers) = (self.me, &self.peers);
        let state = State {
            catalog: &self.catalog,
            map: &self.map,
            formation: &self.formation,
            moved_nodes: self.announced.record_updates(&self.catalog),
            life: &|number| life(now, me, peers, informed, number),
        };
        let answered = self.reconciler.reconcile(now, state, &mut self.effects);
        self.answer_commands(answered);
    }

    /// Sends the commands of this node to every node that may lead the catalog, and ends those that are too late.
    fn send_commands(&mut self, now: Monotonic) {
        for (id, result) in self.pending.expire(now) {
            self.effects.push_back(ControlEffect::CommandEnded { id, result });
        }
        let holders = self.map.catalog().replicas().iter().map(|replica| replica.id.node());
        let holders: BTreeSet<_> = holders.collect();
        for (id, request) in self.pending.due(now) {
            for to in holders.iter().copied() {
                let request = request.clone();
                if to == self.me {
                    self.reconciler.handle_command(now, to, id, request);
                } else {
                    self.effects.push_back(ControlEffect::Command { to, id, request });
                }
            }
        }
    }

    fn answer_commands(&mut self, answered: impl IntoIterator<Item = Answered>) {
        for (to, id, result) in answered {
            if to == self.me {
                self.handle_command_answer(id, result);
            } else {
                self.effects.push_back(ControlEffect::AnswerCommand { to, id, result });
            }
        }
    }

    fn tasks_are_current(&self, now: Monotonic) -> bool {
        now.since(self.known_tasks.0) < TASKS_INTERVAL
    }

    fn compute_tasks(&mut self, now: Monotonic) -> Vec<Task> {
        let informed = self.reconciler.is_informed(now);
        let (me, own_sync, peers) = (self.me, self.sync, &self.peers);
        let sync = |number| match peers.status(number) {
            _ if number == me => own_sync,
            status => status.map(|status| status.sync).unwrap_or_default(),
        };
        let is_silent =
            |number| life(now, me, peers, informed, number).liveness == Liveness::Silent;
        self.tasks.update(&Observed {
            now,
            map: &self.map,
            members: &self.map.living_members(is_silent),
            knows_leaders: informed,
            progress: &|group| self.reconciler.progress(now, group),
            life: &|number| life(now, me, peers, informed, number),
            sync: &sync,
        })
    }
}

/// What this node knows about a node of the cluster. `informed`: it would have heard from every node that runs.
fn life(
    now: Monotonic,
    me: NodeNumber,
    peers: &Peers,
    informed: bool,
    number: NodeNumber,
) -> NodeLife {
    let newest = Some(FeatureLevel::NEWEST);
    let version = String::new();
    if number == me {
        return NodeLife { liveness: Liveness::Alive, is_heard: true, level: newest, version };
    }
    let Some(status) = peers.status(number) else {
        let liveness = if informed { Liveness::Silent } else { Liveness::Unknown };
        return NodeLife { liveness, is_heard: false, level: None, version };
    };
    let is_alive = now.since(status.at) < DEAD_AFTER;
    let liveness = if is_alive { Liveness::Alive } else { Liveness::Silent };
    let is_heard = now.since(status.at) < STOPPED_AFTER;
    NodeLife { liveness, is_heard, level: Some(status.level), version: status.version.clone() }
}
