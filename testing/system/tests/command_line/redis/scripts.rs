//! Runaway scripts on three nodes.
//!
//! A worker sends no heartbeat until a script pauses. On a busy machine, neither the real time nor an election says how long the script
//! has held the worker, so the test measures the worker's CPU time between two replies to `PING`.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result};
use ringfort_testkit::{Cluster, RedisClient, Server, free_ports, node_id};

use super::support::{listening, metric, send_script};

/// In each line, a name and a script. What follows `REPEAT` is written out 2,000 times, so that it needs no loop.
/// A script that ends by itself has to need several times the time limit, also on a fast processor.
const RUNAWAYS: &str = include_str!("runaways.txt");
/// The manual allows one operation 200 ms. Even with half a processor, this much ends well before the default election timeout of 1 s.
const CPU_TIME_MAX: Duration = Duration::from_millis(300);

/// The CPU time that the workers of a node have used since its start.
fn cpu_time_of_workers(node: &Server) -> Result<Duration> {
    let mut ticks = None;
    for thread in fs::read_dir(format!("/proc/{}/task", node.id()?))? {
        // A thread that has just ended is not a worker.
        let stat = fs::read_to_string(thread?.path().join("stat")).unwrap_or_default();
        if stat.contains("(worker-") {
            // In proc(5), utime and stime are the fields 14 and 15, and count ticks of 10 ms.
            for field in stat.split(' ').skip(13).take(2) {
                *ticks.get_or_insert(0) += field.parse::<u64>()?;
            }
        }
    }
    Ok(Duration::from_millis(10 * ticks.context("no thread is named as a worker")?))
}

#[test]
fn runaway_scripts_change_nothing_and_cause_no_election() -> Result<()> {
    let ports = free_ports(3)?;
    let cluster = Cluster::start(3, 3, |node, options| {
        // With this timeout, other tests on the same processors do not move the leader whose time is measured.
        listening(options, ports[node])
            .set("cluster.shards", "1")
            .set("server.workers", "1")
            .set("limits.redis_program_time", "500ms")
            .set("raft.election_timeout", "3s")
    })?;
    cluster.await_feature_level()?;
    let leaders = cluster.await_agreement()?;
    let leader = (0..3).find(|node| leaders[&0].0 == node_id(*node)).context("no leader")?;
    let pre_votes = || -> Result<u64> {
        (0..3).map(|node| metric(cluster.node(node), "ringfort_raft_pre_votes_total")).sum()
    };
    let earlier_pre_votes = pre_votes()?;
    // A follower also has to forward the long script below.
    let client = &mut RedisClient::connect(ports[(leader + 1) % 3], None)?;
    let probe = &mut RedisClient::connect(ports[leader], None)?;
    // The work that follows a reply counts for the next script.
    let mut before = cpu_time_of_workers(cluster.node(leader))?;
    let mut run = |name: &str, script: &str| -> Result<String> {
        send_script(client, script)?;
        std::thread::scope(|scope| {
            let reply = scope.spawn(|| client.reply());
            while !reply.is_finished() {
                probe.call("PING")?;
                let after = cpu_time_of_workers(cluster.node(leader))?;
                let used = after - std::mem::replace(&mut before, after);
                assert!(used <= CPU_TIME_MAX, "{name} has held the worker for {used:?}");
            }
            reply.join().unwrap()
        })
    };
    for (name, script) in RUNAWAYS.lines().map(|line| line.split_once(": ").unwrap()) {
        let (once, repeated) = script.split_once("REPEAT").unwrap_or((script, ""));
        let reply =
            run(name, &format!("redis.call('incr', 'a'); {once}{}", repeated.repeat(2_000)))?;
        assert!(reply.contains("limit") && reply.contains("changed nothing"), "{name}: {reply}");
    }
    // The compiler needs more than the default stack of a thread for this expression.
    let chains: String = (0..190).map(|len| format!("{})", ".a".repeat(len))).collect();
    let reply = run("deep expression", &format!("return {}a{chains}", "(".repeat(190)))?;
    assert!(reply.contains("nonexistent global") || reply.contains("time limit"), "{reply}");
    assert_eq!(run("last read", "return redis.call('dbsize')")?, ":0");
    // A node that other tests slow down may hand its leadership over. Only a follower that has lost its leader begins a pre-vote.
    assert!(cluster.await_agreement()? == leaders || pre_votes()? == earlier_pre_votes);
    Ok(())
}
