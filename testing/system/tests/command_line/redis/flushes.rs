//! `FLUSHDB` beside writers, with a kill of the leader in the middle.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use ringfort_testkit::{Cluster, RedisClient, free_ports, node_id, wait_until};

use super::support::{TIMEOUT, expect, listening, send_script};

const MILLION: u64 = 1_000_000;
const WRITERS: usize = 3;
const KEYS_OF_A_SCRIPT: u64 = 10_000;

/// One block of a writer. The block increments a counter, sets a key before and a key after the loaded keys, and counts the database.
#[derive(Debug)]
struct Write {
    sent: Instant,
    answered: Instant,
    count: u64,
    size: u64,
}

#[test]
fn a_flush_beside_writers_is_strictly_serializable_through_a_kill() -> Result<()> {
    flush_through_a_kill("lsm", 50_000)
}

#[test]
#[ignore = "slow: loads and flushes a million keys with each engine"]
fn slow_a_flush_of_a_million_keys_is_strictly_serializable_through_a_kill() -> Result<()> {
    ["memory", "lsm"].into_iter().try_for_each(|engine| flush_through_a_kill(engine, MILLION))
}

fn flush_through_a_kill(engine: &str, keys: u64) -> Result<()> {
    let ports = free_ports(3)?;
    let mut cluster = Cluster::start(3, 3, |node, options| {
        let options = listening(options.with_production_sizes(), ports[node]);
        options.set("cluster.shards", "1").set("storage.engine", engine)
    })?;
    cluster.await_feature_level()?;
    load(&mut connect(ports[0])?, keys)?;
    let leaders = cluster.await_agreement()?;
    let leader = (0..3).find(|node| leaders[&0].0 == node_id(*node)).context("no leader")?;
    let port_of = |client: usize| ports[(leader + 1 + client % 2) % 3];
    let (stops, done) = (AtomicBool::new(false), AtomicU64::new(0));
    let await_writes = || {
        let wanted = done.load(SeqCst) + 10 * WRITERS as u64;
        wait_until("writes", TIMEOUT, || Ok((done.load(SeqCst) >= wanted).then_some(())))
    };
    let mut flush = || -> Result<(Instant, Instant)> {
        await_writes()?;
        let sent = Instant::now();
        let mut flusher = connect(port_of(0))?;
        let reply = std::thread::spawn(move || (flusher.call("FLUSHDB"), Instant::now()));
        // A stale read misses every key from the commit on.
        let loaded = "/v1/kv/%7Bredis0%7D/key:0?consistency=stale";
        let mut http = cluster.node(leader).client();
        let deadline = sent + TIMEOUT;
        while http.get(loaded)?.status != 404 {
            ensure!(Instant::now() < deadline, "the flush is not committed");
        }
        cluster.kill(leader)?;
        let killed = Instant::now();
        let (reply, answered) = reply.join().expect("the flusher does not panic");
        ensure!(reply? == "+OK");
        println!(
            "{engine}: killed after {:?}, answered after {:?}",
            killed - sent,
            answered - sent
        );
        // On a busy machine, a small flush can end before the kill.
        ensure!(killed < answered || keys < MILLION, "the kill has missed the flush");
        await_writes().map(|()| (sent, answered))
    };
    let (times, writes) = std::thread::scope(|scope| {
        let (stops, done) = (&stops, &done);
        let writers = Vec::from_iter((0..WRITERS).map(|writer| {
            let port = port_of(writer);
            scope.spawn(move || write(port, writer, stops, done))
        }));
        let times = flush();
        stops.store(true, SeqCst);
        let writes = writers.into_iter().map(|writer| writer.join().expect("no writer panics"));
        (times, writes.collect::<Result<Vec<_>>>())
    });
    let later = check(Vec::from_iter(writes?.into_iter().flatten()), keys, times?);
    cluster.start_node(leader)?;
    let size = connect(ports[leader])?.call("DBSIZE")?;
    assert_eq!(size, format!(":{}", 1 + 2 * later));
    Ok(())
}

fn connect(port: u16) -> Result<RedisClient> {
    RedisClient::connect_to((Ipv4Addr::LOCALHOST, port).into(), None, 4 * TIMEOUT)
}

fn load(client: &mut RedisClient, keys: u64) -> Result<()> {
    for part in 0..keys / KEYS_OF_A_SCRIPT {
        let (first, last) = (part * KEYS_OF_A_SCRIPT, (part + 1) * KEYS_OF_A_SCRIPT - 1);
        send_script(
            client,
            &format!("for i = {first}, {last} do redis.call('set', 'key:' .. i, i) end return 1"),
        )?;
        assert_eq!(client.reply()?, ":1");
    }
    Ok(())
}

/// Writes until `stops` is set. No command may fail.
fn write(port: u16, writer: usize, stops: &AtomicBool, done: &AtomicU64) -> Result<Vec<Write>> {
    let (mut client, mut writes) = (connect(port)?, Vec::new());
    while !stops.load(SeqCst) {
        let set = format!("MSET a:{writer}:{0} 1 z:{writer}:{0} 1", writes.len());
        let block =
            [("MULTI", "+OK"), ("INCR count", "+QUEUED"), (&set, "+QUEUED"), ("DBSIZE", "+QUEUED")];
        expect(&mut client, &block)?;
        let (sent, reply) = (Instant::now(), client.call("EXEC")?);
        let numbers = reply.strip_prefix("*3 :").and_then(|rest| rest.split_once(" +OK :"));
        let (count, size) = numbers.with_context(|| format!("the reply is {reply}"))?;
        writes.push(Write {
            sent,
            answered: Instant::now(),
            count: count.parse()?,
            size: size.parse()?,
        });
        done.fetch_add(1, SeqCst);
    }
    Ok(writes)
}

/// Checks that one serial order explains all replies, and agrees with their times. Returns the number of writes after the flush.
fn check(mut writes: Vec<Write>, keys: u64, (sent, answered): (Instant, Instant)) -> u64 {
    let is_later = |write: &Write| write.size == 1 + 2 * write.count;
    writes.sort_by_key(|write| (is_later(write), write.count));
    let (earlier, later) = writes.split_at(writes.partition_point(|write| !is_later(write)));
    assert!(!earlier.is_empty() && !later.is_empty());
    for (writes, loaded) in [(earlier, keys), (later, 0)] {
        for (count, write) in (1..).zip(writes) {
            assert_eq!((write.count, write.size), (count, loaded + 1 + 2 * count));
        }
    }
    let times = |write: &Write| (write.sent, write.answered);
    let order = earlier.iter().map(times).chain([(sent, answered)]).chain(later.iter().map(times));
    let mut last_sent = earlier[0].sent;
    for (position, (sent, answered)) in order.enumerate() {
        last_sent = last_sent.max(sent);
        assert!(last_sent <= answered, "command {position} had ended before an earlier one began");
    }
    later.len() as u64
}
