//! Every feature in each situation that can break it. `docs/internals/feature-pairs.md` lists the pairs.
//!
//! Each test brings one cluster into one situation, and runs the same [`Probes`] and those of [`tenants`] on that cluster.

mod copies;
mod full;
mod probes;
mod revocation;
mod tenants;
mod waiting;

use std::path::PathBuf;
use std::time::Duration;

use ringfort_testkit::{Cluster, Router, StretchedCluster};
use serde_json::json;

use crate::command_line::backup::support::{Shell, cluster, single, until};
use crate::command_line::mirror::support::Pair;
use copies::{Mirror, check_backups, run_drill, start_backups, with_target};
use probes::{ALL_HANDLES, Handle, Probes, check_login, read, write};
use ringfort_testkit::command_line::executable;
use waiting::Waiting;

/// The executable of an earlier release, with which the tests of rolling upgrades begin. Without one, they hold this build at feature level 7.
pub(super) fn earlier_executable() -> Option<PathBuf> {
    std::env::var_os("RINGFORT_TEST_EARLIER_BINARY").map(PathBuf::from)
}

#[test]
fn features_continue_after_a_switchover() {
    let home = tempfile::tempdir().unwrap();
    let (east, west) = (single(), cluster(1, |_, options| with_target(home.path(), options)));
    let pair = Pair::start(home.path(), &east, &west);
    let waiting = Waiting::start(|| pair.east.http());
    let probes = Probes::set_up(&pair.east);
    tenants::set_up(&pair.east);
    // These backups begin on the mirror, and continue on the new primary.
    pair.west.ok("backup schedule --continuous");
    pair.east.ok("mirror switchover --yes");
    waiting.end_with("not_primary");
    assert_eq!(probes.check(&pair.west), [Handle::Generation]);
    tenants::check(&pair.west, "active");
    probes.grow(&pair.west);
    tenants::grow(&pair.west);
    check_backups(&pair.west);
}

#[test]
fn features_continue_after_a_restore() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let mirror = Mirror::start(&shell);
    let probes = Probes::set_up(&shell);
    tenants::set_up(&shell);
    shell.ok("backup create earlier.rfb");
    write(&shell, "increment/t.shop/later", &json!(null));
    write(&shell, "streams/t.jobs/groups/g/discard", &json!({"ids": [1, 4]}));
    // The watched key stays, because a watch would deliver its deletion before `history_gone`.
    write(&shell, "delete", &json!({"start": "p.lock", "end": "q"}));
    write(&shell, "increment/p.later", &json!(null));
    write(&shell, "streams/p.jobs", &json!("later"));
    shell.ok("backup restore earlier.rfb --replace --yes");
    assert_eq!(probes.check(&shell), [Handle::ChannelToken, Handle::Session]);
    tenants::check(&shell, "active");
    probes.grow(&shell);
    tenants::grow(&shell);
    mirror.check(&shell);
    run_drill(&shell);
}

/// Each of two nodes has every acknowledged write, and neither node is a majority. So the recovery rebuilds all shards, and loses nothing.
/// The survivor is cordoned, and has to lead nevertheless.
#[test]
fn features_continue_after_a_recovery() {
    let home = tempfile::tempdir().unwrap();
    let mut nodes = cluster(2, |_, options| with_target(home.path(), options.for_failover()));
    let shell = Shell::new(home.path(), vec![nodes.ports()[0]]);
    nodes.await_agreement().unwrap();
    let probes = Probes::set_up(&shell);
    tenants::set_up(&shell);
    start_backups(&shell);
    // The catalog of two nodes has only one replica.
    shell.run("cluster cordon n0 --timeout 60s").exits(3).says("The node stays cordoned");
    nodes.kill_all().unwrap();
    let directory = nodes.node(0).data_dir().display();
    let report = shell.ok(&format!("cluster recover --yes --data-dir {directory}"));
    assert!(report.text().matches("rebuilt").count() >= 8, "{report:?}");
    nodes.start_node(0).unwrap();
    assert_eq!(probes.check(&shell), [Handle::Receipt, Handle::Session]);
    tenants::check(&shell, "paused");
    assert!(shell.run("cluster status").text().contains("node n0: it is cordoned"));
    probes.grow(&shell);
    tenants::grow(&shell);
    check_backups(&shell);
    check_login(&shell);
}

/// The clients, the mirror and the backups use a router in the third site. At the end, a cordon leaves only that site to lead.
#[test]
fn features_continue_through_a_router_after_the_leading_site_is_lost() {
    let (home, round_trip) = (tempfile::tempdir().unwrap(), Duration::from_millis(40));
    let mut sites =
        StretchedCluster::start(round_trip, |options| with_target(home.path(), options)).unwrap();
    let router =
        Router::start(&sites.cluster.ports()[2..], |options| options.binary(executable())).unwrap();
    let shell = Shell::new(home.path(), vec![router.port()]);
    let probes = Probes::set_up(&shell);
    tenants::set_up(&shell);
    let mirror = Mirror::start(&shell);
    sites.cluster.kill(0).unwrap();
    sites.await_leader(1).unwrap();
    start_backups(&shell);
    assert_eq!(probes.check(&shell), ALL_HANDLES);
    tenants::check(&shell, "active");
    probes.grow(&shell);
    tenants::grow(&shell);
    shell.ok("cluster cordon n1 --timeout 60s");
    sites.await_leader(2).unwrap();
    mirror.check(&shell);
    check_backups(&shell);
}

#[test]
fn features_continue_after_a_rolling_upgrade() {
    const HOLD: &str = "cluster.hold_upgrade";
    let home = tempfile::tempdir().unwrap();
    let earlier = earlier_executable();
    let mut nodes = Cluster::start(3, 3, |_, options| match &earlier {
        Some(earlier) => with_target(home.path(), options.for_failover()).binary(earlier.clone()),
        None => with_target(home.path(), options.for_failover()).holding_upgrade(),
    })
    .unwrap();
    let shell = Shell::new(home.path(), nodes.ports());
    let level = || read(&shell, "cluster")["upgrade"]["feature_level"].as_u64();
    until("the earlier feature level", || level() == Some(7));
    let mut upgrade = |node| {
        let node = nodes.node_mut(node);
        assert!(node.terminate().unwrap().success());
        node.restart_with(|options| options.binary(executable()).unset(HOLD)).unwrap();
    };
    let probes = Probes::set_up(&shell);
    // The commands of this version change quotas and schedules only through a node of this version.
    upgrade(0);
    tenants::set_up(&shell);
    start_backups(&shell);
    let mirror = Mirror::start(&shell);
    (1..3).for_each(upgrade);
    nodes.await_feature_level().unwrap();
    assert_eq!(probes.check(&shell), ALL_HANDLES);
    tenants::check(&shell, "active");
    probes.grow(&shell);
    tenants::grow(&shell);
    mirror.check(&shell);
    check_backups(&shell);
    check_login(&shell);
}
