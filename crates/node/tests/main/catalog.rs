//! Tests of the catalog copy, its deltas and its cache file.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use ringfort_cluster::control::{
    BalancerSettings, CacheError, CatalogCopy, CatalogDelta, ControlEffect, ControlPlane,
    DeltaError, FormationRecord, InitialGroup, NodeRecord, NodeState, PendingLearner, Record,
    RecordKey, RecordValue, ReplicaRecord, SettingsError, SiteSettings,
};
use ringfort_log::{ReopenedGroup, ReopenedLog};
use ringfort_node::expected_groups;
use ringfort_placement::{Capacity, ReplicationFactor, Role, Zone};
use ringfort_proto::cluster as pb;
use ringfort_request::quota::{Quota, Quotas, QuotasVersion};
use ringfort_types::{
    BootId, Epoch, FeatureLevel, GroupId, Incarnation, Monotonic, NodeId, NodeNumber, ReplicaId,
    ShardId, Version,
};

use super::control::gossip;

use super::control::formation;

fn copy() -> CatalogCopy {
    let mut record = formation(3);
    record.settings.feature_level = FeatureLevel(1);
    CatalogCopy::initial(&record)
}

fn of_shard(shard: u32) -> GroupId {
    GroupId::of_shard(ShardId(shard))
}

/// A newer version of a shard's record.
fn newer(copy: &CatalogCopy, shard: u32, version: u64) -> Record {
    let mut record = copy.group(of_shard(shard)).unwrap().1.clone();
    record.highest_id.0 = version << 12;
    let (key, value) = (RecordKey::Group(of_shard(shard)), RecordValue::Group(record));
    Record { key, version: Version(version), value }
}

fn delta(since: u64, epoch: u64, records: Vec<Record>) -> CatalogDelta {
    CatalogDelta { since: Epoch(since), epoch: Epoch(epoch), records }
}

#[test]
fn the_catalog_of_a_founder_is_derived_from_the_formation_record() {
    let map = copy().map().unwrap();
    assert_eq!((map.epoch(), map.members().count(), map.shards().len()), (Epoch(1), 3, 12));
    let number = NodeNumber(2);
    let member = map.member(number).unwrap();
    assert_eq!(map.member_by_id(&member.info.name.id), Some(member));
    // Each founder creates the catalog and exactly the groups that the map assigns to it.
    for founder in 0..3 {
        let groups = formation(3).initial_groups(NodeNumber(founder));
        let on_node = |shard: &&ringfort_placement::ShardPlacement| {
            shard.replicas().iter().any(|replica| replica.id.node() == NodeNumber(founder))
        };
        assert_eq!(groups.len(), 1 + map.shards().iter().filter(on_node).count());
    }
}

/// A founder that has given replicas away must not count them as lost at its next start.
#[test]
fn a_group_that_has_moved_away_is_not_expected() {
    let (node, group) = (NodeNumber(1), of_shard(3));
    let initial = formation(3).initial_groups(node);
    let expected = |copy: &CatalogCopy, reopened: &ReopenedLog| {
        expected_groups(initial.clone(), node, &copy.map().unwrap(), reopened)
    };
    let mut copy = copy();
    assert_eq!(expected(&copy, &ReopenedLog::default()), initial);
    let mut moved = newer(&copy, 3, 9);
    if let RecordValue::Group(record) = &mut moved.value {
        record.replicas.retain(|replica| replica.id.node() != node);
    }
    copy.apply_delta(delta(1, 9, vec![moved])).unwrap();
    let mut rest = initial.clone();
    rest.remove(&group);
    assert_eq!(expected(&copy, &ReopenedLog::default()), rest);
    // A learner that is to be added does not exist yet. If the log may have lost it, it counts as lost.
    let mut added = newer(&copy, 3, 10);
    if let RecordValue::Group(record) = &mut added.value {
        let (id, role) = (ReplicaId::new(10, node), Role::Learner { replaces: None });
        record.replicas.push(ReplicaRecord { id, role, quarantined: false });
    }
    copy.apply_delta(delta(9, 10, vec![added])).unwrap();
    assert_eq!(expected(&copy, &ReopenedLog::default()), initial);
    // Its log still has the replica, which has to learn that it was removed.
    let mut reopened = ReopenedLog::default();
    let mut there = ReopenedGroup::default();
    there.replica = initial[&group].replica;
    reopened.groups.insert(group, there.clone());
    assert_eq!(expected(&copy, &reopened), initial);
    reopened.groups = BTreeMap::from([(of_shard(0), there)]);
    assert!(!expected(&copy, &reopened).contains_key(&group));
}

#[test]
fn the_catalog_has_1_3_or_5_voters() {
    for (founders, voters) in [(1, 1), (2, 1), (3, 3), (4, 3), (5, 5), (6, 5), (9, 5)] {
        assert_eq!(formation(founders).catalog_voters().len(), voters, "{founders} founders");
    }
}

/// With three zones of three nodes, no zone may have three of the catalog's five voters.
#[test]
fn the_catalog_keeps_its_majority_if_a_zone_fails() {
    let voters = |zones: &[u32]| -> Vec<usize> {
        let record = in_zones(formation(zones.len() as u16), |number| zones[number]);
        record.catalog_voters().iter().map(|voter| usize::from(voter.node().0)).collect()
    };
    assert_eq!(voters(&[1, 1, 1, 2, 2, 2, 3, 3, 3]), [0, 1, 3, 4, 6]);
    for nodes in 1..=7 {
        for layout in 0..4_u32.pow(nodes) {
            let zones: Vec<_> = (0..nodes).map(|node| layout / 4_u32.pow(node) % 4).collect();
            let voters = voters(&zones);
            let left = |lost| voters.iter().filter(|voter| zones[**voter] != lost).count();
            let survives = (0..4).all(|lost| 2 * left(lost) > voters.len());
            // With two zones, one of them always has a majority.
            let is_possible = zones.iter().collect::<BTreeSet<_>>().len() > 2;
            assert_eq!(survives, is_possible, "{zones:?}: {voters:?}");
        }
    }
}

/// The expected values must never change. A founder derives the initial groups again at each start, and a group that was never
/// flushed takes its voters from them. With other values, nodes of a newer version would use other majorities, and lose
/// acknowledged writes. A different placement must be applied after the formation.
#[test]
fn the_initial_groups_of_a_formation_never_change() {
    let mut lines = include_str!("../../fixtures/founding-v1.txt").lines();
    for nodes in 3..=10 {
        for factor in [1, 3, 5] {
            let head = format!("{nodes} nodes, {factor} replicas");
            let mut record = formation(nodes);
            record.settings.shards = 64;
            record.settings.replication_factor = ReplicationFactor::new(factor).unwrap();
            let line = format!("{head}, one zone: {}", initial_groups(&record));
            assert_eq!(lines.next(), Some(&*line));

            let mut record = in_zones(record, |number| number as u32 * 3 / u32::from(nodes));
            let capacities = [100, 250, 50, 400].into_iter().cycle();
            for (founder, hundredths) in record.founders.iter_mut().zip(capacities) {
                founder.capacity = Capacity::from_hundredths(hundredths).unwrap();
            }
            let line = format!("{head}, three zones: {}", initial_groups(&record));
            assert_eq!(lines.next(), Some(&*line));
        }
    }
    assert_eq!(lines.next(), None);
}

/// The nodes of each group, starting with the catalog's, as one digit each.
fn initial_groups(record: &FormationRecord) -> String {
    let mut groups = BTreeMap::new();
    for (number, _) in record.numbered() {
        for (group, InitialGroup { replica, configuration }) in record.initial_groups(number) {
            assert_eq!(replica, ReplicaId::new(1, number));
            let nodes = configuration.voters().iter().map(|voter| voter.node().0.to_string());
            groups.insert(group, nodes.collect::<String>());
        }
    }
    groups.into_values().collect::<Vec<_>>().join(" ")
}

fn in_zones(mut record: FormationRecord, zone: impl Fn(usize) -> u32) -> FormationRecord {
    for (number, founder) in record.founders.iter_mut().enumerate() {
        founder.zone = Zone(zone(number).to_string().into());
    }
    record
}

#[test]
fn a_delta_never_replaces_newer_records() {
    let mut copy = copy();
    let (fresh, old) = (newer(&copy, 3, 9), newer(&copy, 3, 5));
    assert!(copy.apply_delta(delta(1, 9, vec![fresh.clone()])).unwrap());
    assert_eq!(copy.epoch(), Epoch(9));
    assert!(!copy.apply_delta(delta(1, 5, vec![old])).unwrap(), "nothing changed");
    assert_eq!(copy.group(of_shard(3)).unwrap().0, Version(9));
    assert_eq!(copy.epoch(), Epoch(9), "the epoch never decreases");
    assert_eq!(copy.delta_since(Epoch(8)).records, vec![fresh]);
    assert_eq!(copy.delta_since(Epoch(9)).records, vec![]);
    assert_eq!(copy.delta_since(Epoch(0)).records.len(), 18, "everything");
}

#[test]
fn a_delta_with_a_gap_is_refused_and_requested_again() {
    let mut held = copy();
    let late = delta(4, 9, vec![newer(&held, 3, 9)]);
    let before = held.clone();
    let error = held.apply_delta(late.clone()).unwrap_err();
    assert_eq!(error, DeltaError::Gap { since: Epoch(4), held: Epoch(1) });
    assert_eq!(held, before);
    let mut control = ControlPlane::new(NodeNumber(0), formation(3), None).unwrap();
    while control.poll_effect().is_some() {}
    control.handle_delta(Monotonic(1), NodeNumber(1), late);
    let asks = ControlEffect::Gossip { to: NodeNumber(1), epoch: Epoch(1) };
    assert_eq!(control.poll_effect(), Some(asks));
}

#[test]
fn invalid_records_change_nothing() {
    let mut copy = copy();
    let before = copy.clone();
    let mut wrong_node = newer(&copy, 3, 9);
    if let RecordValue::Group(record) = &mut wrong_node.value {
        record.desired = vec![NodeNumber(77)];
    }
    let wrong_kind = Record { value: RecordValue::Counter(1), ..newer(&copy, 3, 9) };
    let too_many = Record { key: RecordKey::Group(of_shard(12)), ..newer(&copy, 3, 9) };
    for record in [wrong_node, wrong_kind, too_many] {
        assert!(copy.apply_delta(delta(1, 9, vec![record])).is_err());
        assert_eq!(copy, before);
    }
}

/// Node 0, whose catalog has epoch 9.
fn at_epoch_9() -> ControlPlane {
    let mut control = ControlPlane::new(NodeNumber(0), formation(3), None).unwrap();
    let record = newer(control.catalog(), 3, 9);
    control.handle_delta(Monotonic(1), NodeNumber(1), delta(1, 9, vec![record]));
    while control.poll_effect().is_some() {}
    control
}

#[test]
fn a_delta_is_repeated_only_after_a_while() {
    let mut control = at_epoch_9();
    let mut deltas = |now: u64| {
        control.handle_gossip(Monotonic(now), NodeNumber(2), gossip(Epoch(1), BootId(5), None));
        std::iter::from_fn(|| control.poll_effect()).count()
    };
    assert_eq!(deltas(1_000_000), 1);
    assert_eq!(deltas(500_000_000), 0);
    assert_eq!(deltas(2_000_000_000), 1);
}

/// Requests contain epochs too, and clients can send any number of requests.
#[test]
fn many_requests_with_an_old_epoch_cause_only_one_delta() {
    let mut control = at_epoch_9();
    let mut said = |from: u16, epoch: u64| {
        for now in 0..1000 {
            control.handle_epoch(Monotonic(1_000_000 + now), NodeNumber(from), Epoch(epoch));
        }
        std::iter::from_fn(|| control.poll_effect()).collect::<Vec<_>>()
    };
    let lacks = said(2, 1);
    assert!(
        matches!(&lacks[..], [ControlEffect::Delta { to: NodeNumber(2), delta }] if delta.epoch == Epoch(9)),
        "{lacks:?}"
    );
    let asked = ControlEffect::Gossip { to: NodeNumber(1), epoch: Epoch(9) };
    assert_eq!(said(1, 10), [asked]);
    assert_eq!(said(2, 9), []);
    assert_eq!(said(0, 1), [], "itself");
    assert_eq!(said(77, 1), [], "not a member");
}

#[test]
fn an_incomplete_cache_file_is_ignored() {
    let mut copy = copy();
    copy.apply_delta(delta(1, 9, vec![newer(&copy, 3, 9)])).unwrap();
    let bytes = copy.encode();
    assert_eq!(CatalogCopy::decode(&bytes).unwrap(), copy);
    for position in 0..bytes.len() {
        let mut flipped = bytes.to_vec();
        flipped[position] ^= 1 << (position % 8);
        assert_eq!(CatalogCopy::decode(&flipped).unwrap_err(), CacheError::Damaged);
        assert_eq!(CatalogCopy::decode(&bytes[..position]).unwrap_err(), CacheError::Damaged);
    }
}

/// A cache file of a newer version can contain unknown records. The error must be the unknown feature level.
#[test]
fn an_unknown_feature_level_is_reported_before_unknown_records() {
    let bytes = copy().encode();
    let mut body = pb::CatalogFile::decode(&bytes[16..bytes.len() - 4]).unwrap();
    let known = body.records.iter_mut().find(|record| record.key == "settings").unwrap();
    let mut settings = pb::Settings::decode(&*known.value).unwrap();
    settings.feature_level = 300;
    known.value = settings.encode_to_vec().into();
    let unknown = pb::Record { key: "a kind that comes later".into(), version: 1, ..known.clone() };
    body.records.insert(0, unknown);
    let body = body.encode_to_vec();
    let mut file = bytes[..12].to_vec();
    file.extend(u32::try_from(body.len()).unwrap().to_le_bytes());
    file.extend(body);
    file.extend(crc32c::crc32c(&file).to_le_bytes());
    let error = CatalogCopy::decode(&file).unwrap_err();
    let level = SettingsError::FeatureLevel(FeatureLevel(u8::MAX));
    assert_eq!(error, CacheError::Records(DeltaError::Settings(level)));
}

/// The bytes that earlier versions wrote. Files of format version 1 are ignored, because they lack the catalog's own group.
#[test]
fn the_format_of_the_cache_file_never_changes() {
    let fixture: &[u8] = include_bytes!("../../fixtures/catalog-v2.bin");
    assert_eq!(CatalogCopy::decode(fixture).unwrap(), copy());
    let older: &[u8] = include_bytes!("../../fixtures/catalog-v1.bin");
    assert_eq!(CatalogCopy::decode(older).unwrap_err(), CacheError::Version(1));
}

/// A catalog of feature level 2: one node is being drained, and another one takes the place of a removed node with the same id.
fn changed() -> CatalogCopy {
    let mut copy = copy();
    let node = |number: u16, change: &dyn Fn(&mut NodeRecord)| {
        let mut record = copy.node(NodeNumber(number)).unwrap().1.clone();
        change(&mut record);
        RecordValue::Node(record)
    };
    let drained = node(1, &|node| node.state = NodeState::DRAINING);
    let removed = node(2, &|node| node.state = NodeState::Left);
    let joining = node(2, &|node| {
        node.state = NodeState::Joining;
        node.info.name.incarnation = Incarnation(99);
        node.info.peer = "n3:7401".into();
    });
    let mut settings = formation(3).settings;
    settings.feature_level = FeatureLevel(2);
    settings.balancer = BalancerSettings {
        is_paused: true,
        bytes_per_second: 50 << 20,
        moves_max: 8,
        repair_after_ms: None,
    };
    let mut shard = copy.group(of_shard(4)).unwrap().1.clone();
    let replaces = shard.replicas.iter().map(|replica| replica.id);
    let replaces = replaces.into_iter().find(|id| id.node() == NodeNumber(2));
    shard.desired = vec![NodeNumber(0), NodeNumber(1), NodeNumber(3)];
    shard.pending = Some(PendingLearner { id: ReplicaId::new(2, NodeNumber(3)), replaces });
    let records = [
        (RecordKey::Settings, 5, RecordValue::Settings(settings)),
        (RecordKey::Node(NodeNumber(1)), 6, drained),
        (RecordKey::Node(NodeNumber(2)), 7, removed),
        (RecordKey::Node(NodeNumber(3)), 7, joining),
        (RecordKey::Group(of_shard(4)), 8, RecordValue::Group(shard)),
        (RecordKey::Counter, 8, RecordValue::Counter(3)),
    ];
    let record = |(key, version, value)| Record { key, version: Version(version), value };
    copy.apply_delta(delta(1, 8, records.into_iter().map(record).collect())).unwrap();
    copy
}

/// The records of feature level 2, which earlier versions refuse.
#[test]
fn the_records_of_nodes_that_join_and_leave_never_change() {
    let fixture: &[u8] = include_bytes!("../../fixtures/catalog-v2-level2.bin");
    let read = CatalogCopy::decode(fixture).unwrap();
    assert_eq!(read, changed());
    assert_eq!(changed().encode(), fixture);
    let map = read.map().unwrap();
    // Placements still name the removed node. Its id belongs to the new one.
    let id = NodeId::parse("n2").unwrap();
    assert_eq!(map.member_by_id(&id).unwrap().number, NodeNumber(3));
    assert_eq!(map.name_of(NodeNumber(2)).unwrap().as_str(), "n2~2");
}

/// A copy with a node that is given up.
fn repairing() -> CatalogCopy {
    let mut copy = copy();
    let mut settings = formation(3).settings;
    settings.feature_level = FeatureLevel(4);
    settings.balancer.repair_after_ms = Some(90_000);
    let node = copy.node(NodeNumber(1)).unwrap().1.clone();
    let node = NodeRecord { since_unix_ms: 1_800_000_000_000, is_given_up: true, ..node };
    let records = [
        (RecordKey::Settings, 5, RecordValue::Settings(settings)),
        (RecordKey::Node(NodeNumber(1)), 6, RecordValue::Node(node)),
    ];
    let record = |(key, version, value)| Record { key, version: Version(version), value };
    copy.apply_delta(delta(1, 6, records.into_iter().map(record).collect())).unwrap();
    copy
}

#[test]
fn the_records_of_repairs_never_change() {
    let fixture: &[u8] = include_bytes!("../../fixtures/catalog-v2-level4.bin");
    assert_eq!(CatalogCopy::decode(fixture).unwrap(), repairing());
    assert_eq!(repairing().encode(), fixture);
}

#[test]
fn the_record_of_a_cordoned_node_never_changes() {
    let fixture: &[u8] = include_bytes!("../../fixtures/catalog-cordoned-node.bin");
    let record = RecordValue::decode(RecordKey::Node(NodeNumber(1)), fixture).unwrap();
    assert!(matches!(&record, RecordValue::Node(node) if node.is_cordoned && !node.is_given_up));
    assert_eq!(record.encode(), fixture);
}

#[test]
fn the_record_of_sites_never_changes() {
    let sites = RecordValue::Sites(SiteSettings {
        leader_zones: ["a", "b"].map(|zone| ringfort_placement::Zone(zone.into())).into(),
        timing: Some(ringfort_cluster::control::Timing {
            heartbeat: std::time::Duration::from_millis(100),
            election_timeout: std::time::Duration::from_secs(2),
        }),
    });
    let fixture: &[u8] = include_bytes!("../../fixtures/catalog-sites.bin");
    assert_eq!(RecordValue::decode(RecordKey::parse("sites").unwrap(), fixture).unwrap(), sites);
    assert_eq!(sites.encode(), fixture);
}

#[test]
fn the_record_of_quotas_never_changes() {
    let quota = |name: &str, prefix: &'static str| Quota {
        name: name.into(),
        prefix: prefix.into(),
        ..Quota::default()
    };
    let list = vec![
        Quota { limit_bytes: Some(100), is_cache: true, is_paused: true, ..quota("pages", "p/") },
        Quota { is_removing: true, ..quota("shop", "s/") },
    ];
    let quotas = RecordValue::Quotas(
        Quotas { version: QuotasVersion { recovery: 1, revision: 2 }, list }.into(),
    );
    let fixture: &[u8] = include_bytes!("../../fixtures/catalog-quotas.bin");
    assert_eq!(RecordValue::decode(RecordKey::parse("quotas").unwrap(), fixture).unwrap(), quotas);
    assert_eq!(quotas.encode(), fixture);
    assert!(RecordValue::decode(RecordKey::Quotas, &fixture.repeat(2)).is_err(), "they overlap");
}

#[test]
fn the_cache_of_another_cluster_is_ignored() {
    let other = FormationRecord { cluster_id: ringfort_types::ClusterId(99), ..formation(4) };
    let cached = CatalogCopy::initial(&other);
    let control = ControlPlane::new(NodeNumber(0), formation(3), Some(cached)).unwrap();
    assert_eq!(control.catalog(), &CatalogCopy::initial(&formation(3)));
}
