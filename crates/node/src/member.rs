//! Connects the [`ControlPlane`] of a node with its first worker, which holds the catalog's replica, and with
//! the frames of other nodes.
//!
//! ```text
//!   frames of other nodes ─▶ ┌──────────────┐ ◀── applied records, role ── worker 0
//!   reports of workers ────▶ │ ControlPlane │ ──── proposals ───────────▶    │
//!                            └──────┬───────┘ ◀─── outcomes ────────────────┘
//!                   map, membership changes, catalog.bin, frames
//! ```

mod backups;
mod checks;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringfort_cluster::control::{
    Addresses, CatalogCopy, ClusterMap, CommandId, CommandRequest, CommandResult, ControlEffect,
    ControlPlane, Freshness, GroupReport, IntroductionTimer, MembershipChange, NodeName,
    PeerStatus, ProposalId, ProposalOutcome, Record, RecordUpdate, Task, UpgradeState, Verdict,
    get_answer, get_command, put_answer, put_command,
};
use ringfort_cluster::{
    Conditions, Contact, GossipStats, Gossiper, Health, NodeRoom, RoundTrips, Rules, SlowNodes,
};
use ringfort_proto::peer::{self, Frame};
use ringfort_request::{Code, Condition, Operation, RequestResult};
use ringfort_status::ConditionView;
use ringfort_status::backups::BackupClock;
use ringfort_types::{BootId, Epoch, GroupId, Monotonic, NodeNumber, Version};

use crate::worker::catalog::record_key;
use crate::worker::{Replicas, Stores, Worker};

/// What the host must do for a member.
#[derive(Clone, Debug)]
pub enum MemberEffect {
    /// Pass a changed map to all workers and to the transport.
    Map(Arc<ClusterMap>),
    /// Write this content to `catalog.bin` in the background.
    SaveCatalog(Bytes),
    /// Pass a membership change to the worker that owns the group.
    ChangeMembers(MembershipChange),
    /// Find out which process of a node answers at this address, then call [`Member::handle_probed`].
    ProbeAddress {
        /// The node, possibly this one.
        node: NodeNumber,
        address: String,
    },
    /// Send these records to [`Member::handle_introduction`] of a node, without a connection for frames.
    Introduce(NodeNumber, Vec<Record>),
    /// A command that was submitted on this node has ended.
    CommandEnded(CommandId, CommandResult),
    /// Pass the slow nodes to all workers.
    SlowNodes(SlowNodes),
    /// Show this to the operator.
    Message(String),
    /// Report to the operator that another node sent invalid catalog records.
    CatalogError(String),
    /// End the process, and give the operator this reason.
    Stop(String),
}

/// A node as a member of its cluster. It runs beside the first worker.
#[derive(Debug)]
pub struct Member {
    me: NodeNumber,
    control: ControlPlane,
    pub(crate) gossiper: Gossiper,
    /// The time of the first tick.
    started: Option<Monotonic>,
    /// The nodes whose connection for consensus is broken, and since when.
    unconnected: BTreeMap<NodeNumber, Monotonic>,
    /// Records of the local catalog replica up to this version were passed to the control plane.
    applied: Version,
    leads_catalog: bool,
    /// The local replica of the catalog is its only voter, or that is not known yet.
    may_decide_alone: bool,
    introductions: IntroductionTimer,
    backup_clock: BackupClock,
    /// The version of the record of the backups that this clock knows.
    backups_seen: Version,
    freshness: Freshness,
    /// The host needs to know how old the copy of the catalog is.
    stays_fresh: bool,
    /// On the catalog's leader: the oldest unanswered check of each node, and when it arrived.
    checks: BTreeMap<NodeNumber, (u64, Monotonic)>,
    frames: VecDeque<(NodeNumber, Frame)>,
    about_groups: BTreeMap<NodeNumber, Frame>,
    effects: VecDeque<MemberEffect>,
}

impl Member {
    /// Creates the member. `boot` identifies this process, and `version` is the version of the executable.
    #[must_use]
    pub fn new(me: NodeNumber, control: ControlPlane, boot: BootId, version: &'static str) -> Self {
        Self {
            me,
            control,
            gossiper: Gossiper::new(me, boot, version),
            started: None,
            unconnected: BTreeMap::new(),
            applied: Version::ABSENT,
            leads_catalog: false,
            may_decide_alone: true,
            introductions: IntroductionTimer::default(),
            backup_clock: BackupClock::default(),
            backups_seen: Version::ABSENT,
            freshness: Freshness::new(boot),
            stays_fresh: false,
            checks: BTreeMap::new(),
            frames: VecDeque::new(),
            about_groups: BTreeMap::new(),
            effects: VecDeque::new(),
        }
    }

    pub(crate) fn number(&self) -> NodeNumber {
        self.me
    }

    pub(crate) fn control(&self) -> &ControlPlane {
        &self.control
    }

    /// Sets the warnings of this node. All nodes show them.
    pub fn set_warnings(&mut self, warnings: &[String]) {
        self.gossiper.set_warnings(warnings);
    }

    /// Sets the name of this node's storage engine. All nodes show it.
    pub fn set_engine(&mut self, engine: &'static str) {
        self.gossiper.set_engine(engine);
    }

    /// The storage engine that another node has announced; empty if it has not.
    #[must_use]
    pub fn engine_of(&self, node: NodeNumber) -> &str {
        self.gossiper.engine_of(node)
    }

    /// What another node last announced about itself. `None` if this process has not heard from it.
    #[must_use]
    pub fn peer_status(&self, node: NodeNumber) -> Option<&PeerStatus> {
        self.control.peer_status(node)
    }

    /// When the latest frame of another node arrived.
    #[must_use]
    pub fn heard(&self, node: NodeNumber) -> Option<Monotonic> {
        self.control.heard(node)
    }

    /// The condition of each member in the order of their numbers, then of the latest nodes that have left. `is_connected` is false for a
    /// node that the host cannot connect to.
    #[must_use]
    pub fn conditions(
        &self,
        now: Monotonic,
        is_connected: impl Fn(NodeNumber) -> bool,
    ) -> Vec<ConditionView> {
        let nodes = self.map().members().map(|member| member.number);
        let since = |node| (node, self.unconnected.get(&node).copied().unwrap_or(now));
        let unconnected = &nodes.filter(|node| !is_connected(*node)).map(since).collect();
        let (control, monitor) = (&self.control, &self.gossiper.monitor);
        let started = self.started.unwrap_or(now);
        let links = &self.gossiper.links;
        Conditions { now, me: self.me, started, control, monitor, links, unconnected }.all()
    }

    /// How this node and another one reach each other. `link`: whether the host's connection to it is up, if one was tried.
    #[must_use]
    pub fn contact(&self, now: Monotonic, node: NodeNumber, link: Option<bool>) -> Contact {
        Contact::of(now, &self.control, node, (link, self.unconnected.get(&node).copied()))
            .explained_by(self.gossiper.links.obstacle(now, node))
    }

    /// The share of the recent packets that were lost on the way to each node, in percent.
    pub fn packet_losses(&self) -> impl Iterator<Item = (NodeNumber, u8)> {
        self.gossiper.links.losses()
    }

    /// What the failure detector says about another node.
    #[must_use]
    pub fn verdict(&self, node: NodeNumber) -> Option<Verdict> {
        self.control.verdict(node).map(|(verdict, _)| verdict)
    }

    /// Whether this node is slow or cordoned, and should leave jobs to other nodes.
    #[must_use]
    pub fn is_impaired(&self) -> bool {
        self.health().is_slow() || self.map().member(self.me).is_some_and(|me| me.is_cordoned)
    }

    /// The health of this node.
    #[must_use]
    pub fn health(&self) -> Health {
        self.gossiper.monitor.own()
    }

    /// Counters of gossip since the start.
    #[must_use]
    pub fn gossip_stats(&self) -> GossipStats {
        self.gossiper.stats
    }

    /// How long the probes of other nodes take.
    #[must_use]
    pub fn round_trips(&self) -> &RoundTrips {
        &self.gossiper.round_trips
    }

    /// The round trip from this node, `me`, to the most distant zone, or to the nearest node in a cluster with one zone.
    #[must_use]
    pub fn farthest(&self, me: NodeNumber) -> Duration {
        self.round_trips().farthest(self.map(), me, &self.gossiper.links)
    }

    /// Sets the wall clock, in milliseconds of Unix time. It is compared with those of other nodes, and shown with the states of nodes.
    pub fn set_wall_clock(&mut self, now: Monotonic, unix_ms: u64) {
        self.control.set_wall_clock(now, unix_ms);
    }

    /// Sets the room of the nodes for which it is known.
    pub fn set_rooms(&mut self, rooms: BTreeMap<NodeNumber, NodeRoom>) {
        self.control.set_rooms(rooms);
    }

    /// Sets whether connections may pass through a relay, and whether this node serves as one.
    pub fn set_tunnels(&mut self, are_allowed: bool) {
        self.gossiper.links.forbids_tunnels = !are_allowed;
    }

    /// Removes a rule, for a simulation.
    pub fn set_rules(&mut self, rules: Rules) {
        self.gossiper.set_rules(rules);
    }

    /// Handles a new connection to a node.
    pub fn handle_connected(&mut self, node: NodeNumber) {
        self.unconnected.remove(&node);
        self.gossiper.handle_connected(node);
    }

    /// Handles the loss of the connection for consensus to a node, or a failure to establish it.
    pub fn handle_disconnected(&mut self, now: Monotonic, node: NodeNumber) {
        self.unconnected.entry(node).or_insert(now);
        self.gossiper.links.handle_disconnected(node);
    }

    /// The current map.
    #[must_use]
    pub fn map(&self) -> &Arc<ClusterMap> {
        self.control.map()
    }

    /// The highest feature level that this node permits.
    pub(crate) fn permitted_level(&self) -> ringfort_types::FeatureLevel {
        self.control.own_levels().0
    }

    /// Handles the parts of a frame that concern the control plane, and removes them from it. Returns the number
    /// of malformed parts.
    pub fn handle_frame(&mut self, now: Monotonic, from: NodeNumber, frame: &mut Frame) -> u64 {
        let mut malformed = 0;
        self.control.handle_heard(now, from);
        self.gossiper.handle_heard(from);
        if let Some(gossip) = frame.gossip.take() {
            self.handle_check(now, from, gossip.check);
            self.freshness.handle_answer(gossip.checked, Epoch(gossip.epoch));
            malformed += self.gossiper.handle_status(now, from, gossip, &mut self.control);
        }
        if !frame.echo.is_empty() {
            match prost::Message::decode(std::mem::take(&mut frame.echo)) {
                Ok(echo) => self.gossiper.links.handle_echo(now, from, echo),
                Err(_) => malformed += 1,
            }
        }
        if let Some(delta) = frame.delta.take() {
            match delta.try_into() {
                Ok(delta) => self.control.handle_delta(now, from, delta),
                Err(_) => malformed += 1,
            }
        }
        for report in frame.reports.drain(..) {
            match report.try_into() {
                Ok(report) => self.control.handle_report(now, from, report),
                Err(_) => malformed += 1,
            }
        }
        for change in frame.membership_changes.drain(..) {
            match change.try_into() {
                Ok(change) => self.effects.push_back(MemberEffect::ChangeMembers(change)),
                Err(_) => malformed += 1,
            }
        }
        let is_open = !self.map().needs_identity();
        for command in frame.commands.drain(..).filter(|command| is_open || command.is_authorized) {
            match get_command(command) {
                Ok((id, request)) => self.control.handle_command(now, from, id, request),
                Err(_) => malformed += 1,
            }
        }
        for answer in frame.command_answers.drain(..) {
            match get_answer(answer) {
                Ok((id, result)) => self.control.handle_command_answer(id, result),
                Err(_) => malformed += 1,
            }
        }
        malformed
    }

    /// Submits a command. Its answer is a [`MemberEffect::CommandEnded`], at the deadline at the latest.
    pub fn submit(
        &mut self,
        now: Monotonic,
        request: CommandRequest,
        deadline: Monotonic,
    ) -> CommandId {
        self.control.submit(now, request, deadline)
    }

    /// Asks the running nodes that have not announced this epoch for their status. Returns whether there are any.
    pub fn ask_lagging_nodes(&mut self, now: Monotonic, epoch: Epoch) -> bool {
        let lagging = self.control.nodes_before(now, epoch);
        for to in lagging.iter().copied() {
            let gossip =
                peer::Gossip { asks_status: true, ..self.gossip(now, to, self.catalog().epoch()) };
            self.send(to, Frame { gossip: Some(gossip), ..Frame::default() });
        }
        !lagging.is_empty()
    }

    /// How far an upgrade is, as far as this node knows.
    #[must_use]
    pub fn upgrade(&self, now: Monotonic) -> UpgradeState {
        self.control.upgrade(now)
    }

    /// Whether this node leads the catalog, and its map contains everything that was committed.
    #[must_use]
    pub fn leads_catalog(&self) -> bool {
        self.leads_catalog
    }

    /// What the cluster does with its nodes, as far as this node knows.
    #[must_use]
    pub fn tasks(&self, now: Monotonic) -> &[Task] {
        self.control.tasks(now)
    }

    /// Sets the slowest recent sync of this node's log. All nodes learn it.
    pub fn set_sync(&mut self, sync: Duration) {
        self.control.set_sync(sync);
    }

    /// This node's copy of the catalog.
    #[must_use]
    pub fn catalog(&self) -> &CatalogCopy {
        self.control.catalog()
    }

    /// The copy of the catalog contains everything that was committed before this time. `None`: unknown since the start.
    #[must_use]
    pub fn confirmed(&self) -> Option<Monotonic> {
        self.freshness.confirmed()
    }

    /// Sets whether the copy of the catalog is confirmed about once a second.
    pub fn set_stays_fresh(&mut self, stays_fresh: bool) {
        self.stays_fresh = stays_fresh;
    }

    /// Tries to advance [`Self::confirmed`] to `now`, until a deadline.
    pub fn confirm(&mut self, now: Monotonic, deadline: Monotonic) {
        self.freshness.want(now, deadline);
    }

    /// Handles an address that a node of this cluster gave while seeds were contacted.
    pub fn handle_discovered(
        &mut self,
        now: Monotonic,
        name: &NodeName,
        boot: BootId,
        addresses: Addresses,
    ) {
        self.control.handle_discovered(now, name, boot, addresses);
    }

    /// Handles the records of a [`MemberEffect::Introduce`]. The host has checked that the sender has this node's cluster and recovery.
    pub fn handle_introduction(
        &mut self,
        now: Monotonic,
        from: (NodeNumber, &NodeName),
        records: Vec<Record>,
    ) {
        // A leader has missed no record. For the only voter, an unknown member shows that its data directory is an old copy.
        if !self.may_decide_alone && !self.leads_catalog {
            self.control.handle_introduction(now, from, records);
        }
    }

    /// Handles the reports of workers about their groups.
    pub fn handle_reports(
        &mut self,
        now: Monotonic,
        reports: impl IntoIterator<Item = (GroupId, Option<GroupReport>)>,
    ) {
        for (group, report) in reports {
            self.control.handle_local(now, group, report);
        }
    }

    /// Handles the result of a [`MemberEffect::ProbeAddress`]: the boot id of the process that answered, if one did.
    pub fn handle_probed(
        &mut self,
        now: Monotonic,
        node: NodeNumber,
        address: &str,
        answered: Option<BootId>,
    ) {
        self.control.handle_probed(now, node, address, answered);
    }

    /// Handles the epoch by which another node routed a request. Other workers than the first learn it from
    /// [`Worker::poll_epoch_heard`].
    pub fn handle_epoch(&mut self, now: Monotonic, from: NodeNumber, epoch: Epoch) {
        self.control.handle_epoch(now, from, epoch);
    }

    /// Handles the passing of time. To be called about every 100 ms.
    pub fn handle_tick(&mut self, now: Monotonic) {
        self.started.get_or_insert(now);
        self.gossiper.review_links(now, &self.control, &self.unconnected);
        let slow_nodes = self.gossiper.handle_tick(now, &mut self.control);
        self.effects.extend(slow_nodes.map(MemberEffect::SlowNodes));
        self.effects.extend(self.gossiper.messages.drain(..).map(MemberEffect::Message));
        self.control.handle_tick(now);
        self.time_backups(now);
        let unconnected = self.unconnected.iter().map(|(node, since)| (*node, *since));
        let members = unconnected.filter(|(node, _)| self.control.map().member(*node).is_some());
        for node in self.introductions.poll(now, members) {
            let records = self.control.introduction();
            self.effects.extend(records.map(|records| MemberEffect::Introduce(node, records)));
        }
    }

    /// Exchanges records, proposals and outcomes with the first worker. A turn of the worker must follow.
    pub fn poll(&mut self, now: Monotonic, worker: &mut Worker) {
        self.take_records(now, &mut worker.stores());
        while let Some((id, response)) = worker.poll_catalog() {
            self.control.handle_proposed(now, ProposalId(id), outcome_of(&response));
        }
        // This comes after the records, so that a delta contains their changes.
        while let Some((from, epoch)) = worker.poll_epoch_heard() {
            self.control.handle_epoch(now, from, epoch);
        }
        while let Some(effect) = self.control.poll_effect() {
            self.execute(now, worker, effect);
        }
        while let Some((to, status)) = self.gossiper.poll_status(now, &self.control) {
            self.send(to, Frame { gossip: Some(status), ..Frame::default() });
        }
        self.send_check(now);
        self.answer_checks(now, &mut worker.replicas);
        self.freshness.handle_epoch(self.catalog().epoch());
        if self.confirmed().is_some() {
            self.control.presume_authentication(false);
        }
    }

    /// Passes newly applied records of the catalog's replica to the control plane.
    fn take_records(&mut self, now: Monotonic, stores: &mut Stores<'_>) {
        let state = stores.replicas.catalog_state();
        self.may_decide_alone = state.is_some_and(|state| state.is_alone);
        let Some(state) = state else { return self.set_role(now, false) };
        if state.revision > self.applied {
            if let Err(reason) = self.apply_records(now, stores.replicas) {
                // The replica must stop: without these records, the copy would be incomplete forever.
                stores.stop_catalog(&reason);
                return self.set_role(now, false);
            }
            self.applied = state.revision;
        }
        self.set_role(now, state.leads);
    }

    fn apply_records(&mut self, now: Monotonic, replicas: &Replicas) -> Result<(), String> {
        let records = replicas
            .catalog_records(now, self.applied)
            .map_err(|error| format!("the catalog cannot be read: {error}"))?;
        let records = records.into_iter().map(Record::try_from).collect::<Result<Vec<_>, _>>();
        let records =
            records.map_err(|error| format!("the catalog has an unknown record: {error}"))?;
        let applied = self.control.handle_catalog_records(now, records);
        applied.map_err(|error| format!("the catalog has invalid records: {error}"))
    }

    fn set_role(&mut self, now: Monotonic, leads: bool) {
        if leads != self.leads_catalog {
            self.leads_catalog = leads;
            self.control.handle_catalog_role(now, leads);
        }
    }

    fn execute(&mut self, now: Monotonic, worker: &mut Worker, effect: ControlEffect) {
        let effect = match effect {
            ControlEffect::Map(map) => {
                self.gossiper.handle_map(now, &mut self.control);
                MemberEffect::Map(map)
            }
            ControlEffect::Message(message) => MemberEffect::Message(message),
            ControlEffect::SaveCatalog => {
                MemberEffect::SaveCatalog(self.control.catalog().encode())
            }
            ControlEffect::CatalogError(error) => MemberEffect::CatalogError(error),
            ControlEffect::Stop(reason) => MemberEffect::Stop(reason),
            ControlEffect::ProbeAddress { node, address } => {
                MemberEffect::ProbeAddress { node, address }
            }
            ControlEffect::ChangeMembers { to, change } if to == self.me => {
                MemberEffect::ChangeMembers(change)
            }
            ControlEffect::ChangeMembers { to, change } => {
                return self.frame_about_groups(to).membership_changes.push((&change).into());
            }
            ControlEffect::Propose { id, updates } => {
                let operations: Option<Vec<_>> = updates.iter().map(operation).collect();
                return worker.propose_catalog(now, id.0, &operations.unwrap_or_default());
            }
            ControlEffect::Gossip { to, epoch } => {
                let gossip = Some(self.gossip(now, to, epoch));
                return self.send(to, Frame { gossip, ..Frame::default() });
            }
            ControlEffect::Delta { to, delta } => {
                return self.send(to, Frame { delta: Some((&delta).into()), ..Frame::default() });
            }
            ControlEffect::Command { to, id, request } => {
                let commands = vec![put_command(id, &request, self.map().needs_identity())];
                return self.send(to, Frame { commands, ..Frame::default() });
            }
            ControlEffect::AnswerCommand { to, id, result } => {
                let command_answers = vec![put_answer(id, &result)];
                return self.send(to, Frame { command_answers, ..Frame::default() });
            }
            ControlEffect::CommandEnded { id, result } => MemberEffect::CommandEnded(id, result),
            ControlEffect::Report { to, report } => {
                return self.frame_about_groups(to).reports.push((&report).into());
            }
        };
        self.effects.push_back(effect);
    }

    fn send(&mut self, to: NodeNumber, frame: Frame) {
        self.frames.push_back((to, frame));
    }

    /// The frame that collects the reports and membership changes for a node. There is at most one of each for a group in a turn.
    fn frame_about_groups(&mut self, to: NodeNumber) -> &mut Frame {
        self.about_groups.entry(to).or_default()
    }

    fn gossip(&mut self, now: Monotonic, to: NodeNumber, epoch: Epoch) -> peer::Gossip {
        peer::Gossip { epoch: epoch.0, ..self.gossiper.status(now, to, &self.control) }
    }

    /// Returns the next frame. It belongs on the consensus channel and may be lost.
    pub fn poll_frame(&mut self) -> Option<(NodeNumber, Frame)> {
        self.frames.pop_front().or_else(|| self.about_groups.pop_first())
    }

    /// Returns the next effect.
    pub fn poll_effect(&mut self) -> Option<MemberEffect> {
        self.effects.pop_front()
    }
}

fn operation(update: &RecordUpdate) -> Option<Operation> {
    Some(Operation::Put {
        key: record_key(&update.key.to_string())?,
        value: update.value.encode(),
        ttl: None,
        condition: Condition::version(update.version),
    })
}

fn outcome_of(response: &RequestResult) -> ProposalOutcome {
    match response {
        Ok(_) => ProposalOutcome::Applied,
        Err(refusal) if refusal.code == Code::PreconditionFailed => ProposalOutcome::Conflict,
        Err(_) => ProposalOutcome::Unknown,
    }
}
