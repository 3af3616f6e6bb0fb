//! Plans for reports that processes produce only by chance, and the formats of the files.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ringfort_cluster::control::{
    AccountsRecord, BalancerSettings, CatalogCopy, CatalogDelta, ClusterSettings, FormationRecord,
    GroupRecord, NodeInfo, NodeName, NodeRecord, NodeState, ReadsBy, Record, RecordKey,
    RecordValue, RecoveryId,
};
use ringfort_log::Base;
use ringfort_placement::{Capacity, ReplicationFactor, Zone};
use ringfort_raft::{Configuration, Learner};
use ringfort_request::quota::{Quota, Quotas};
use ringfort_types::{
    Applied, ClusterId, Epoch, FeatureLevel, GroupId, Incarnation, Index, NodeId, NodeNumber,
    ReplicaId, Term, Version,
};

use super::*;

const SHARD: GroupId = GroupId(1);
const NOW: u64 = 1_800_000_000_000;

fn name(node: u16) -> NodeName {
    let id = NodeId::parse(&format!("n{node}")).unwrap();
    NodeName { id, incarnation: Incarnation(100 + u128::from(node)) }
}

fn info(node: u16) -> NodeInfo {
    let (peer, client) = (format!("n{node}:7401"), format!("n{node}:7400"));
    NodeInfo { name: name(node), peer, client, zone: Zone::default(), capacity: Capacity::ONE }
}

/// Five nodes with a replica of the only shard on each.
fn catalog() -> CatalogCopy {
    let settings = ClusterSettings {
        shards: 1,
        replication_factor: ReplicationFactor::new(5).unwrap(),
        heartbeat: Duration::from_millis(100),
        election_timeout: Duration::from_secs(1),
        reads: ReadsBy::Lease,
        feature_level: FeatureLevel::FIRST,
        balancer: BalancerSettings::default(),
        keyspace_events: 0,
    };
    let founders = (0..5).map(info).collect();
    CatalogCopy::initial(&FormationRecord::new(ClusterId(7), settings, founders).unwrap())
}

fn changed(mut catalog: CatalogCopy, key: RecordKey, value: RecordValue) -> CatalogCopy {
    let (since, next) = (catalog.epoch(), catalog.epoch().0 + 1);
    let records = vec![Record { key, version: Version(next), value }];
    catalog.apply_delta(CatalogDelta { since, epoch: Epoch(next), records }).unwrap();
    catalog
}

fn id(counter: u64, node: u16) -> ReplicaId {
    ReplicaId::new(counter, NodeNumber(node))
}

fn voters(nodes: &[u16]) -> Vec<ReplicaId> {
    nodes.iter().map(|node| id(1, *node)).collect()
}

fn copy(node: u16, term: u64, index: u64) -> ReplicaCopy {
    ReplicaCopy {
        replica: id(1, node),
        health: CopyHealth::Whole,
        last: Applied { index: Index(index), term: Term(term) },
        term: Term(term),
        revision: Version(index),
        configuration: Configuration::initial(voters(&[0, 1, 2, 3, 4])),
        ..ReplicaCopy::default()
    }
}

/// The report of the node with this copy of the shard.
fn report(copy: ReplicaCopy) -> Report {
    let number = copy.replica.node();
    Report {
        name: name(number.0),
        number,
        recovery: RecoveryId::default(),
        had_authentication: false,
        cached_catalog: catalog(),
        replicated_catalog: None,
        copies: [(SHARD, copy)].into(),
    }
}

fn plan(copies: impl IntoIterator<Item = ReplicaCopy>) -> Plan {
    make_plan(&copies.into_iter().map(report).collect::<Vec<_>>(), NOW, 9).unwrap()
}

/// The outcome of the shard, and the node of its new replica.
fn result(copies: impl IntoIterator<Item = ReplicaCopy>) -> (GroupOutcome, Option<u16>) {
    let shard = &plan(copies).groups[&SHARD];
    (shard.outcome, shard.new_replica.map(|id| id.node().0))
}

#[test]
fn the_most_advanced_readable_copy_is_the_source() {
    use GroupOutcome::{Emptied, Rebuilt};
    let with = |health, copy| ReplicaCopy { health, ..copy };
    assert_eq!(result([copy(0, 2, 10), copy(1, 2, 11)]), (Rebuilt, Some(1)));
    assert_eq!(result([copy(0, 3, 10), copy(1, 2, 99)]), (Rebuilt, Some(0)), "the term first");
    let longer = copy(1, 2, 11);
    let log_damaged = with(CopyHealth::LogDamaged, longer.clone());
    assert_eq!(result([copy(0, 2, 10), log_damaged]), (Rebuilt, Some(1)));
    let store_damaged = with(CopyHealth::StoreDamaged, longer.clone());
    assert_eq!(result([copy(0, 2, 10), store_damaged.clone()]), (Rebuilt, Some(0)));
    assert_eq!(result([store_damaged, copy(0, 0, 0)]), (Rebuilt, Some(1)));
    assert_eq!(result([with(CopyHealth::Unusable, longer), copy(0, 0, 0)]).0, Emptied);
}

#[test]
fn only_undamaged_voters_make_a_quorum() {
    let two = || [copy(0, 2, 10), copy(1, 2, 10)].into_iter();
    assert_eq!(result(two().chain([copy(2, 1, 1)])), (GroupOutcome::Intact, None));
    let damaged = ReplicaCopy { health: CopyHealth::LogDamaged, ..copy(2, 2, 5) };
    assert_eq!(result(two().chain([damaged])), (GroupOutcome::Rebuilt, Some(0)));

    // A learner does not count, but its data does.
    let learners = vec![Learner { id: id(2, 2), replaces: Some(id(1, 2)) }];
    let configuration = Configuration::new(voters(&[0, 1, 2, 3, 4]), vec![], learners, id(2, 2));
    let configuration = configuration.unwrap();
    let learner = ReplicaCopy { replica: id(2, 2), configuration, ..copy(2, 2, 11) };
    assert_eq!(result(two().chain([learner])), (GroupOutcome::Rebuilt, Some(2)));
}

#[test]
fn a_joint_configuration_needs_a_majority_of_both_halves() {
    let outcome = |new: &[u16], old: &[u16]| {
        let configuration = Configuration::new(voters(new), voters(old), vec![], id(1, 4)).unwrap();
        result([ReplicaCopy { configuration, ..copy(0, 2, 10) }, copy(1, 2, 9)]).0
    };
    assert_eq!(outcome(&[0, 1, 2], &[0, 1, 3]), GroupOutcome::Intact);
    assert_eq!(outcome(&[0, 1, 2], &[0, 2, 3]), GroupOutcome::Rebuilt);
    assert_eq!(outcome(&[0, 2, 3], &[0, 1, 2]), GroupOutcome::Rebuilt);
}

#[test]
fn copies_from_before_a_change_that_the_catalog_knows_are_no_quorum() {
    let mut reports = [0, 1, 2].map(|node| report(copy(node, 2, 10)));
    let record = catalog().group(SHARD).unwrap().1.clone();
    let record = RecordValue::Group(GroupRecord { highest_id: id(5, 4), ..record });
    reports[2].cached_catalog = changed(catalog(), RecordKey::Group(SHARD), record);
    assert_eq!(make_plan(&reports, NOW, 9).unwrap().groups[&SHARD].outcome, GroupOutcome::Rebuilt);
}

#[test]
fn nothing_that_the_lost_nodes_may_have_used_is_used_again() {
    // The shard knows of a node and a replica that no surviving catalog has.
    let far = id(1 << 25, 9);
    let configuration = Configuration::initial([id(1, 0), id(1, 1), far]);
    let ahead = |node| ReplicaCopy { configuration: configuration.clone(), ..copy(node, 2, 10) };
    let first = plan([ahead(0), ahead(1)]);
    assert_eq!(first.groups[&SHARD].outcome, GroupOutcome::Intact);
    assert_eq!(first.catalog.node(NodeNumber(9)).unwrap().1.state, NodeState::Left);
    let new = first.groups[&GroupId::CATALOG].new_replica.unwrap();
    assert!(new.counter() > far.counter() + 1_000_000);
    assert!(first.catalog.counter().unwrap().1 > new.counter());
    assert!(first.catalog.epoch().0 > 1_000_000 && first.term.0 > 1_000_000);
    assert_eq!(first.record.version_floor.0, 1_800_000_000 << 20);

    // The next recovery knows no version, and its clock is wrong.
    let again = Report {
        recovery: first.record.id,
        cached_catalog: first.catalog.clone(),
        copies: BTreeMap::new(),
        ..report(copy(0, 0, 0))
    };
    let second = make_plan(std::slice::from_ref(&again), 0, 9).unwrap();
    assert_eq!((second.record.id.number, &second.record.lost[..]), (2, &[NodeNumber(1)][..]));
    assert!(second.record.version_floor.0 >= first.record.version_floor.0 + (1 << 40));
    assert_eq!(make_plan(&[again], u64::MAX, 9), Err(PlanError::NoVersions));
}

#[test]
fn the_newest_catalog_is_kept_and_authentication_never_ends_silently() {
    let mut reports = [0, 1].map(|node| report(copy(node, 2, 10)));
    reports[0].had_authentication = true;
    assert_eq!(make_plan(&reports, NOW, 9), Err(PlanError::AccountsLost(name(0).id)));
    let accounts = AccountsRecord { is_enabled: true, content: Bytes::from_static(b"users") };
    let newer = changed(catalog(), RecordKey::Accounts, RecordValue::Accounts(accounts));
    reports[1].copies.insert(GroupId::CATALOG, copy(1, 2, 3));
    reports[1].replicated_catalog = Some(newer);
    assert!(make_plan(&reports, NOW, 9).unwrap().catalog.map().unwrap().needs_identity());
}

#[test]
fn a_recovery_pauses_caches_and_supersedes_all_quotas_that_shards_have_logged() {
    let recovered = |cached_catalog| {
        let plan = make_plan(&[Report { cached_catalog, ..report(copy(0, 2, 10)) }], NOW, 9);
        Quotas::clone(plan.unwrap().catalog.map().unwrap().quotas())
    };
    assert_eq!(recovered(catalog()).version.recovery, 1);
    let cache =
        Quotas { list: vec![Quota { is_cache: true, ..Quota::default() }], ..Quotas::default() };
    let quotas =
        recovered(changed(catalog(), RecordKey::Quotas, RecordValue::Quotas(cache.into())));
    assert_eq!((quotas.version.recovery, quotas.list[0].evicts()), (1, false));
}

#[test]
fn a_recovery_lands_above_a_restore_in_the_same_second() {
    let plan = make_plan(&[report(copy(0, 2, 10))], NOW + 750, 9).unwrap();
    assert!(plan.record.version_floor.0 > ringfort_request::version_at(NOW + 749));
    assert_eq!(plan.record.unix_seconds, NOW / 1000);
}

#[test]
fn a_directory_that_has_changed_since_its_report_refuses_the_plan() {
    let plan = plan([copy(0, 2, 10), copy(1, 2, 11)]);
    let fits = |copy| plan.check(&report(copy)).is_ok();
    assert!(fits(copy(0, 2, 11)) && fits(copy(1, 2, 11)) && fits(copy(1, 2, 12)));
    assert!(!fits(copy(0, 2, 12)), "it would drop what the source lacks");
    assert!(!fits(copy(1, 2, 10)), "it is an older copy of the source");
    assert!(!fits(copy(2, 2, 10)), "it is lost");
}

#[test]
fn an_intact_shard_needs_the_replicas_that_were_counted() {
    let plan = plan([0, 1, 2].map(|node| copy(node, 2, 10)));
    assert_eq!(plan.groups[&SHARD].outcome, GroupOutcome::Intact);
    let fits = |copy| plan.check(&report(copy)).is_ok();
    assert!(fits(copy(1, 2, 10)) && fits(copy(1, 3, 20)));
    assert!(!fits(ReplicaCopy { replica: id(2, 1), ..copy(1, 3, 20) }), "it is another replica");
    assert!(!fits(ReplicaCopy { health: CopyHealth::LogDamaged, ..copy(1, 2, 10) }));
    let moved_away = Report { copies: BTreeMap::new(), ..report(copy(1, 2, 10)) };
    assert!(plan.check(&moved_away).is_err());
}

#[test]
fn a_damaged_store_that_was_given_up_fits_the_plan() {
    let with = |health| ReplicaCopy { health, ..copy(0, 2, 10) };
    assert_eq!(plan([with(CopyHealth::StoreDamaged)]).damaged_sources().count(), 1);
    assert_eq!(plan([with(CopyHealth::StoreDamaged), copy(1, 2, 5)]).damaged_sources().count(), 0);
    let emptied = plan([with(CopyHealth::Unusable)]);
    assert!(emptied.check(&report(with(CopyHealth::StoreDamaged))).is_ok());
    assert!(emptied.check(&report(with(CopyHealth::Whole))).is_err(), "it was repaired");
}

#[test]
fn only_lost_nodes_are_told_to_set_their_data_aside() {
    let removed = RecordValue::Node(NodeRecord::new(info(4), NodeState::Left));
    let mut reports = [0, 1].map(|node| report(copy(node, 2, 10)));
    reports[0].cached_catalog = changed(catalog(), RecordKey::Node(NodeNumber(4)), removed);
    let plan = make_plan(&reports, NOW, 9).unwrap();
    let (own, none) = (plan.record.id, RecoveryId::default());
    let fates = [1, 2, 4, 9].map(|node| fate_of(&plan.catalog, own, (&name(node), none)));
    assert_eq!(fates, [Some(Fate::Survivor), Some(Fate::Lost), None, Some(Fate::Lost)]);
    assert_eq!(fate_of(&catalog(), own, (&name(9), none)), None, "the copy is too old");
    // A copy of a directory that was recovered twice must not make the real cluster give up its data.
    let separate = RecoveryId { random: own.random + 1, ..own };
    assert_eq!(fate_of(&plan.catalog, own, (&name(2), separate)), None);
    let with_removed = [reports[0].clone(), report(copy(4, 2, 10))];
    assert_eq!(make_plan(&with_removed, NOW, 9), Err(PlanError::NoMember(name(4).id)));
}

fn compare<T: RecoveryFile + PartialEq + std::fmt::Debug>(fixture: &[u8], content: &T) {
    assert_eq!(T::decode(fixture).as_ref(), Ok(content));
    assert_eq!(content.encode(), fixture);
    for at in 0..fixture.len() {
        let mut damaged = fixture.to_vec();
        damaged[at] ^= 1;
        assert!(T::decode(&damaged).is_err() && T::decode(&fixture[..at]).is_err(), "byte {at}");
    }
}

#[test]
fn files_of_format_1_are_read_and_written() {
    let damage = "log-0000000000000001.seg has lost records".to_owned();
    let damaged = ReplicaCopy { health: CopyHealth::LogDamaged, damage, ..copy(1, 2, 11) };
    let damaged = ReplicaCopy { unconfirmed: 3, keys: 4, ..damaged };
    let plan = plan([copy(0, 2, 10), damaged.clone()]);
    let recovery = plan.record.id;
    let replicated_catalog = Some(catalog());
    let report = Report { replicated_catalog, had_authentication: true, ..report(damaged) };
    let base = Base { applied: Applied { index: Index(12), term: plan.term }, generation: 3 };
    let built = BuiltStores { recovery, bases: [(SHARD, base)].into() };
    let rejoin = Rejoin {
        incarnation: Incarnation(102),
        directory: "before-recovery-1".to_owned(),
        recovery,
        seeds: vec!["n0:7401".to_owned()],
    };
    compare(include_bytes!("../../fixtures/recovery-v1.report"), &report);
    compare(include_bytes!("../../fixtures/recovery-v1.plan"), &plan);
    compare(include_bytes!("../../fixtures/recovery-v1.stores"), &built);
    compare(include_bytes!("../../fixtures/recovery-v1.rejoin"), &rejoin);
}
