//! `CLIENT TRACKING` on real nodes.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use ringfort_request::redis::keys;
use ringfort_testkit::{MirroredPair, RedisClient, free_ports, wait_until};
use serde_json::json;

use super::import::Valkey;
use super::support::{
    TIMEOUT, assert_begins, await_info, connect, expect, listening, load_function, metric,
    pipeline, send_script, start, start_three,
};
use crate::command_line::backup::support::Shell;

const ALL_KEYS: &str = ">2 $10 invalidate _";

/// Each line has the number of a connection, and a command. `@` stands for the id of connection 2.
const COMPARED: &str = include_str!("tracking.txt");

fn invalidation(key: &str) -> String {
    format!(">2 $10 invalidate *1 ${} {key}", key.len())
}

fn tracking(port: u16, options: &str) -> Result<RedisClient> {
    let [mut client] = connect([port])?;
    expect(&mut client, &[("HELLO 3", "%7"), (&format!("CLIENT TRACKING {options}"), "+OK")])?;
    Ok(client)
}

fn figure(client: &mut RedisClient, name: &str) -> Result<u64> {
    let info = client.call("INFO clients memory stats")?;
    let value = info.lines().find_map(|line| line.strip_prefix(name)?[1..].parse().ok());
    value.with_context(|| format!("INFO lacks {name}"))
}

/// Everything that arrives before the reply to `PING`.
fn pushes(client: &mut RedisClient) -> Result<Vec<String>> {
    client.send("PING end\r\n")?;
    let replies = std::iter::repeat_with(|| client.reply());
    replies.take_while(|reply| !reply.as_ref().is_ok_and(|it| it.ends_with("$3 end"))).collect()
}

/// What three connections get for each line. Redis sends the invalidation of a connection's own write after the reply.
fn transcript(port: u16) -> Result<Vec<String>> {
    let mut clients = connect([port; 3])?;
    let id = clients[2].call("CLIENT ID")?.split_off(1);
    let mut lines = Vec::new();
    for line in COMPARED.lines() {
        let (number, command) =
            (usize::from(line.as_bytes()[0] - b'0'), line[2..].replace('@', &id));
        clients[number].send(&format!("{}\r\n", command.replace(';', "\r\n")))?;
        for number in [number, (number + 1) % 3, (number + 2) % 3] {
            let mut all = pushes(&mut clients[number])?;
            all.retain(|reply| !reply.starts_with("%7"));
            all.sort();
            lines.push(format!("{line}: {number} gets {all:?}").replace(&format!(":{id}"), ":@"));
        }
    }
    Ok(lines)
}

#[test]
#[ignore = "needs valkey-server"]
fn the_replies_and_invalidations_are_those_of_valkey() -> Result<()> {
    let ((_server, port), home) = (start(|options| options)?, tempfile::tempdir()?);
    let valkey = Valkey::start_in(home.path(), "");
    load_function(&mut connect([port])?[0], "1")?;
    let pairs = transcript(port)?.into_iter().zip(transcript(valkey.port)?);
    let differences = Vec::from_iter(pairs.filter(|(own, other)| own != other));
    assert!(differences.is_empty(), "{differences:#?}");
    Ok(())
}

#[test]
fn every_kind_of_change_invalidates_and_a_reply_follows_the_invalidations_of_its_write()
-> Result<()> {
    let (server, port) = start(|options| options.set("server.workers", "2"))?;
    let ([mut writer], mut reader) = (connect([port])?, tracking(port, "ON")?);
    load_function(&mut writer, "redis.call('get','computed')")?;
    for round in 0..100 {
        reader.call("GET k")?;
        writer.call(&format!("SET k {round}"))?;
        assert_eq!(pushes(&mut reader)?, [invalidation("k")]);
    }
    reader.call("GET k")?;
    assert_eq!((reader.call("DEL k")?, reader.reply()?), (invalidation("k"), ":1".into()));
    for (read, write, key) in [
        ("FCALL probe 0", "SET computed 1", "computed"),
        ("GET copy", "COPY computed copy", "copy"),
        ("GET copy", "FLUSHALL", "copy"),
    ] {
        reader.call(read)?;
        writer.call(write)?;
        assert_eq!(pushes(&mut reader)?, [invalidation(key)], "{write}");
    }
    for (write, key) in [("SET lease 1 PX 300", "lease"), ("HSETEX h PX 300 FIELDS 1 f 1", "h")] {
        reader.call(&format!("EXISTS {key}"))?;
        writer.call(write)?;
        assert_eq!(reader.reply()?, invalidation(key));
        // On a slow machine, the key may have expired already.
        if reader.call(&format!("EXISTS {key}"))? == ":1" {
            assert_eq!(reader.reply()?, invalidation(key));
        }
    }
    pushes(&mut reader)?;
    pipeline(&mut reader, "GET native\r\nBLPOP jobs 0\r\n", 1)?;
    server.client().put("%7Bredis0%7D%2Fnative", b"1")?;
    assert_eq!(reader.reply()?, invalidation("native"));
    assert!(writer.call("CLIENT LIST")?.contains(" flags=bt "));
    assert_eq!(metric(&server, "ringfort_redis_tracking_connections")?, 1);
    writer.call("RPUSH jobs 1")?;
    reader.reply()?;
    expect(&mut reader, &[("RESET", "+RESET"), ("CLIENT GETREDIR", ":-1")])?;
    assert_eq!(metric(&server, "ringfort_redis_tracking_bytes")? >> 10, 0);
    Ok(())
}

#[test]
fn the_answer_to_a_write_of_the_key_api_follows_its_invalidations() -> Result<()> {
    let (server, port) = start(|options| options.set("server.workers", "2"))?;
    // The highest shard of a transaction answers it, while the other shards still have their locks.
    let database = (0..keys::DATABASES).find(|it| keys::shard_of(*it, 2).0 == 0);
    let database = database.context("the first shard has no database")?;
    let (mut reader, mut http) = (tracking(port, "ON")?, server.client());
    reader.call(&format!("SELECT {database}"))?;
    let key = format!("{{redis{database}}}/k");
    let path = format!("/v1/kv/%7Bredis{database}%7D%2Fk");
    let names = (0..16).map(|it| format!("other{it}")).chain([key.clone()]);
    let puts = Vec::from_iter(names.map(|key| json!({ "op": "put", "key": key, "value": "1" })));
    let writes = [
        ("PUT", &*path, json!(1)),
        ("DELETE", &*path, json!(null)),
        ("POST", "/v1/batch", json!({ "ops": puts })),
        ("POST", "/v1/txn", json!({ "ops": puts })),
        ("POST", "/v1/delete", json!({ "prefix": key })),
    ];
    for (method, target, body) in writes.iter().cycle().take(200) {
        reader.call("GET k")?;
        let response = match body.is_null() {
            true => http.call(method, target)?,
            false => http.send_json(method, target, &body.to_string())?,
        };
        assert!(response.status < 300, "{}", response.text());
        assert_eq!(pushes(&mut reader)?, [invalidation("k")], "{method} {target}");
    }
    Ok(())
}

#[test]
fn a_restore_and_an_eviction_invalidate() -> Result<()> {
    let ((server, port), home) = (start(|options| options)?, tempfile::tempdir()?);
    let shell = Shell::new(home.path(), vec![server.port()]);
    let ([mut writer], mut reader) = (connect([port])?, tracking(port, "ON")?);
    let await_invalidation = |reader: &mut RedisClient| {
        let push = reader.reply()?;
        anyhow::ensure!(push == ALL_KEYS || push == invalidation("k"), "{push}");
        pushes(reader).map(drop)
    };
    load_function(&mut writer, "1")?;
    writer.call("SET k old")?;
    shell.ok("backup create b.rfb");
    writer.call("SET k new")?;
    expect(&mut reader, &[("GET k", "$3 new")])?;
    shell.ok("backup restore b.rfb --prefix {redis0} --replace --yes");
    await_invalidation(&mut reader)?;

    wait_until("a read that stays valid", TIMEOUT, || {
        let is_restored = reader.call("GET k")? == "$3 old";
        Ok((pushes(&mut reader)?.is_empty() && is_restored).then_some(()))
    })?;
    shell.ok("quota set pages --redis 0 --limit 1MiB --evict --yes");
    // A read of the key would protect it from eviction.
    let mut numbers = 0..;
    wait_until("the eviction", TIMEOUT, || {
        for number in numbers.by_ref().take(50) {
            writer.call(&format!("SET {number} {}", "x".repeat(4000)))?;
        }
        Ok((writer.call("KEYS k")? == "*0").then_some(()))
    })?;
    await_invalidation(&mut reader)
}

#[test]
fn an_invalidation_waits_for_the_end_of_a_large_reply_and_delays_no_writer() -> Result<()> {
    let (_server, port) = start(|options| options)?;
    let ([mut writer], mut reader) = (connect([port])?, tracking(port, "ON")?);
    load_function(&mut writer, "1")?;
    expect(&mut writer, &[("SETRANGE large 999999 x", ":1000000")])?;
    reader.call("GET k")?;
    send_script(
        &mut reader,
        "local all = {} for i = 1, 40 do all[i] = redis.call('get', 'large') end return all",
    )?;
    wait_until("the first piece", TIMEOUT, || {
        Ok((figure(&mut writer, "total_net_output_bytes")? > 1_000_000).then_some(()))
    })?;
    expect(&mut writer, &[("MSET k 1 large 1", "+OK")])?;
    assert_eq!(reader.reply()?.len(), "*40".len() + 40 * " $1000000 ".len() + 40_000_000);
    assert_eq!(pushes(&mut reader)?, ["k", "large"].map(invalidation));
    Ok(())
}

#[test]
fn a_client_may_send_a_whole_pipeline_before_it_reads_its_invalidations() -> Result<()> {
    let (_server, port) = start(|options| options)?;
    let mut client = tracking(port, "ON BCAST")?;
    let value = "v".repeat(8000);
    let commands = (0..2000).map(|it| RedisClient::encode(&format!("SET {it:01000} {value}")));
    client.send(&String::from_iter(commands))?;
    assert_eq!(pushes(&mut client)?.iter().filter(|it| *it == "+OK").count(), 2000);
    Ok(())
}

#[test]
fn a_write_through_another_node_invalidates_and_a_node_without_a_majority_invalidates_everything()
-> Result<()> {
    let (mut cluster, ports) = start_three()?;
    let ([mut writer], mut reader) = (connect([ports[1]])?, tracking(ports[0], "ON")?);
    let redirect = format!("CLIENT TRACKING ON REDIRECT {}", &writer.call("CLIENT ID")?[1..]);
    assert_begins(
        &reader.call(&redirect)?,
        "-ERR The client ID you want redirect to does not exist on this node",
    );
    reader.call("MGET k kept")?;
    writer.call("SET k 1")?;
    assert_eq!(reader.reply()?, invalidation("k"));
    cluster.kill(1)?;
    cluster.kill(2)?;
    assert_eq!(reader.reply()?, ALL_KEYS);
    Ok(())
}

#[test]
fn a_mirror_refuses_tracked_reads_and_tracks_the_same_connections_after_its_promotion() -> Result<()>
{
    // The options of each node are changed twice.
    let (ports, calls) = (free_ports(2)?, Cell::new(0));
    let pair = MirroredPair::start(1, Duration::ZERO, |options| {
        listening(options, ports[calls.replace(calls.get() + 1) / 2])
    })?;
    let shell = Shell::new(pair.clusters[1].node(0).home(), pair.clusters[1].ports());
    await_info(ports[1], "role:slave")?;
    let [mut east, mut west] = connect([ports[0], ports[1]])?;
    let (mut reader, mut listener) = (tracking(ports[1], "ON")?, tracking(ports[1], "ON BCAST")?);
    expect(&mut reader, &[("GET k", "-READONLY ")])?;
    expect(&mut east, &[("SET k east", "+OK")])?;
    shell.catches_up();
    // A mirror serves no history, so its nodes keep invalidating everything.
    pushes(&mut listener)?;
    assert_eq!(listener.reply()?, ALL_KEYS);

    shell.ok("mirror promote --accept-loss");
    wait_until("a read that stays valid", TIMEOUT, || {
        reader.send("GET k\r\n")?;
        // The invalidation of a read can follow the reply to a `PING` of the same pipeline.
        let all = [pushes(&mut reader)?, pushes(&mut reader)?].concat();
        Ok((all == ["$4 east"]).then_some(()))
    })?;
    pushes(&mut listener)?;
    expect(&mut west, &[("SET k west", "+OK")])?;
    assert_eq!(pushes(&mut reader)?, [invalidation("k")]);
    assert_eq!(pushes(&mut listener)?, [invalidation("k")]);
    Ok(())
}

#[test]
#[ignore = "slow: 10,000 connections"]
fn slow_ten_thousand_connections_fit_into_the_memory_and_are_invalidated_quickly() -> Result<()> {
    const LIMIT: u64 = 768 << 20;
    let (server, port) = start(|options| {
        let options = options.with_production_sizes().set("limits.connections", "11000");
        options.set("limits.memory_bytes", &LIMIT.to_string()).set("server.workers", "1")
    })?;
    let ([mut writer], mut readers, mut times) = (connect([port])?, Vec::new(), Vec::new());
    // The listeners share the open files, so 10,000 connections need a limit of about 26,000.
    let count = 10_000.min(figure(&mut writer, "maxclients")? - 1);
    for number in 0..count {
        let mut reader = tracking(port, "ON")?;
        let names = String::from_iter((0..20).map(|it| format!(" {number}:{it}")));
        reader.call(&format!("MGET{names}"))?;
        readers.push(reader);
    }
    for (number, reader) in readers.iter_mut().enumerate().step_by(20) {
        let began = Instant::now();
        writer.send(&format!("SET {number}:0 1\r\n"))?;
        assert_eq!(reader.reply()?, invalidation(&format!("{number}:0")));
        times.push(began.elapsed());
        writer.reply()?;
    }
    times.sort();
    let (median, peak) = (times[times.len() / 2], figure(&mut writer, "used_memory_peak")?);
    let table = metric(&server, "ringfort_redis_tracking_bytes")?;
    println!("{count} connections: median {median:?}, peak {peak} bytes, table {table} bytes");
    assert!(median < Duration::from_millis(10) && peak < LIMIT);
    Ok(())
}
