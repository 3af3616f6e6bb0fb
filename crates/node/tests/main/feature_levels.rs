//! Tests of the cluster's feature level: leaders write it into entries, and nodes that do not know it stop applying them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringfort_cluster::control::{
    CatalogCopy, CatalogDelta, ClusterMap, ControlEffect, ControlPlane, CreatedGroups, DeltaError,
    Record, RecordKey, RecordValue, SettingsError,
};
use ringfort_placement::{DesiredNodes, ShardPlacement};
use ringfort_request::{Condition, Identity, Operation, Write};
use ringfort_sim_disk::SimDisk;
use ringfort_sim_node::{SimNode, SimNodeOptions};
use ringfort_types::{Epoch, FeatureLevel, Levels, Monotonic, NodeNumber, ShardId, Version};

use super::control::formation;
use crate::support::{Requests, SHARDS, context, key, options, shard_of};

pub(crate) const OLD: FeatureLevel = FeatureLevel::FLOOR;
/// A level that this executable does not know. Some nodes in these tests do.
pub(crate) const NEW: FeatureLevel = FeatureLevel(FeatureLevel::NEWEST.0 + 1);

/// A map with the given level.
pub(crate) fn map(epoch: u64, level: FeatureLevel) -> Arc<ClusterMap> {
    let record = formation(1);
    let mut settings = record.settings;
    (settings.shards, settings.feature_level) = (SHARDS, level);
    let nowhere = || ShardPlacement::new(Vec::new(), DesiredNodes::default());
    let shards = (0..SHARDS).map(|_| nowhere()).collect();
    let (epoch, members) = (Epoch(epoch), Vec::new());
    let (cluster, left) = (record.cluster_id, BTreeMap::new());
    let map = ClusterMap::new(epoch, cluster, settings, members, left, nowhere(), shards);
    Arc::new(map.unwrap())
}

fn start(disk: SimDisk, created_groups: CreatedGroups, known: FeatureLevel) -> SimNode {
    let levels = Levels { active: OLD, known };
    let options = SimNodeOptions { levels, ..options(created_groups) };
    let mut node = SimNode::start(disk, options, Monotonic(1_000_000)).unwrap();
    node.settle().unwrap();
    node
}

fn write(node: &mut SimNode, waiter: u64, number: u64) {
    let (key, value) = (key(number), Bytes::from_static(b"v"));
    let operation = Operation::Put { key, value, ttl: None, condition: Condition::Always };
    let (now, write) = (node.now, Write { operation, identity: Identity::None });
    node.worker().write(now, &context(now), &write, waiter).unwrap();
    node.settle().unwrap();
    assert!(node.answers.iter().any(|(who, answer)| *who == waiter && answer.is_ok()));
}

/// Why a shard is closed on this node.
fn closed(node: &SimNode, shard: ShardId) -> Option<String> {
    let found = node.look().shards().into_iter().find(|summary| summary.shard == shard);
    found.unwrap().closed
}

#[test]
fn leaders_write_the_feature_level_and_replicas_that_do_not_know_it_close() {
    let mut node = start(SimDisk::new(1), CreatedGroups::None, NEW);
    write(&mut node, 1, 0);
    let elsewhere = (1..).find(|number| shard_of(&key(*number)) != shard_of(&key(0))).unwrap();
    write(&mut node, 2, elsewhere);
    // An older executable continues as long as no entry has the new level.
    let mut node = start(node.into_disk(), CreatedGroups::All, OLD);
    write(&mut node, 3, 0);
    let mut node = start(node.into_disk(), CreatedGroups::All, NEW);
    node.worker().handle_map(&map(2, NEW));
    // An older map that arrives late is ignored.
    node.worker().handle_map(&map(1, OLD));
    write(&mut node, 4, 0);
    let node = start(node.into_disk(), CreatedGroups::All, OLD);
    let why = closed(&node, shard_of(&key(0))).expect("the shard has an entry of the new level");
    assert!(
        why.contains(&format!("feature level {NEW}")) && why.contains("levels up to 7"),
        "{why}"
    );
    assert_eq!(
        closed(&node, shard_of(&key(elsewhere))),
        None,
        "this shard has no entry of the new level"
    );
    let mut node = start(node.into_disk(), CreatedGroups::All, NEW);
    assert_eq!(closed(&node, shard_of(&key(0))), None);
    write(&mut node, 5, 0);
}

/// A new record of the settings with the given level.
fn settings(copy: &CatalogCopy, version: u64, level: FeatureLevel) -> Record {
    let Some((_, RecordValue::Settings(mut settings))) =
        copy.get(RecordKey::Settings).map(|(version, value)| (version, value.clone()))
    else {
        panic!("a catalog has settings")
    };
    settings.feature_level = level;
    settings.heartbeat = Duration::from_millis(100 + version);
    let (key, value) = (RecordKey::Settings, RecordValue::Settings(settings));
    Record { key, version: Version(version), value }
}

#[test]
fn changed_settings_are_in_the_next_map_unless_their_level_is_unknown() {
    let now = Monotonic(1);
    let mut control = ControlPlane::new(NodeNumber(0), formation(3), None).unwrap();
    while control.poll_effect().is_some() {}
    let changed = settings(control.catalog(), 2, FeatureLevel::NEWEST);
    control.handle_catalog_records(now, vec![changed.clone()]).unwrap();
    let maps = std::iter::from_fn(|| control.poll_effect()).filter_map(|effect| match effect {
        ControlEffect::Map(map) => Some(map),
        _ => None,
    });
    let map = maps.last().expect("workers get a map");
    assert_eq!(changed.value, RecordValue::Settings(*map.settings()));

    let unknown = FeatureLevel(FeatureLevel::NEWEST.0 + 1);
    let newer = settings(control.catalog(), 3, unknown);
    // A delta from another node with an unknown level is reported and not applied.
    let delta = CatalogDelta { since: Epoch(2), epoch: Epoch(3), records: vec![newer.clone()] };
    control.handle_delta(now, NodeNumber(1), delta);
    let findings = std::iter::from_fn(|| control.poll_effect()).filter_map(|effect| match effect {
        ControlEffect::CatalogError(finding) => Some(finding),
        _ => None,
    });
    let findings = findings.collect::<Vec<_>>().join("\n");
    assert!(findings.contains(&format!("feature level {unknown} is unknown")), "{findings}");
    assert!(findings.contains("start a newer version"), "{findings}");
    // The node's own replica of the catalog stops at such a record.
    let error = control.handle_catalog_records(now, vec![newer]).unwrap_err();
    assert_eq!(error, DeltaError::Settings(SettingsError::FeatureLevel(unknown)));
    assert_eq!(control.map().epoch(), Epoch(2));
}
