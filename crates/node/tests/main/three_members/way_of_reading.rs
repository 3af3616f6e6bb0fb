//! How a cluster that was formed with leases comes to read without a clock, and back.

use ringfort_cluster::control::{Command, Configured, ReadsBy, SettingsChange};
use ringfort_node::host::{Capacity, Settings, Zone};
use ringfort_request::{Consistency, Get};
use ringfort_types::{FeatureLevel, NodeNumber, ShardId};

use super::{Members, all_led, context, key_of};
use crate::control::formation;
use crate::support::Requests;

fn set(reads: ReadsBy) -> Command {
    Command::Set(SettingsChange { reads: Some(reads), ..SettingsChange::default() })
}

/// Whether the leader of a shard answers a read without a message to another node.
fn answers_alone(members: &mut Members) -> bool {
    members.pass_seconds(1);
    members.until("every shard has a leader", all_led);
    let (shard, now) = (ShardId(0), members.now);
    let leader = usize::from(members.leader(shard).unwrap().0);
    let get =
        Get { key: key_of(shard), consistency: Consistency::Linearizable, max_staleness: None };
    members.nodes[leader].0.worker().get(now, &context(now), &get, 1).is_some()
}

/// A cluster that was formed with leases. Only the configuration of the node `keeper` still names them.
fn upgraded(keeper: Option<u16>, is_held: bool) -> Members {
    let mut members = Members::with(3, Settings::default(), |options, control| {
        let is_keeper = keeper == Some(options.node.0);
        control.configure_reads(if is_keeper { ReadsBy::Lease } else { ReadsBy::ReadIndex });
        if is_held {
            control.hold_upgrade().unwrap();
        }
    });
    members.pass_seconds(5);
    if is_held {
        assert!(answers_alone(&mut members), "leases stay until the upgrade is finished");
        let refusal = members.command(set(ReadsBy::ReadIndex), false).unwrap_err();
        assert!(refusal.reason.contains("cluster upgrade finish"), "{}", refusal.reason);
        members.command(Command::FinishUpgrade, false).unwrap();
    }
    members.until("all nodes have the level", |all| all.have_level(FeatureLevel::NEWEST));
    members
}

#[test]
fn an_upgrade_ends_the_leases_unless_a_configuration_names_them() {
    for is_held in [false, true] {
        for keeper in [None, Some(0), Some(1), Some(2)] {
            let mut members = upgraded(keeper, is_held);
            assert_eq!(answers_alone(&mut members), keeper.is_some(), "{keeper:?}, {is_held}");
        }
    }
}

#[test]
fn a_command_changes_the_way_of_reading_in_both_directions() {
    let mut members = upgraded(None, false);
    for reads in [ReadsBy::Lease, ReadsBy::ReadIndex, ReadsBy::Lease] {
        members.command(set(reads), false).unwrap();
        members.pass_seconds(5);
        assert_eq!(answers_alone(&mut members), reads == ReadsBy::Lease, "{reads:?}");
    }
}

#[test]
fn a_node_that_starts_with_another_way_of_reading_warns_until_the_command_is_run() {
    let mut settings = formation(3).settings;
    settings.reads = ReadsBy::ReadIndex;
    let start = |members: &Members| {
        let map = members.nodes[0].1.map();
        Configured::new(map, NodeNumber(0), Zone::default(), Capacity::ONE, settings)
    };
    let mut members = Members::new(3, Settings::default());
    let before_the_upgrade = start(&members);
    members.until("all nodes have the level", |all| all.have_level(FeatureLevel::NEWEST));
    let configured = start(&members);
    assert!(before_the_upgrade.warnings(members.nodes[0].1.map()).is_empty());
    assert!(configured.warnings(members.nodes[0].1.map())[0].contains("set reads=read_index`"));
    members.command(set(ReadsBy::ReadIndex), false).unwrap();
    members
        .until("the warning has ended", |all| configured.warnings(all.nodes[0].1.map()).is_empty());
}
