//! Three nodes, whose leader dies while clients write.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ringfort_testkit::{Cluster, RedisClient, node_id, wait_until};

use super::support::{TIMEOUT, assert_begins, await_info, connect, expect, pipeline, start_three};

fn leader_of(cluster: &Cluster) -> Result<usize> {
    let (leader, _) = cluster.await_agreement()?.remove(&0).context("no leader")?;
    (0..3).find(|node| node_id(*node) == leader).context("an unknown leader")
}

/// Increments a counter that no other client uses, alone and in blocks, and checks each reply and each message on another node.
fn count_up(ports: [u16; 2], key: &str, count: &AtomicU64, ends: &AtomicBool) -> Result<()> {
    let [mut client, mut subscriber] = connect(ports)?;
    subscriber.call(&format!("SUBSCRIBE {key}"))?;
    // `PUBLISH` may miss a new subscription of another node, but not after `PUBSUB` has counted it.
    ensure!(client.call(&format!("PUBSUB NUMSUB {key}"))?.ends_with(" :1"));
    while !ends.load(SeqCst) {
        let at = count.load(SeqCst);
        let commands = format!(
            "INCR {key}\nMULTI\nINCR {key}\nINCR {key}\nPUBLISH {key} {at}\nEXEC\nGET {key}\n"
        );
        let replies = pipeline(&mut client, &commands, 7)?.join(" ");
        let (last, message) = ((at + 3).to_string(), subscriber.reply()?);
        let expected = format!(
            ":{} +OK +QUEUED +QUEUED +QUEUED *3 :{} :{last} :1 ${} {last}",
            at + 1,
            at + 2,
            last.len()
        );
        ensure!(message.ends_with(&format!(" {at}")), "{key}: {message}, and not {at}");
        ensure!(replies == expected, "{key}: {replies}, and not {expected}");
        count.store(at + 3, SeqCst);
    }
    Ok(())
}

/// Kills the leader while the clients of the two other nodes write, and starts it again afterwards.
fn kill_leader(cluster: &mut Cluster, ports: &[u16], clients: usize, name: usize) -> Result<()> {
    let leader = leader_of(cluster)?;
    let [mut popping, mut reading] = connect([ports[(leader + 1) % 3]; 2])?;
    popping.send("BLPOP jobs 0\n")?;
    reading.send("XREAD BLOCK 0 STREAMS events $\n")?;
    await_info(ports[(leader + 1) % 3], "blocked_clients:2")?;
    let (ends, counts) =
        (&AtomicBool::new(false), Vec::from_iter((0..clients).map(|_| AtomicU64::new(0))));
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(counts.iter().enumerate().map(|(client, count)| {
            let ports = [client, client + 1].map(|it| ports[(leader + 1 + it % 2) % 3]);
            scope.spawn(move || count_up(ports, &format!("{name}:{client}"), count, ends))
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
    expect(&mut reader, &[("RPUSH jobs job", ":1"), ("XADD events * field event", "$")])?;
    assert_eq!(popping.reply()?, "*2 $4 jobs $3 job");
    assert!(reading.reply()?.ends_with("$5 event"));
    for (client, count) in counts.iter().enumerate() {
        assert_eq!(
            reader.call(&format!("INCRBY {name}:{client} 0"))?,
            format!(":{}", count.load(SeqCst))
        );
    }
    Ok(())
}

/// Each push races with the wait that follows an empty pop.
fn no_wake_up_is_lost(ports: &[u16]) -> Result<()> {
    for node in 0..3 {
        let [mut popping, mut pushing] = connect([ports[node], ports[(node + 1) % 3]])?;
        for _ in 0..20 {
            // The timeout passes before the connection would renew its wait.
            popping.send("BLPOP race 4\n")?;
            assert_eq!(pushing.call("RPUSH race job")?, ":1");
            assert_eq!(popping.reply()?, "*2 $4 race $3 job");
        }
    }
    Ok(())
}

/// Continues a scan through one node, and returns the next cursor.
fn scan(port: u16, cursor: &str, found: &mut BTreeSet<String>) -> Result<String> {
    let reply = connect([port])?[0].call(&format!("SCAN {cursor} MATCH scanned* COUNT 10"))?;
    found.extend(reply.split(' ').filter(|word| word.starts_with("scanned")).map(String::from));
    Ok(reply.split(' ').nth(2).context("no cursor")?.into())
}

#[test]
fn every_node_serves_both_protocols_and_the_death_of_the_leader_is_only_a_pause() -> Result<()> {
    let (mut cluster, ports) = start_three()?;
    for (node, port) in ports.iter().enumerate() {
        let [mut old, mut client] = connect([*port; 2])?;
        client.call("HELLO 3")?;
        expect(&mut old, &[("INCR visits", &format!(":{}", node + 1)), ("GET nothing", "$-1")])?;
        assert_eq!(client.call("MGET visits nothing")?, format!("*2 $1 {} _", node + 1));
        assert_eq!(client.call("WAIT 1 0")?, ":1");
    }
    no_wake_up_is_lost(&ports)?;
    let pairs = String::from_iter((0..100).map(|key| format!(" scanned{key} v")));
    connect([ports[0]])?[0].call(&format!("MSET{pairs}"))?;
    let mut found = BTreeSet::new();
    let mut cursor = scan(ports[0], "0", &mut found)?;
    kill_leader(&mut cluster, &ports, 8, 0)?;
    for port in ports.iter().cycle().take(50) {
        if cursor != "0" {
            cursor = scan(*port, &cursor, &mut found)?;
        }
    }
    assert_eq!((cursor.as_str(), found.len()), ("0", 100));

    cluster.kill_all()?;
    cluster.start_all()?;
    ports.iter().try_for_each(|port| expect(&mut connect([*port])?[0], &[("GET visits", "$1 3")]))
}

#[test]
#[ignore = "slow: a node retries for 30 s"]
fn slow_a_node_without_a_majority_keeps_its_clients_for_a_while_and_then_answers_loading()
-> Result<()> {
    let (mut cluster, ports) = start_three()?;
    let [mut writer, mut timed, mut blocked, mut subscriber] = connect([ports[0]; 4])?;
    subscriber.call("SUBSCRIBE news")?;
    blocked.send("BLPOP jobs 0\n")?;
    timed.send("BLPOP jobs 16\n")?;
    await_info(ports[0], "blocked_clients:2")?;
    let began = Instant::now();
    (1..3).try_for_each(|node| cluster.kill(node))?;
    assert_eq!(timed.reply()?, "*-1");
    assert!(began.elapsed() < Duration::from_secs(17));
    // Other nodes would no longer count this subscriber.
    subscriber.await_close()?;
    cluster.start_node(1)?;
    let [mut subscriber] = connect([ports[0]])?;
    subscriber.call("SUBSCRIBE news")?;
    expect(&mut writer, &[("PUBLISH news back", ":1"), ("RPUSH jobs job", ":1")])?;
    assert_eq!(subscriber.reply()?, "*3 $7 message $4 news $4 back");
    assert_eq!(blocked.reply()?, "*2 $4 jobs $3 job");

    blocked.send("BLPOP jobs 0\n")?;
    await_info(ports[0], "blocked_clients:1")?;
    cluster.kill(1)?;
    wait_until("the loss of the leader", TIMEOUT, || {
        Ok(cluster.document(0, "/v1/cluster")?["shards"][0]["leader"].is_null().then_some(()))
    })?;
    writer.send("INCR count\n")?;
    for client in [&mut writer, &mut blocked] {
        assert_begins(&client.reply()?, "-LOADING ");
        client.await_close()?;
    }
    subscriber.await_close()
}
