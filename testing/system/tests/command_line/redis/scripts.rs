//! Runaway scripts on three nodes.

use anyhow::Result;
use ringfort_testkit::{Cluster, RedisClient, free_ports, node_id};

use super::support::listening;

/// In each line, a name and a script. What follows `REPEAT` is written out 2,000 times, so that it needs no loop.
const RUNAWAYS: &str = include_str!("runaways.txt");

fn eval(client: &mut RedisClient, script: &str) -> Result<String> {
    client.send(&format!("*3\r\n$4\r\nEVAL\r\n${}\r\n{script}\r\n$1\r\n0\r\n", script.len()))?;
    client.reply()
}

#[test]
fn runaway_scripts_change_nothing_and_cause_no_election() -> Result<()> {
    let ports = free_ports(3)?;
    let cluster = Cluster::start(3, 3, |node, options| {
        // Luau's compiler cannot be interrupted. Here it is not optimized, and shares the processors with other tests.
        listening(options, ports[node])
            .set("cluster.shards", "1")
            .set("raft.election_timeout", "3s")
    })?;
    cluster.await_feature_level()?;
    let leaders = cluster.await_agreement()?;
    // A follower also has to forward the long script below.
    let follower = usize::from(leaders[&0].0 == node_id(0));
    let client = &mut RedisClient::connect(ports[follower], None)?;
    for (name, script) in RUNAWAYS.lines().map(|line| line.split_once(": ").unwrap()) {
        let (once, repeated) = script.split_once("REPEAT").unwrap_or((script, ""));
        let reply =
            eval(client, &format!("redis.call('incr', 'a'); {once}{}", repeated.repeat(2_000)))?;
        assert!(reply.contains("limit") && reply.contains("changed nothing"), "{name}: {reply}");
    }
    // The compiler needs more than the default stack of a thread for this expression.
    let chains: String = (0..190).map(|len| format!("{})", ".a".repeat(len))).collect();
    let reply = eval(client, &format!("return {}a{chains}", "(".repeat(190)))?;
    assert!(reply.contains("nonexistent global") || reply.contains("time limit"), "{reply}");
    assert_eq!(eval(client, "return redis.call('dbsize')")?, ":0");
    assert_eq!(cluster.await_agreement()?, leaders);
    Ok(())
}
