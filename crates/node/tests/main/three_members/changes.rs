//! Changes of a cluster: an upgrade that is held and finished, a new zone, and when all nodes show a change.

use std::time::Duration;

use ringfort_cluster::control::{
    CatalogCopy, Command, CommandRefusalKind, CommandRequest, CommandResult, Configured,
    ControlEffect, ControlPlane, Gossip, NodeChange, ReadsBy, SettingsChange, UpgradeState,
};
use ringfort_node::host::{Capacity, ReplicationFactor, Settings, Zone};
use ringfort_request::QuotaChange;
use ringfort_request::quota::{Quota, Quotas};
use ringfort_types::{BootId, Epoch, FeatureLevel, Monotonic, NodeId, NodeNumber};

use super::{BEHIND, Members, all_led, one_behind};
use crate::control::{SHARDS, formation};

/// The highest level that version 0.4.0 supports.
const PREVIOUS: FeatureLevel = FeatureLevel(7);

fn id(node: u16) -> NodeId {
    NodeId::parse(&format!("n{node}")).unwrap()
}

fn set_zone() -> Command {
    Command::SetNode(NodeChange { node: id(2), zone: Some(Zone("b".into())), capacity: None })
}

impl Members {
    pub(super) fn command(&mut self, command: Command, dry_run: bool) -> CommandResult {
        let deadline = self.now + Duration::from_secs(10);
        self.nodes[0].1.submit(self.now, CommandRequest { dry_run, ..command.into() }, deadline);
        self.until("the command is answered", |all| !all.answers.is_empty());
        self.answers.remove(0)
    }

    pub(super) fn have_level(&self, level: FeatureLevel) -> bool {
        self.nodes.iter().all(|(_, member)| member.map().settings().feature_level == level)
    }

    fn has_closed_shards(&self) -> bool {
        let mut shards = self.nodes.iter().flat_map(|(node, _)| node.look().shards());
        shards.any(|shard| shard.closed.is_some())
    }

    pub(super) fn pass_seconds(&mut self, seconds: u32) {
        (0..seconds * 50).for_each(|_| self.pass());
    }
}

/// A cluster in which n1 holds the upgrade. The replicas of n2 apply only what the previous release can.
fn held(nodes: u16) -> Members {
    let mut members =
        Members::with(nodes, Settings::default(), |options, control| match options.node.0 {
            1 => control.hold_upgrade().unwrap(),
            2 => options.levels.known = PREVIOUS,
            _ => {}
        });
    members.pass_seconds(15);
    members
}

#[test]
fn the_previous_release_reads_all_that_is_written_until_the_upgrade_is_finished() {
    let mut members = held(3);
    let state = UpgradeState { level: PREVIOUS, held_by: vec![id(1)], waits_for: Vec::new() };
    assert!(members.nodes.iter().all(|(_, member)| member.upgrade(members.now) == state));
    let moves_max = SettingsChange { moves_max: Some(7), ..SettingsChange::default() };
    members.command(Command::Set(moves_max), false).unwrap();
    members.command(set_zone(), false).unwrap();
    let plan = members.command(Command::FinishUpgrade, true).unwrap();
    assert!(plan.detail.contains("rises from 7 to 8"), "{}", plan.detail);
    assert_eq!(members.write_everywhere(), SHARDS as usize);
    members.pass_seconds(5);
    assert!(!members.has_closed_shards());
    for (_, member) in &members.nodes {
        let saved = CatalogCopy::decode(&member.catalog().encode()).unwrap().map().unwrap();
        assert_eq!(
            (saved.settings().feature_level, saved.settings().balancer.moves_max),
            (PREVIOUS, 7)
        );
    }

    members.command(Command::FinishUpgrade, false).unwrap();
    members.until("all nodes have the level", |all| all.have_level(FeatureLevel::NEWEST));
    assert_eq!(members.nodes[0].1.upgrade(members.now).held_by, []);
    members.write_everywhere();
    members.until("the way back is closed", Members::has_closed_shards);
}

#[test]
fn a_late_repetition_revives_no_removed_quota() {
    let mut members = held(2);
    let quota = Quota { name: "a".into(), prefix: "a/".into(), ..Quota::default() };
    let set = Command::Quotas(Quotas::default().changed(&QuotaChange::Set(quota)).unwrap());
    for _ in 0..2 {
        members.command(set.clone(), false).unwrap();
    }
    members.until("the maps have the quota", |all| {
        all.nodes.iter().all(|(_, member)| member.map().quotas().version.revision == 1)
    });
    let removed = members.nodes[0].1.map().quotas().changed(&QuotaChange::Remove("a".into()));
    members.command(Command::Quotas(removed.unwrap()), false).unwrap();
    assert_eq!(members.command(set, false).unwrap_err().kind, CommandRefusalKind::Conflict);
}

#[test]
fn a_cordon_outlasts_other_changes_of_its_node() {
    let cordon = |is_cordoned| Command::Cordon { node: id(2), is_cordoned };
    let mut members = Members::new(3, Settings::default());
    members.until("the level has risen", |all| all.have_level(FeatureLevel::NEWEST));
    for (command, dry_run, expected) in [
        (cordon(true), true, false),
        (cordon(true), false, true),
        (set_zone(), false, true),
        (cordon(false), false, false),
    ] {
        members.command(command, dry_run).unwrap();
        members.pass_seconds(2);
        assert_eq!(
            [0, 1, 2].map(|node| members.nodes[node].1.is_impaired()),
            [false, false, expected]
        );
    }
}

#[test]
fn an_upgrade_is_not_finished_while_a_node_is_down() {
    let mut members = held(4);
    members.stopped = Some(BEHIND);
    members.pass_seconds(15);
    assert_eq!(members.nodes[0].1.upgrade(members.now).waits_for, [id(3)]);
    let reason = members.command(Command::FinishUpgrade, false).unwrap_err().reason;
    assert!(reason.contains("start or remove n3"), "{reason}");
    assert!(members.have_level(PREVIOUS));
}

#[test]
fn the_removal_of_the_last_holder_says_that_the_way_back_closes() {
    for (holders, closes) in [(&[3][..], true), (&[1, 3], false)] {
        let mut members = Members::with(4, Settings::default(), |options, control| {
            if holders.contains(&options.node.0) {
                control.hold_upgrade().unwrap();
            }
        });
        members.pass_seconds(15);
        members.stopped = Some(BEHIND);
        members.pass_seconds(15);
        let plan = members.command(Command::Remove(id(3)), true).unwrap().detail;
        assert_eq!(plan.ends_with("no node can return to an earlier version"), closes, "{plan}");
    }
}

/// The refusal that a node gives at once while n1 holds the upgrade, and n2 runs an earlier version.
fn refusal_beside_previous_release(command: Command) -> Option<String> {
    let now = Monotonic(1);
    let mut control = ControlPlane::new(NodeNumber(0), formation(3), None).unwrap();
    for (node, version, withheld) in [(1, "0.5.0", Some(FeatureLevel::NEWEST)), (2, "0.4.0", None)]
    {
        let gossip = Gossip {
            epoch: Epoch(1),
            boot: BootId(1),
            addresses: None,
            version: version.into(),
            warnings: Vec::new(),
            level: PREVIOUS,
            withheld,
            is_lease_configured: false,
            sync: Duration::ZERO,
            tasks: None,
        };
        control.handle_gossip(now, NodeNumber(node), gossip);
    }
    let state = control.upgrade(now);
    assert_eq!((state.held_by, state.waits_for), (vec![id(1)], vec![id(2)]));
    control.submit(now, CommandRequest::from(command), now + Duration::from_secs(5));
    let refusal = std::iter::from_fn(|| control.poll_effect()).find_map(|effect| match effect {
        ControlEffect::CommandEnded { result, .. } => result.err(),
        _ => None,
    })?;
    assert_eq!(refusal.kind, CommandRefusalKind::Conflict);
    Some(refusal.reason)
}

#[test]
fn a_command_is_refused_at_once_only_while_a_release_that_lacks_it_may_lead_the_catalog() {
    let refusal = refusal_beside_previous_release(Command::FinishUpgrade);
    assert_eq!(refusal.unwrap(), "node n2 runs version 0.4.0: upgrade it first");
    assert_eq!(refusal_beside_previous_release(set_zone()), None);
    let reads = SettingsChange { reads: Some(ReadsBy::ReadIndex), ..SettingsChange::default() };
    assert!(refusal_beside_previous_release(Command::Set(reads)).is_some());
}

#[test]
fn a_warning_about_the_configuration_ends_with_its_remedy() {
    let mut members = Members::new(3, Settings::default());
    members.until("every shard has a leader", all_led);
    let (capacity, factor) =
        (Capacity::from_hundredths(250).unwrap(), ReplicationFactor::new(2).unwrap());
    let mut settings = formation(3).settings;
    settings.replication_factor = factor;
    let map = members.nodes[2].1.map();
    let configured = Configured::new(map, NodeNumber(2), Zone("b".into()), capacity, settings);
    let warnings = configured.warnings(map);
    let remedies =
        ["set replication_factor=2`", "set-node n2 --zone b`", "set-node n2 --capacity 2.5`"];
    assert_eq!(warnings.len(), remedies.len(), "{warnings:?}");
    let commands = [
        Command::Set(SettingsChange {
            replication_factor: Some(factor),
            ..SettingsChange::default()
        }),
        set_zone(),
        Command::SetNode(NodeChange { node: id(2), zone: None, capacity: Some(capacity) }),
    ];
    for (position, command) in commands.into_iter().enumerate() {
        assert!(warnings[position].contains(remedies[position]), "{warnings:?}");
        members.command(command, false).unwrap();
        members.until("the warning has ended", |all| {
            configured.warnings(all.nodes[2].1.map()) == warnings[position + 1..]
        });
    }
}

/// No time passes, so no probe and no rumor brings the epoch.
#[test]
fn a_node_that_is_asked_fetches_a_change_and_confirms_it() {
    let mut members = one_behind();
    let (now, epoch) = (members.now, members.nodes[0].1.map().epoch());
    let mut rounds = 0;
    while members.nodes[0].1.ask_lagging_nodes(now, epoch) {
        rounds += 1;
        assert!(rounds < 10, "a node does not announce the epoch");
        members.exchange();
    }
    assert!(members.behind().map().epoch() >= epoch);
}

/// With fewer copies required, the shards of a dead node are not under-replicated. The node holds their replicas nevertheless.
#[test]
fn a_removal_counts_the_replicas_that_no_shard_needs() {
    let mut members = Members::new(3, Settings::default());
    members.pass_seconds(15);
    members.stopped = Some(NodeNumber(2));
    members.pass_seconds(15);
    let replication_factor = Some(ReplicationFactor::new(2).unwrap());
    let change = SettingsChange { replication_factor, ..SettingsChange::default() };
    members.command(Command::Set(change), false).unwrap();
    members.pass_seconds(10);
    let map = members.nodes[0].1.map();
    let shards = map.shards().iter();
    let held = shards.filter(|shard| shard.voters().any(|voter| voter.node == id(2))).count();
    assert!(held > 0);
    let plan = members.command(Command::Remove(id(2)), true).unwrap();
    assert!(plan.under_replicated.is_empty());
    assert!(plan.detail.contains(&format!("holds replicas of {held} shards")), "{}", plan.detail);
}
