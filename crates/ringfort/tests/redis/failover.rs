//! Three nodes, whose leader dies while clients write.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ringfort_testkit::{Cluster, RedisClient, free_ports, node_id, wait_until};

use super::support::listening;

const TIMEOUT: Duration = Duration::from_secs(90);

/// Three nodes with one shard, and their ports for Redis.
fn start() -> Result<(Cluster, Vec<u16>)> {
    let ports = free_ports(3)?;
    let change = |node: usize, options| listening(options, ports[node]).set("cluster.shards", "1");
    let cluster = Cluster::start(3, 3, change)?;
    cluster.await_feature_level()?;
    Ok((cluster, ports))
}

/// Increments a counter that no other client uses, alone and in blocks, and checks each reply.
fn count_up(port: u16, key: &str, count: &AtomicU64, ends: &AtomicBool) -> Result<()> {
    let mut client = RedisClient::connect(port, None)?;
    while !ends.load(SeqCst) {
        let at = count.load(SeqCst);
        client.send(&format!("INCR {key}\r\nMULTI\r\nINCR {key}\r\nINCR {key}\r\nEXEC\r\n"))?;
        let replies = (0..5).map(|_| client.reply()).collect::<Result<Vec<_>>>()?.join(" ");
        let expected = format!(":{} +OK +QUEUED +QUEUED *2 :{} :{}", at + 1, at + 2, at + 3);
        ensure!(replies == expected, "{key}: {replies}, and not {expected}");
        count.store(at + 3, SeqCst);
    }
    Ok(())
}

/// Kills the leader while the clients of the two other nodes write, and starts it again afterwards.
fn kill_leader(cluster: &mut Cluster, ports: &[u16], clients: usize, name: usize) -> Result<()> {
    let (leader, _) = cluster.await_agreement()?.remove(&0).context("no leader")?;
    let leader = (0..3).find(|node| node_id(*node) == leader).context("an unknown leader")?;
    let (ends, counts) =
        (&AtomicBool::new(false), Vec::from_iter((0..clients).map(|_| AtomicU64::new(0))));
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(counts.iter().enumerate().map(|(client, count)| {
            let port = ports[(leader + 1 + client % 2) % 3];
            scope.spawn(move || count_up(port, &format!("{name}:{client}"), count, ends))
        }));
        let await_progress = || {
            let before = Vec::from_iter(counts.iter().map(|count| count.load(SeqCst)));
            wait_until("all counters to grow", TIMEOUT, || {
                ensure!(threads.iter().all(|thread| !thread.is_finished()), "a client has failed");
                let mut pairs = counts.iter().zip(&before);
                Ok(pairs.all(|(now, before)| now.load(SeqCst) > before + 6).then_some(()))
            })
        };
        let killed = await_progress().and_then(|()| cluster.kill(leader));
        let survived = killed.and_then(|()| await_progress());
        ends.store(true, SeqCst);
        threads.into_iter().try_for_each(|thread| thread.join().unwrap()).and(survived)
    })?;
    cluster.start_node(leader)?;
    let mut reader = RedisClient::connect(ports[leader], None)?;
    for (client, count) in counts.iter().enumerate() {
        assert_eq!(
            reader.call(&format!("INCRBY {name}:{client} 0"))?,
            format!(":{}", count.load(SeqCst))
        );
    }
    Ok(())
}

#[test]
fn every_node_serves_both_protocols_and_the_death_of_the_leader_is_only_a_pause() -> Result<()> {
    let (mut cluster, ports) = start()?;
    for (node, port) in ports.iter().enumerate() {
        let mut client = RedisClient::connect(*port, None)?;
        assert_eq!(client.call("INCR visits")?, format!(":{}", node + 1));
        assert_eq!(client.call("GET nothing")?, "$-1");
        client.call("HELLO 3")?;
        assert_eq!(client.call("MGET visits nothing")?, format!("*2 $1 {} _", node + 1));
        assert_eq!(client.call("WAIT 1 0")?, ":1");
    }
    kill_leader(&mut cluster, &ports, 8, 0)
}

#[test]
#[ignore = "slow: ten elections"]
fn slow_counters_stay_exact_through_ten_deaths_of_the_leader() -> Result<()> {
    let (mut cluster, ports) = start()?;
    (0..10).try_for_each(|kill| kill_leader(&mut cluster, &ports, 32, kill))
}
