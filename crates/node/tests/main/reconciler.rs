//! Tests of the reconciler: its proposals and the membership changes that it requests.

use std::time::Duration;

use bytes::Bytes;
use ringfort_cluster::control::{
    Addresses, ControlEffect, ControlPlane, GroupProgress, GroupRecord, GroupReport, HeldReplica,
    LeaderState, MembershipChange, PendingLearner, ProposalId, ProposalOutcome, Record, RecordKey,
    RecordUpdate, RecordValue,
};
use ringfort_raft::{Change, Configuration, Guards, Learner};
use ringfort_types::{BootId, GroupId, Monotonic, NodeNumber, ReplicaId, Term, Version};

use super::control::{formation, gossip};

const GROUP: GroupId = GroupId(4);

/// The control plane of the catalog's leader, with the catalog.
struct Stage {
    control: ControlPlane,
    now: Monotonic,
    revision: u64,
}

impl Stage {
    fn new() -> Self {
        let control = ControlPlane::new(NodeNumber(0), formation(3), None).unwrap();
        let mut stage = Self { control, now: Monotonic(1), revision: 0 };
        stage.control.handle_catalog_role(stage.now, true);
        let (id, updates) = stage.proposals().pop().expect("the first records");
        assert_eq!(updates[0].key, RecordKey::Settings);
        assert!(updates.iter().all(|update| update.version == Version::ABSENT));
        stage.apply(id, updates);
        stage
    }

    fn effects(&mut self) -> Vec<ControlEffect> {
        std::iter::from_fn(|| self.control.poll_effect()).collect()
    }

    fn proposals(&mut self) -> Vec<(ProposalId, Vec<RecordUpdate>)> {
        let proposal = |effect| match effect {
            ControlEffect::Propose { id, updates } => Some((id, updates)),
            _ => None,
        };
        self.effects().into_iter().filter_map(proposal).collect()
    }

    fn membership_changes(&mut self) -> Vec<(NodeNumber, MembershipChange)> {
        let change = |effect| match effect {
            ControlEffect::ChangeMembers { to, change } => Some((to, change)),
            _ => None,
        };
        self.effects().into_iter().filter_map(change).collect()
    }

    fn apply(&mut self, id: ProposalId, updates: Vec<RecordUpdate>) {
        self.write(updates.into_iter().map(|update| (update.key, update.value)).collect());
        self.control.handle_proposed(self.now, id, ProposalOutcome::Applied);
    }

    fn write(&mut self, values: Vec<(RecordKey, RecordValue)>) {
        let mut records = Vec::new();
        for (key, value) in values {
            self.revision += 1;
            records.push(Record { key, version: Version(self.revision), value });
        }
        self.control.handle_catalog_records(self.now, records).unwrap();
    }

    fn record(&self) -> GroupRecord {
        self.control.catalog().group(GROUP).unwrap().1.clone()
    }

    fn voters(&self) -> Vec<ReplicaId> {
        self.record().replicas.iter().map(|replica| replica.id).collect()
    }

    /// Delivers the report of a group's leader.
    fn report(&mut self, from: u16, term: u64, configuration: &Configuration) {
        let node = NodeNumber(from);
        let replica = configuration.voters().iter().find(|id| id.node() == node);
        let held = HeldReplica {
            replica: *replica.unwrap_or(&ReplicaId::new(0, node)),
            quarantined: false,
        };
        let configuration = configuration.clone();
        let leading = Some(LeaderState {
            term: Term(term),
            configuration,
            progress: GroupProgress::default(),
        });
        let report = GroupReport { group: GROUP, held, leading };
        self.control.handle_report(self.now, node, report);
    }

    /// Delivers the report of a node that holds a replica of the shard.
    fn hold(&mut self, from: NodeNumber, replica: ReplicaId, quarantined: bool) {
        let report =
            GroupReport { group: GROUP, held: HeldReplica { replica, quarantined }, leading: None };
        self.control.handle_report(self.now, from, report);
    }

    fn is_quarantined(&self, replica: ReplicaId) -> bool {
        let mut replicas = self.record().replicas.into_iter();
        replicas.any(|record| record.id == replica && record.quarantined)
    }

    /// The proposed record of the shard. There must be exactly one.
    fn proposed(&mut self) -> (ProposalId, Vec<RecordUpdate>, GroupRecord) {
        let (id, updates) = self.proposals().pop().expect("a proposal");
        let RecordValue::Group(record) = &updates.last().unwrap().value else { panic!() };
        (id, updates.clone(), record.clone())
    }
}

/// The configuration after a change.
fn after(configuration: &Configuration, change: Change) -> Configuration {
    configuration.begin(&[change], Guards::default()).unwrap().leave()
}

#[test]
fn a_damaged_replica_is_replaced_on_its_node() {
    let mut stage = Stage::new();
    let voters = stage.voters();
    let founding = Configuration::initial(voters.clone());
    let lost = voters[1];
    stage.hold(lost.node(), lost, true);
    let (id, updates, record) = stage.proposed();
    assert!(
        record.replicas[1].quarantined && record.pending.is_none(),
        "the damage is recorded first"
    );
    stage.apply(id, updates);
    stage.report(0, 1, &founding);
    let (id, updates, record) = stage.proposed();
    let pending = PendingLearner { id: ReplicaId::new(2, lost.node()), replaces: Some(lost) };
    assert_eq!(record.pending, Some(pending), "the id is reserved before the change is requested");
    let next = RecordUpdate {
        key: RecordKey::Counter,
        value: RecordValue::Counter(3),
        ..updates[0].clone()
    };
    assert_eq!(updates[0], next, "the same command increments the counter");
    stage.apply(id, updates);
    let learner = Learner { id: pending.id, replaces: pending.replaces };
    let change = Change::AddLearner(learner);
    let step =
        MembershipChange { group: GROUP, configuration: founding.clone(), changes: vec![change] };
    assert_eq!(stage.membership_changes(), [(NodeNumber(0), step)]);

    let with_learner = after(&founding, change);
    stage.report(0, 1, &with_learner);
    let (id, updates, record) = stage.proposed();
    assert_eq!((record.pending, record.highest_id), (None, pending.id));
    stage.apply(id, updates);
    let change = Change::Promote(pending.id);
    let promote =
        MembershipChange { group: GROUP, configuration: with_learner, changes: vec![change] };
    assert_eq!(stage.membership_changes(), [(NodeNumber(0), promote.clone())]);
    stage.control.handle_tick(stage.now);
    assert_eq!(stage.membership_changes(), [], "repeated only after a while");
    stage.now = Monotonic(1_000_000_000);
    stage.control.handle_tick(stage.now);
    assert_eq!(stage.membership_changes(), [(NodeNumber(0), promote)]);
}

#[test]
fn changes_are_requested_from_the_leader_of_the_latest_term() {
    let mut stage = Stage::new();
    let voters = stage.voters();
    let founding = Configuration::initial(voters.clone());
    stage.hold(voters[2].node(), voters[2], true);
    stage.report(1, 5, &founding);
    stage.report(0, 4, &founding);
    for _ in 0..2 {
        let (id, updates, _) = stage.proposed();
        stage.apply(id, updates);
        stage.control.handle_tick(stage.now);
    }
    // The change was dropped with the other effects. It is requested again after a while.
    stage.now = Monotonic(1_000_000_000);
    stage.control.handle_tick(stage.now);
    let membership_changes = stage.membership_changes();
    assert!(!membership_changes.is_empty());
    assert!(
        membership_changes.iter().all(|(to, _)| *to == NodeNumber(1)),
        "{membership_changes:?}"
    );
}

#[test]
fn only_the_node_of_a_replica_can_report_its_damage() {
    let mut stage = Stage::new();
    let lost = stage.voters()[1];
    stage.hold(NodeNumber(0), lost, true);
    assert_eq!(stage.proposals(), []);
    stage.hold(lost.node(), lost, true);
    assert_eq!(stage.proposals().len(), 1);
}

/// A replica can become readable again after a restart, before its replacement exists.
#[test]
fn a_repaired_replica_is_not_replaced() {
    let mut stage = Stage::new();
    let voters = stage.voters();
    let founding = Configuration::initial(voters.clone());
    let lost = voters[1];
    stage.report(0, 1, &founding);
    stage.hold(lost.node(), lost, true);
    for _ in 0..2 {
        let (id, updates, _) = stage.proposed();
        stage.apply(id, updates);
        stage.control.handle_tick(stage.now);
    }
    let pending = stage.record().pending.expect("an id for the new one");
    let learner = Learner { id: pending.id, replaces: pending.replaces };
    let change = Change::AddLearner(learner);
    let with_learner = after(&founding, change);
    stage.report(0, 1, &with_learner);
    let (id, updates, _) = stage.proposed();
    stage.apply(id, updates);
    stage.effects();

    stage.hold(lost.node(), lost, false);
    let (id, updates, _) = stage.proposed();
    stage.apply(id, updates);
    assert!(!stage.is_quarantined(lost));
    let change = Change::Remove(pending.id);
    let configuration = with_learner.clone();
    let remove = MembershipChange { group: GROUP, configuration, changes: vec![change] };
    assert_eq!(stage.membership_changes(), [(NodeNumber(0), remove)]);

    // That report was outdated: the new replica exists, so the old one does not.
    stage.hold(lost.node(), pending.id, false);
    let (id, updates, _) = stage.proposed();
    stage.apply(id, updates);
    assert!(stage.is_quarantined(lost) && !stage.is_quarantined(pending.id));
    let promote = MembershipChange {
        group: GROUP,
        configuration: with_learner,
        changes: vec![Change::Promote(pending.id)],
    };
    assert_eq!(stage.membership_changes(), [(NodeNumber(0), promote)]);
}

/// An earlier leader of the catalog reserved the learner, which is no longer needed.
#[test]
fn a_pending_learner_that_is_no_longer_needed_is_dropped() {
    let mut stage = Stage::new();
    let pending = Some(PendingLearner { id: ReplicaId::new(9, NodeNumber(1)), replaces: None });
    let record = GroupRecord { pending, ..stage.record() };
    let founding = Configuration::initial(stage.voters());
    stage.write(vec![(RecordKey::Group(GROUP), RecordValue::Group(record))]);
    stage.report(0, 1, &founding);
    let (_, _, record) = stage.proposed();
    assert_eq!(record.pending, None);
}

#[test]
fn outdated_configurations_and_those_with_unknown_nodes_are_ignored() {
    let mut stage = Stage::new();
    let record = GroupRecord { highest_id: ReplicaId::new(9, NodeNumber(0)), ..stage.record() };
    stage.write(vec![(RecordKey::Group(GROUP), RecordValue::Group(record))]);
    let fewer = Configuration::initial(stage.voters().into_iter().take(2));
    stage.report(0, 1, &fewer);
    assert_eq!(stage.proposals(), []);
    let foreign = Configuration::initial([ReplicaId::new(10, NodeNumber(50))]);
    stage.report(0, 1, &foreign);
    assert_eq!(stage.proposals(), []);
    let report = ringfort_proto::cluster::GroupReport {
        term: 1,
        configuration: Bytes::from_static(b"none"),
        ..Default::default()
    };
    assert!(GroupReport::try_from(report).is_err());
}

fn peer_of(control: &ControlPlane, node: u16) -> String {
    control.map().member(NodeNumber(node)).unwrap().info.peer.clone()
}

fn at(host: &str) -> Addresses {
    Addresses::parse(format!("{host}:7401"), format!("{host}:7400")).expect("addresses")
}

/// The boot id of node 2.
const SPEAKS: BootId = BootId(5);

impl Stage {
    fn hear(&mut self, host: &str) {
        let epoch = self.control.catalog().epoch();
        self.control.handle_gossip(self.now, NodeNumber(2), gossip(epoch, SPEAKS, Some(at(host))));
    }

    /// Advances the time by `seconds`. In each second, the recorded address of node 2 is probed.
    fn answers_at(&mut self, address: &str, seconds: u64, answers: Option<BootId>) {
        let asked =
            ControlEffect::ProbeAddress { node: NodeNumber(2), address: address.to_owned() };
        for _ in 0..seconds {
            self.control.handle_tick(self.now);
            let effects = self.effects();
            assert_eq!(effects.iter().filter(|effect| **effect == asked).count(), 1, "{effects:?}");
            let proposes = |effect: &ControlEffect| matches!(effect, ControlEffect::Propose { .. });
            assert!(!effects.iter().any(proposes), "{effects:?}");
            self.control.handle_probed(self.now, NodeNumber(2), address, answers);
            self.now = self.now + Duration::from_secs(1);
        }
    }
}

#[test]
fn a_new_address_is_used_immediately_and_recorded_later() {
    let mut stage = Stage::new();
    stage.effects();
    stage.hear("n2");
    assert_eq!(stage.effects(), [], "nothing changed");
    stage.hear("elsewhere");
    assert_eq!(peer_of(&stage.control, 2), "elsewhere:7401");
    // A killed process has time to restart at the recorded address.
    stage.answers_at("n2:7401", 10, None);
    stage.control.handle_probed(stage.now, NodeNumber(2), "n2:7401", None);
    let (id, updates) = stage.proposals().pop().expect("the node's record");
    assert_eq!(updates[0].key, RecordKey::Node(NodeNumber(2)));
    assert_eq!(updates[0].version, stage.control.catalog().get(updates[0].key).unwrap().0);
    stage.apply(id, updates.clone());
    let record = stage.control.catalog().get(RecordKey::Node(NodeNumber(2))).unwrap().1;
    assert_eq!(*record, updates[0].value);
    stage.control.handle_tick(stage.now);
    assert_eq!(stage.proposals(), []);
    // A newer record takes precedence over older gossip.
    stage.control.handle_catalog_role(stage.now, false);
    stage.hear("on-the-way");
    assert_eq!(peer_of(&stage.control, 2), "on-the-way:7401");
    assert_eq!(stage.proposals(), []);
    stage.write(vec![(RecordKey::Node(NodeNumber(2)), updates[0].value.clone())]);
    assert_eq!(peer_of(&stage.control, 2), "elsewhere:7401");
    // A node's own addresses take precedence over records.
    stage.control.handle_own_addresses(stage.now, BootId(1), at("here"));
    assert_eq!(peer_of(&stage.control, 0), "here:7401");
    let other = stage.control.catalog().get(RecordKey::Node(NodeNumber(0))).unwrap().1.clone();
    stage.write(vec![(RecordKey::Node(NodeNumber(0)), other)]);
    assert_eq!(peer_of(&stage.control, 0), "here:7401");
}

/// An address is part of the node's record only, and says nothing about its replicas.
#[test]
fn a_learner_whose_node_has_a_new_address_stays_a_learner() {
    let mut stage = Stage::new();
    let voters = stage.voters();
    let node = NodeNumber(2);
    let damaged = *voters.iter().find(|voter| voter.node() == node).unwrap();
    stage.hold(node, damaged, true);
    let (id, updates, _) = stage.proposed();
    stage.apply(id, updates);
    let learner = Learner { id: ReplicaId::new(2, node), replaces: Some(damaged) };
    let configuration = after(&Configuration::initial(voters), Change::AddLearner(learner));
    stage.report(0, 1, &configuration);
    let (id, updates, record) = stage.proposed();
    stage.apply(id, updates);
    assert_eq!(record.replicas.len(), 4);
    stage.effects();
    stage.hear("elsewhere");
    stage.answers_at("n2:7401", 10, None);
    stage.control.handle_probed(stage.now, node, "n2:7401", None);
    let (id, updates) = stage.proposals().pop().expect("the node's record");
    assert_eq!(
        updates.iter().map(|update| update.key).collect::<Vec<_>>(),
        [RecordKey::Node(node)]
    );
    stage.apply(id, updates);
    assert_eq!(stage.record(), record);
    assert_eq!(peer_of(&stage.control, node.0), "elsewhere:7401");
}

#[test]
fn a_new_address_is_not_recorded_while_another_process_uses_the_old_one() {
    let mut stage = Stage::new();
    stage.hear("copy");
    stage.answers_at("n2:7401", 30, Some(BootId(9)));
    // The process is killed, and restarts in time.
    stage.answers_at("n2:7401", 9, None);
    stage.answers_at("n2:7401", 1, Some(BootId(10)));
    stage.answers_at("n2:7401", 9, None);
    // Probes from before a change of leadership are ignored.
    stage.control.handle_catalog_role(stage.now, false);
    stage.control.handle_catalog_role(stage.now, true);
    stage.answers_at("n2:7401", 9, None);
    // Probes of other addresses are ignored too.
    stage.control.handle_probed(stage.now, NodeNumber(2), "copy:7401", Some(SPEAKS));
    assert_eq!(stage.proposals(), []);
    // The same process responds at both addresses, so it is not a copy.
    stage.control.handle_probed(stage.now, NodeNumber(2), "n2:7401", Some(SPEAKS));
    assert_eq!(stage.proposals().len(), 1);
}

#[test]
fn invalid_addresses_in_gossip_are_ignored() {
    let long = "x".repeat(513);
    for (peer, client) in [("", "n2:7400"), (&*long, ""), ("n2:7401", &*long)] {
        assert_eq!(Addresses::parse(peer.to_owned(), client.to_owned()), None);
    }
}
