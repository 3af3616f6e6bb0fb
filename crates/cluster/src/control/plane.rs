//! The control plane of one node: its copy of the catalog, its exchange with other nodes, and, on the
//! catalog's leader, the reconciler.

mod commands;
mod other_nodes;
mod upgrade;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ringfort_types::request::ReadsBy;
use ringfort_types::{BootId, Epoch, GroupId, Monotonic, NodeNumber};

use super::addresses::AnnouncedAddresses;
use super::catalog::{CatalogCopy, CatalogDelta, DeltaError, Record, RecordKey, RecordValue};
use super::cluster_map::ClusterMap;
use super::commands::{CommandId, Liveness, PendingCommands};
use super::effect::{ControlEffect, ProposalId, ProposalOutcome};
use super::formation_record::{Addresses, FormationRecord};
use super::peers::Peers;
use super::reconciler::{Reconciler, State};
use super::repair::{Absences, Stuck};
use super::report::GroupReport;
use super::reporter::Reporter;
use super::saving::Saving;
use super::settings::millis;
use super::tasks::{Observed, Task, Tasks};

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
    saving: Saving,
    map: Arc<ClusterMap>,
    /// Authentication counts as on, whatever the copy of the catalog says.
    presumes_authentication: bool,
    /// This process and its configured addresses.
    own: Option<(BootId, Addresses)>,
    announced: AnnouncedAddresses,
    peers: Peers,
    absences: Absences,
    stuck: Stuck,
    reporter: Reporter,
    reconciler: Reconciler,
    /// Commands that were submitted on this node.
    pending: PendingCommands,
    last_command: CommandId,
    tasks: Tasks,
    /// What the cluster does with its nodes, according to the catalog's leader, and when that was known.
    known_tasks: (Monotonic, Vec<Task>),
    /// The node that last announced itself as the leader of the catalog.
    announced_leader: Option<NodeNumber>,
    /// The slowest recent sync of this node's log.
    sync: Duration,
    /// A reading of the wall clock in milliseconds of Unix time, and when it was taken. Times are only shown; nothing depends on them.
    wall_clock: Option<(u64, Monotonic)>,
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
        let peers = Peers::new(formation.settings.reads == ReadsBy::Lease);
        Ok(Self {
            me,
            formation,
            catalog,
            saving: Saving::default(),
            map,
            presumes_authentication: false,
            own: None,
            announced: AnnouncedAddresses::default(),
            peers,
            absences: Absences::default(),
            stuck: Stuck::default(),
            reporter: Reporter::default(),
            reconciler: Reconciler::default(),
            pending: PendingCommands::default(),
            last_command: CommandId::default(),
            tasks: Tasks::default(),
            known_tasks: Default::default(),
            announced_leader: None,
            sync: Duration::ZERO,
            wall_clock: None,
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

    /// A time in milliseconds of Unix time, if the wall clock is known.
    #[must_use]
    pub fn unix_ms(&self, time: Monotonic) -> Option<u64> {
        let (unix_ms, at) = self.wall_clock?;
        Some(unix_ms.saturating_add(millis(time.since(at))).saturating_sub(millis(at.since(time))))
    }

    /// Sets the wall clock, in milliseconds of Unix time.
    pub fn set_wall_clock(&mut self, now: Monotonic, unix_ms: u64) {
        self.wall_clock = Some((unix_ms, now));
    }

    /// Sets whether the map demands identities although the copy of the catalog does not. That copy is saved late, so after a start it
    /// may be from before authentication was turned on.
    pub fn presume_authentication(&mut self, presumes: bool) {
        if std::mem::replace(&mut self.presumes_authentication, presumes) != presumes {
            // No worker may get the earlier map first.
            self.effects.retain(|effect| !matches!(effect, ControlEffect::Map(_)));
            self.update_map();
        }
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
        self.effects.extend(self.hold_refusal(now).map(ControlEffect::Stop));
        let (me, signs) = (self.me, &self.peers.signs);
        let liveness =
            |node| if node == me { Liveness::Alive } else { signs.liveness(now, node, true) };
        let is_alive = |node| self.stuck.adjust(node, liveness(node)) != Liveness::Silent;
        let has_leader = now.since(self.known_tasks.0) < TASKS_KEPT;
        self.absences.handle_tick(now, &self.map, has_leader, is_alive);
        if self.peers.is_gossip_due(now, self.reconciler.leads()) {
            let epoch = self.catalog.epoch();
            let others = self.map.members().map(|member| member.number);
            let others = others.filter(|number| *number != self.me);
            self.effects.extend(others.map(|to| ControlEffect::Gossip { to, epoch }));
        }
        self.save_if_due(now);
        self.send_reports(now);
        self.send_commands(now);
        self.reconcile(now);
    }

    pub(crate) fn set_stuck(&mut self, stuck: Stuck) {
        self.stuck = stuck;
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

    /// The leader of the catalog according to recent gossip, which also reaches the nodes without a replica of the catalog.
    #[must_use]
    pub fn announced_leader(&self, now: Monotonic) -> Option<NodeNumber> {
        self.announced_leader.filter(|_| now.since(self.known_tasks.0) < TASKS_KEPT)
    }

    /// Whether this node is stuck while most nodes work.
    #[must_use]
    pub fn is_stuck_in_working_cluster(&self) -> bool {
        self.stuck.are_repaired && self.stuck.nodes.contains(&self.me)
    }

    /// Whether this node leads the catalog.
    #[must_use]
    pub fn leads_catalog(&self) -> bool {
        self.reconciler.leads()
    }

    /// Handles catalog records from another node. If they begin after this node's epoch, the missing ones
    /// are requested.
    pub fn handle_delta(&mut self, now: Monotonic, from: NodeNumber, delta: CatalogDelta) {
        match self.apply(now, delta) {
            Ok(()) => {}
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
        self.apply(now, delta)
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

    fn apply(&mut self, now: Monotonic, delta: CatalogDelta) -> Result<(), DeltaError> {
        if let Some(map) = self.catalog.apply_moves(&delta, &self.map) {
            self.map = Arc::new(map);
            self.effects.push_back(ControlEffect::Map(Arc::clone(&self.map)));
            self.reporter.check(&delta.records);
            self.saving.handle_moves();
        } else if self.catalog.apply_delta(delta)? {
            self.catalog_changed();
            self.saving.handle_change();
        } else {
            return Ok(());
        }
        self.save_if_due(now);
        // Nodes that hear of the new epoch and lack it receive a delta.
        self.peers.handle_catalog(now, self.catalog.accounts().map(|(version, _)| version));
        Ok(())
    }

    fn save_if_due(&mut self, now: Monotonic) {
        if self.saving.is_due(now, self.map.settings().shards) {
            self.effects.push_back(ControlEffect::SaveCatalog);
        }
    }

    fn catalog_changed(&mut self) {
        self.reporter.check_all();
        self.announced.handle_records(&self.catalog);
        if let Some((boot, own)) = self.own.clone() {
            self.announced.announce(self.me, boot, own, &self.catalog);
        }
        let (was_open, was_vacated) = (!self.map.needs_identity(), self.map.vacated());
        self.update_map();
        let vacated = self.map.vacated();
        let new = vacated.difference(&was_vacated).filter(|node| **node != self.me);
        for (node, id) in new.filter_map(|node| Some((node, self.map.name_of(*node)?))) {
            let state = if self.stuck.nodes.contains(node) { "stuck" } else { "down" };
            let message = format!(
                "node {id} has been {state} for too long: other nodes rebuild its replicas"
            );
            self.effects.push_back(ControlEffect::Message(message));
        }
        if was_open && self.map.needs_identity() {
            let ended = self.pending.end_anonymous().into_iter();
            self.effects
                .extend(ended.map(|(id, result)| ControlEffect::CommandEnded { id, result }));
        }
    }

    fn update_map(&mut self) {
        match self.catalog.map() {
            Ok(map) => {
                let needs_identity = map.needs_identity() || self.presumes_authentication;
                self.map = Arc::new(self.announced.apply(map.with_identities(needs_identity)));
            }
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
        if !self.reconciler.leads() || self.hold_refusal(now).is_some() {
            return;
        }
        if !self.tasks_are_current(now) {
            let tasks = self.compute_tasks(now);
            self.known_tasks = (now, tasks);
            self.announced_leader = Some(self.me);
        }
        let probes = self.announced.due_probes(now, &self.catalog).into_iter();
        let probe = |(node, address)| ControlEffect::ProbeAddress { node, address };
        self.effects.extend(probes.map(probe));
        self.reconciled_at = now;
        let informed = self.reconciler.is_informed(now);
        let (me, peers) = (self.me, &self.peers);
        let life = |number| peers.life(now, me, informed, number);
        let liveness = |number| self.stuck.adjust(number, life(number).liveness);
        let mut node_updates = self.announced.record_updates(&self.catalog);
        node_updates.extend(self.absences.record_updates(&self.catalog, &self.map, liveness));
        let state = State {
            catalog: &self.catalog,
            map: &self.map,
            formation: &self.formation,
            node_updates,
            life: &life,
            stuck: &self.stuck.nodes,
        };
        let earlier = self.effects.len();
        let answered = self.reconciler.reconcile(now, state, &mut self.effects);
        self.stamp_states(now, earlier);
        self.answer_commands(answered);
    }

    /// Adds the time to the records of nodes whose state changes, in the proposals after the first `earlier` effects.
    fn stamp_states(&mut self, now: Monotonic, earlier: usize) {
        let Some(unix_ms) = self.unix_ms(now) else { return };
        for effect in self.effects.range_mut(earlier..) {
            let ControlEffect::Propose { updates, .. } = effect else { continue };
            for update in updates {
                if let (RecordKey::Node(node), RecordValue::Node(new)) =
                    (update.key, &mut update.value)
                    && self.catalog.node(node).is_none_or(|(_, old)| old.state != new.state)
                {
                    new.since_unix_ms = unix_ms;
                }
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
            status => status.map_or_default(|status| status.sync),
        };
        let is_silent = |number| {
            peers.life(now, me, informed, number).liveness == Liveness::Silent
                || self.stuck.nodes.contains(&number)
        };
        self.tasks.update(&Observed {
            stuck: &self.stuck.nodes,
            now,
            map: &self.map,
            members: &self.map.living_members(is_silent),
            knows_leaders: informed,
            progress: &|group| self.reconciler.progress(now, group),
            life: &|number| peers.life(now, me, informed, number),
            sync: &sync,
            shortage: &|group| self.reconciler.shortage(group),
        })
    }
}
