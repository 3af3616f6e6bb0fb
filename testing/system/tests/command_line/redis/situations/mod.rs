//! All Redis features in each situation that a cluster can be in. `docs/internals/feature-pairs.md` lists the pairs.

mod full;
mod probes;
mod proxies;
mod spills;

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context, Result};
use ringfort_testkit::command_line::executable;
use ringfort_testkit::{Cluster, ServerOptions, StretchedCluster, free_ports, node_id};

use self::probes::{Probes, STORED_SCRIPT};
use super::database::STEPS;
use super::support::{
    EventSubscriber, assert_begins, expect, listening, load_function, turn_on_events,
};
use crate::command_line::backup::support::{Shell, cluster, until};
use crate::command_line::mirror::support::Pair;
use crate::command_line::pairs::earlier_executable;

/// Starts a cluster with one shard, and returns the probes through each node.
fn start<const N: usize>(
    change: impl Fn(usize, ServerOptions) -> ServerOptions,
) -> Result<(Cluster, [Probes; N])> {
    let ports = free_ports(N)?;
    let nodes = cluster(N, |node, options| {
        change(node, listening(options.for_failover(), ports[node]).set("cluster.shards", "1"))
    });
    let probes = probes_of(&nodes, &ports);
    Ok((nodes, probes))
}

fn probes_of<const N: usize>(nodes: &Cluster, redis_ports: &[u16]) -> [Probes; N] {
    let probes =
        |node| Probes { http_port: nodes.node(node).port(), redis_port: redis_ports[node] };
    std::array::from_fn(probes)
}

/// The leader of the only shard, and then its two followers.
fn roles(nodes: &Cluster) -> Result<[usize; 3]> {
    let (id, _) = nodes.await_agreement()?.remove(&0).context("no leader")?;
    let leader = (0..3).find(|node| node_id(*node) == id).context("an unknown leader")?;
    Ok([0, 1, 2].map(|offset| (leader + offset) % 3))
}

#[test]
fn a_restore_in_place_aborts_blocks_and_serves_the_clients_that_wait() -> Result<()> {
    let (nodes, [probes]) = start(|_, options| options)?;
    let shell = Shell::new(nodes.node(0).home(), nodes.ports());
    let mut client = probes.client()?;
    probes.store()?;
    expect(&mut client, &[("RPUSH jobs job", ":1"), ("PUBLISH news early", ":0")])?;
    expect(&mut client, &[("XADD tasks 1 f v", "$3"), ("XGROUP CREATE tasks g 0", "+OK")])?;
    load_function(&mut client, "1")?;
    shell.ok("backup create b.rfb");
    load_function(&mut client, "2")?;
    expect(&mut client, &[("FLUSHDB", "+OK"), ("SCRIPT FLUSH", "+OK"), ("SET later 1", "+OK")])?;
    expect(&mut client, &[(STORED_SCRIPT, "-NOSCRIPT "), ("WATCH later", "+OK")])?;
    let waiting = probes.wait()?;
    turn_on_events(probes.redis_port)?;
    let events = [("later", "del"), ("count", "set"), ("list", "restore")]
        .map(|(key, event)| (EventSubscriber::new(probes.redis_port, key), event));

    shell.ok("backup restore b.rfb --prefix {redis0} --replace --yes");
    events.into_iter().try_for_each(|(subscriber, event)| subscriber?.expect(&[event]))?;
    expect(&mut client, &[("MULTI", "+OK"), ("INCR count", "+QUEUED"), ("EXEC", "*-1")])?;
    expect(&mut client, &[("EXISTS later", ":0"), ("PUBLISH news sent", ":1")])?;
    expect(&mut client, &[("SPUBLISH news sent", ":1")])?;
    expect(&mut client, &[("FCALL probe 0", ":2")])?;
    shell.ok("backup restore b.rfb --prefix {redis-functions} --replace --yes");
    expect(&mut client, &[("FCALL probe 0", ":1")])?;
    probes.check()?;
    waiting.receive()
}

#[test]
fn a_switchover_carries_scripts_and_closes_a_connection_that_watches_a_key() -> Result<()> {
    let (east_nodes, [east]) = start(|_, options| options)?;
    let (west_nodes, [west]) = start(|_, options| options)?;
    let pair = Pair::start(east_nodes.node(0).home(), &east_nodes, &west_nodes);
    [east, west].iter().try_for_each(|site| turn_on_events(site.redis_port))?;
    east.check_events()?;
    east.store()?;
    let mut client = east.client()?;
    load_function(&mut client, "1")?;
    expect(&mut client, &[("WATCH passing", "+OK")])?;
    for call in [STORED_SCRIPT, "FCALL probe 0"] {
        expect(&mut west.client()?, &[(call, "-READONLY ")])?;
    }

    pair.east.ok("mirror switchover --yes");
    west.check()?;
    west.check_events()?;
    west.wait()?.serve(west)?;
    expect(&mut west.client()?, &[("FCALL probe 0", ":1")])?;
    client.await_close()?;
    pair.east.becomes("following");
    pair.east.catches_up();
    pair.east.ok("mirror switchover --yes");
    east.check()?;
    east.check_events()?;

    pair.west.becomes("following");
    pair.west.catches_up();
    pair.cut();
    pair.west.ok("mirror promote --accept-loss");
    west.check_events()
}

/// The survivor begins early elections that it cannot win, and may not know that its last entries are committed.
#[test]
fn a_follower_that_outlives_the_majority_is_recovered_with_all_features() -> Result<()> {
    let (mut nodes, probes) = start::<3>(|_, options| options)?;
    let [leader, survivor, other] = roles(&nodes)?;
    turn_on_events(probes[survivor].redis_port)?;
    // Without the third node, each acknowledged write is on the survivor's disk.
    nodes.kill(other)?;
    let probes = probes[survivor];
    probes.store()?;
    nodes.kill(leader)?;
    until("the loss of the leader", || {
        nodes.document(survivor, "/v1/cluster").unwrap()["shards"][0]["leader"].is_null()
    });
    nodes.kill(survivor)?;

    let node = nodes.node(survivor);
    let command = format!("cluster recover --yes --data-dir {}", node.data_dir().display());
    Shell::new(node.home(), vec![node.port()]).ok(&command);
    nodes.start_node(survivor)?;
    probes.check_events()?;
    probes.check()?;
    probes.wait()?.serve(probes)
}

/// A proxy stands before each node, and still accepts connections when its node is dead.
#[test]
fn clients_in_a_distant_site_keep_waiting_while_the_leading_site_fails() -> Result<()> {
    // The options of the three nodes are changed in turn, twice.
    let (ports, calls) = (free_ports(3)?, Cell::new(0));
    let mut sites = StretchedCluster::start(Duration::from_millis(40), |options| {
        listening(options, ports[calls.replace(calls.get() + 1) % 3])
    })?;
    let [_, second, third] = probes_of(&sites.cluster, &ports);
    third.store()?;
    turn_on_events(third.redis_port)?;
    let waiting = third.wait()?;
    sites.cluster.kill(0)?;
    third.check()?;
    third.check_events()?;
    waiting.serve(second)
}

/// Each node is used after each step, so leaders and followers of both versions meet.
#[test]
fn a_rolling_upgrade_keeps_all_data() -> Result<()> {
    let (home, ports) = (tempfile::tempdir()?, free_ports(3)?);
    let mut nodes = Cluster::start(3, 3, |node, options| {
        let options = listening(options.for_failover(), ports[node]).set("cluster.shards", "1");
        match earlier_executable() {
            Some(earlier) => options.binary(earlier),
            None => options.holding_upgrade(),
        }
    })?;
    let (shell, probes) = (Shell::new(home.path(), nodes.ports()), probes_of::<3>(&nodes, &ports));
    until("level 7", || {
        (0..3).all(|node| {
            nodes.document(node, "/v1/cluster").unwrap()["upgrade"]["feature_level"] == 7
        })
    });
    probes[0].store_for_level_7()?;
    for node in 0..3 {
        let node = nodes.node_mut(node);
        assert!(node.terminate()?.success());
        node.restart_with(|options| options.binary(executable()).holding_upgrade())?;
        for through in probes {
            through.check_level_7()?;
        }
    }
    let mut subscriber = probes[0].client()?;
    expect(&mut subscriber, &[("FCALL probe 0", "-ERR functions need feature level 8")])?;
    expect(&mut subscriber, &[("SUBSCRIBE early", "*3 $9 subscribe")])?;

    shell.ok("cluster upgrade finish --yes");
    nodes.await_feature_level()?;
    expect(&mut probes[1].client()?, &[("PUBSUB NUMSUB early", "*2 $5 early :1")])?;
    turn_on_events(ports[1])?;
    probes[0].store_for_level_8()?;
    probes[2].check()?;
    probes[2].check_events()?;
    probes[0].wait()?.serve(probes[1])
}

#[test]
fn clients_of_a_node_that_stays_notice_no_restart_of_the_other_nodes() -> Result<()> {
    let (mut nodes, probes) = start::<3>(|_, options| options)?;
    let [leader, other, staying] = roles(&nodes)?;
    probes[staying].store()?;
    let waiting = probes[staying].wait()?;
    for node in [leader, other] {
        assert!(nodes.node_mut(node).terminate()?.success());
        nodes.stopped(node);
        probes[staying].check()?;
        nodes.start_node(node)?;
    }
    waiting.serve(probes[leader])
}

#[test]
fn a_grant_that_is_revoked_during_an_election_stops_queued_blocks_and_scripts() -> Result<()> {
    let (mut nodes, probes) = start::<3>(|_, options| options)?;
    let (home, [leader, asked, serving]) = (tempfile::tempdir()?, roles(&nodes)?);
    let [asked, serving] = [probes[asked], probes[serving]];
    let shell = Shell::new(home.path(), vec![asked.http_port]);
    asked.store()?;
    std::fs::write(home.path().join("password"), "the-password")?;
    shell.ok("auth role add all --read-write {redis0}/");
    shell.ok("auth role add part --read-write {redis0}/other");
    shell.ok("auth user add ada --role all --role part --new-password-file password");
    shell.ok("auth enable --password-file password");
    let [mut ada, mut consumer, mut root] =
        [serving.client()?, serving.client()?, serving.client()?];
    expect(&mut root, &[("AUTH root the-password", "+OK"), ("XGROUP CREATE work late $", "+OK")])?;
    expect(&mut consumer, &[("AUTH ada the-password", "+OK")])?;
    consumer.send("XREADGROUP GROUP late a BLOCK 0 STREAMS work >\r\n")?;
    until("the consumer", || root.call("INFO").unwrap().contains("blocked_clients:1"));
    expect(&mut ada, &[("AUTH ada the-password", "+OK"), (STORED_SCRIPT, ":6"), ("MULTI", "+OK")])?;
    expect(&mut ada, &[("SET other 1", "+QUEUED"), ("LPOP list", "+QUEUED")])?;

    nodes.kill(leader)?;
    shell.ok("auth user set ada --role part --user root --password-file password");
    expect(&mut ada, &[("EXEC", "-NOPERM "), (STORED_SCRIPT, "-NOPERM ")])?;
    expect(&mut ada, &[("HGET hash 000001", "-NOPERM "), ("GET other", "$-1")])?;
    expect(&mut ada, &[("DBSIZE", ":0"), ("SPUBLISH news denied", "-NOPERM ")])?;
    expect(&mut ada, &[("SORT list ALPHA STORE other", "-NOPERM "), ("RPUSH other 1", ":1")])?;
    ada.send("RPUSH shared denied\r\nRPUSH shared denied\r\n")?;
    expect(&mut root, &[("XADD work 3 f v", "$3")])?;
    for reply in [ada.reply()?, ada.reply()?, consumer.reply()?] {
        assert_begins(&reply, "-NOPERM ");
    }
    expect(&mut root, &[("XPENDING work late", "*4 :0"), ("LPOS shared denied", "$-1")])?;
    expect(&mut root, &[("GET count", "$1 6"), ("LLEN list", &format!(":{STEPS}"))])
}
