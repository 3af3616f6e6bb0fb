//! Clusters whose stored feature level is below the floor.

use std::time::Duration;

use ringfort_cluster::control::{
    CatalogCopy, Command, CommandRefusalKind, ControlEffect, ControlPlane, Gossip, SettingsChange,
};
use ringfort_node::host::Settings;
use ringfort_types::{BootId, Epoch, FeatureLevel, Monotonic, NodeNumber};

use super::{Members, all_led};
use crate::control::{formation, gossip};

const OLD: FeatureLevel = FeatureLevel(1);

fn level(members: &Members, node: usize) -> FeatureLevel {
    members.nodes[node].1.map().settings().feature_level
}

fn leads_shards(members: &Members) -> bool {
    (0..members.nodes.len()).any(|node| members.led(node) > 0)
}

#[test]
fn a_majority_lifts_an_old_cluster_to_the_floor_and_no_shard_is_led_before() {
    let mut members = Members::formed_at(OLD, 3, Settings::default(), |_, _| {});
    members.stopped = Some(NodeNumber(2));
    members.until("the level has risen", |all| {
        let has_risen = [0, 1].map(|node| level(all, node) > OLD);
        assert!(has_risen.contains(&true) || !leads_shards(all));
        has_risen == [true; 2]
    });
    members.pass_seconds(15);
    assert_eq!(level(&members, 0), FeatureLevel::FLOOR, "the third node may run 0.4.0");
    assert!(leads_shards(&members));
    members.stopped = None;
    members.until("all nodes have the newest level", |all| all.have_level(FeatureLevel::NEWEST));
    members.until("every shard has a leader", all_led);
    assert_eq!(members.stops, []);
}

#[test]
fn a_leader_that_holds_the_upgrade_stops_instead_of_raising_the_level() {
    let hold = |_: &mut _, control: &mut ControlPlane| control.hold_upgrade().unwrap();
    let mut members = Members::formed_at(OLD, 1, Settings::default(), hold);
    members.pass_seconds(15);
    assert!(members.stops[0].1.contains("without cluster.hold_upgrade"), "{:?}", members.stops[0]);
    assert!(members.have_level(OLD) && !leads_shards(&members));
    let change = SettingsChange { moves_max: Some(7), ..SettingsChange::default() };
    let refusal = members.command(Command::Set(change), false).unwrap_err();
    assert_eq!(refusal.kind, CommandRefusalKind::Unavailable);

    // A saved catalog shows the level at the start.
    let catalog = members.nodes[0].1.catalog();
    let records = catalog.records().collect();
    let saved = CatalogCopy::from_records(catalog.cluster_id(), Epoch(2), records).unwrap();
    let mut control = ControlPlane::new(NodeNumber(0), formation(1), Some(saved)).unwrap();
    assert!(control.hold_upgrade().unwrap_err().contains("has feature level 1"));
}

/// Why a node of an old cluster stops after it has heard a node of version 0.4.0.
fn stop_beside(withheld: Option<FeatureLevel>, epoch: Epoch) -> Option<String> {
    let (now, mut record) = (Monotonic(1), formation(3));
    record.settings.feature_level = FeatureLevel(6);
    let mut control = ControlPlane::new(NodeNumber(0), record, None).unwrap();
    let level = if withheld.is_some() { FeatureLevel(6) } else { FeatureLevel::FLOOR };
    let status =
        Gossip { version: "0.4.0".into(), level, withheld, ..gossip(epoch, BootId(1), None) };
    control.handle_gossip(now, NodeNumber(1), status);
    control.handle_tick(now + Duration::from_millis(100));
    std::iter::from_fn(|| control.poll_effect()).find_map(|effect| match effect {
        ControlEffect::Stop(reason) => Some(reason),
        _ => None,
    })
}

#[test]
fn a_node_stops_beside_a_member_that_holds_the_cluster_below_the_floor() {
    let reason = stop_beside(Some(FeatureLevel::FLOOR), Epoch(1)).unwrap();
    assert!(reason.contains("n1 runs version 0.4.0"), "{reason}");
    assert!(reason.contains("`ringfort cluster upgrade finish`"), "{reason}");
    assert_eq!(stop_beside(None, Epoch(1)), None);
    let finished = stop_beside(Some(FeatureLevel::FLOOR), Epoch(9));
    assert_eq!(finished, None, "the newer catalog may have a higher level");
}
