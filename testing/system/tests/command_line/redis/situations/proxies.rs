//! Nodes behind proxies, as in a service mesh. A proxy resets connections, and accepts new ones for a node that is gone.

use std::time::Duration;

use anyhow::Result;
use ringfort_testkit::{Cluster, Proxy, RedisClient, free_ports, node_id};

use super::probes::{Probes, STORED_SCRIPT};
use super::{probes_of, roles};
use crate::command_line::backup::support::until;
use crate::command_line::redis::support::{expect, listening, metric, turn_on_events};

/// Starts three nodes that reach each other only through their proxies.
fn start() -> Result<(Cluster, Vec<Proxy>, [Probes; 3])> {
    let ports = free_ports(3)?;
    let mut nodes = Cluster::prepare(3, 3, |node, options| {
        listening(options, ports[node]).set("cluster.shards", "1").set("server.workers", "1")
    })?;
    let proxies = (0..3).map(|node| Proxy::delaying(nodes.node(node).peer_port(), Duration::ZERO));
    let proxies = proxies.collect::<Result<Vec<_>, _>>()?;
    let seeds = Vec::from_iter(proxies.iter().map(Proxy::address)).join(",");
    for (node, proxy) in proxies.iter().enumerate() {
        nodes.node_mut(node).set_options(|options| {
            options.set("cluster.seeds", &seeds).set("listen.advertise_peer", &proxy.address())
        });
    }
    nodes.start_all()?;
    nodes.await_feature_level()?;
    let probes = probes_of(&nodes, &ports);
    Ok((nodes, proxies, probes))
}

fn reset(proxy: &Proxy) {
    proxy.cut();
    proxy.mend();
}

#[test]
fn resets_of_all_connections_between_nodes_lose_and_repeat_nothing() -> Result<()> {
    let (nodes, proxies, probes) = start()?;
    let [leader, follower, _] = roles(&nodes)?;
    let (waiting, mut client) = (probes[follower].wait()?, probes[follower].client()?);
    probes[follower].store()?;
    for count in 1..=5 {
        client.send("INCR resets\r\n")?;
        proxies.iter().for_each(reset);
        assert_eq!(client.reply()?, format!(":{count}"));
        probes[follower].push_together(|| proxies.iter().for_each(reset))?;
    }
    probes[follower].check()?;
    waiting.serve(probes[leader])
}

#[test]
fn clients_of_a_node_that_reaches_the_leader_only_through_a_relay_have_all_features() -> Result<()>
{
    let (nodes, proxies, probes) = start()?;
    let [leader, follower, _] = roles(&nodes)?;
    let processes = [nodes.node(leader).id()?, nodes.node(follower).id()?];
    turn_on_events(probes[follower].redis_port)?;
    let waiting = probes[follower].wait()?;
    probes[follower].push_together(|| {
        proxies[follower].cut_process(processes[0]);
        proxies[leader].cut_process(processes[1]);
    })?;
    let peer = node_id(leader);
    let relayed = format!(r#"ringfort_peer_links_relayed{{peer="{peer}",channel="consensus"}}"#);
    until("the relay", || metric(nodes.node(follower), &relayed).is_ok_and(|links| links > 0));
    probes[follower].store()?;
    probes[follower].check()?;
    probes[follower].check_events()?;
    waiting.serve(probes[leader])
}

/// The retry of the script must not count as the loss of a second leader, which would close the client's connection.
#[test]
fn a_script_outlasts_a_dead_leader_whose_address_still_accepts_connections() -> Result<()> {
    let (mut nodes, proxies, probes) = start()?;
    let [leader, follower, _] = roles(&nodes)?;
    // Large requests would open the follower's connection for requests, whose first dial is the subject of this test.
    probes[leader].store()?;
    let [mut client, mut other] = [probes[follower].client()?, probes[follower].client()?];
    expect(&mut client, &[(STORED_SCRIPT, ":6")])?;
    nodes.node_mut(leader).pause()?;
    client.send(&RedisClient::encode(STORED_SCRIPT))?;
    // The node's only worker has forwarded the script when the worker has answered these commands.
    expect(&mut other, &[("PING", "+PONG"); 2])?;
    reset(&proxies[leader]);
    assert_eq!(client.reply()?, ":5");
    Ok(())
}
