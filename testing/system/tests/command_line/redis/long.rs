//! Long programs on real nodes: what operators see of them, and their copies in mirrors and backups.

use std::net::Ipv4Addr;
use std::time::Instant;

use anyhow::{Context, Result};
use ringfort_testkit::{RedisClient, free_ports, node_id, wait_until};

use super::database::Database;
use super::support::{
    TIMEOUT, assert_begins, await_info, connect, expect, listening, metric, send_script, start,
    start_three,
};
use crate::command_line::backup::support::{Shell, cluster, until};
use crate::command_line::mirror::support::Pair;

#[test]
fn an_endless_script_holds_only_its_database_until_an_operator_kills_it() -> Result<()> {
    let (nodes, ports) = start_three()?;
    let [mut runner, mut waiter, mut operator] = connect([ports[0], ports[1], ports[2]])?;
    let shell = Shell::new(nodes.node(0).home(), nodes.ports());
    expect(&mut runner, &[("SET known 1", "+OK")])?;
    let counted = |database: u8| format!("db{database}:keys=1,expires=0,avg_ttl=0");
    await_info(ports[2], &counted(0))?;
    let digest =
        runner.call("SCRIPT LOAD redis.call('incr',KEYS[1])while(true)do\tend")?.split_off(4);
    runner.send(&format!("EVALSHA {digest} 1 counter\r\n"))?;
    let evidence = format!("evalsha {digest}, and its first key is");
    until("the doctor's finding", || shell.run("doctor -o json").text().contains(&evidence));
    let held = r#"ringfort_redis_database_held_seconds{database="0",command="evalsha"}"#;
    until("the metric", || {
        (0..3).any(|it| nodes.node(it).client().get("/metrics").unwrap().text().contains(held))
    });
    shell.ok("kv put other value");
    expect(
        &mut operator,
        &[("SELECT 1", "+OK"), ("INCR counter", ":1"), ("SCRIPT KILL", "-NOTBUSY")],
    )?;
    let began = Instant::now();
    let refused = Database::of(&shell, 0).send("INCR counter").json();
    assert_eq!([&refused["cause"], &refused["outcome"]], ["database_busy", "not_applied"]);
    assert!(began.elapsed().as_secs() >= 4, "a block over HTTP waits until its timeout");
    await_info(ports[2], &counted(1))?;
    assert!(operator.call("INFO")?.contains(&counted(0)));
    send_script(
        &mut operator,
        "for i = 1, 20000 do redis.call('incr', i) end return redis.call('dbsize')",
    )?;
    assert_eq!(operator.reply()?, ":20001");

    waiter.send("INCR counter\r\n")?;
    expect(&mut operator, &[("SELECT 0", "+OK"), ("SCRIPT KILL", "+OK")])?;
    assert_begins(&runner.reply()?, "-ERR Script killed");
    assert_eq!(waiter.reply()?, ":1");
    let slow = runner.call("SLOWLOG GET")?;
    assert!(slow.contains("EVALSHA"), "{slow}");
    let slow = shell.ok("requests --slow");
    assert!(slow.text().contains("a long Redis program"), "{}", slow.text());
    let diagnostics = nodes.node(0).client().get("/v1/diagnostics")?.text();
    assert!(diagnostics.contains(r#""operation":"evalsha""#), "{diagnostics}");
    Ok(())
}

#[test]
fn a_block_over_http_that_is_killed_gets_a_conflict() -> Result<()> {
    let (server, port) = start(ringfort_testkit::ServerOptions::with_production_sizes)?;
    let ([mut client], database) = (connect([port])?, Database { port: server.port(), number: 0 });
    expect(&mut client, &[("SETBIT bits 8000000 1", ":0")])?;
    let block = std::thread::spawn(move || database.send(&"BITCOUNT bits\n".repeat(20_000)));
    until("the kill", || block.is_finished() || client.call("SCRIPT KILL").unwrap() == "+OK");
    assert_eq!(block.join().unwrap().json()["code"], "conflict");
    Ok(())
}

#[test]
fn each_error_of_a_limit_names_its_setting() -> Result<()> {
    for (setting, value, script) in [
        ("limits.redis_program_time", "100ms", "redis.call('set', 0, 0) while true do end"),
        (
            "limits.redis_program_bytes",
            "64MiB",
            "for i = 1, 99 do redis.call('setrange', i, 1e6, 0) end",
        ),
    ] {
        let (server, port) = start(|options| options.set(setting, value))?;
        let [mut client] = connect([port])?;
        send_script(&mut client, script)?;
        let reply = client.reply()?;
        assert!(reply.contains(&format!("raise {setting}")), "{reply}");
        if setting == "limits.redis_program_time" {
            expect(&mut client, &[("SLOWLOG LEN", ":1")])?;
        }
        expect(&mut client, &[("DBSIZE", ":0")])?;
        assert_eq!(metric(&server, "ringfort_redis_long_program_failures_total")?, 1);
    }
    Ok(())
}

#[test]
fn a_script_commits_once_through_a_kill_and_is_whole_in_a_mirror_and_a_backup() -> Result<()> {
    commit_through_a_kill("lsm", 20, "8MiB")
}

#[test]
#[ignore = "slow: writes several gigabytes"]
fn slow_a_script_commits_300_mb_through_a_kill() -> Result<()> {
    ["memory", "lsm"]
        .into_iter()
        .try_for_each(|engine| commit_through_a_kill(engine, 300, "256MiB"))
}

/// The writes of the script exceed the limit of the history, and its reply exceeds that of a request.
fn commit_through_a_kill(engine: &str, megabytes: u64, history: &str) -> Result<()> {
    let (home, ports) = (tempfile::tempdir()?, free_ports(3)?);
    let mut east = cluster(3, |node, options| {
        let options =
            listening(options.with_production_sizes(), ports[node]).set("cluster.shards", "1");
        options
            .set("storage.engine", engine)
            .set("history.max_bytes", history)
            .set("server.workers", "1")
    });
    let west = cluster(1, |_, options| {
        options.with_production_sizes().set("cluster.shards", "1").set("storage.engine", engine)
    });
    let pair = Pair::start(home.path(), &east, &west);
    let backup = pair.east.spawn("backup create b --continuous --point-every 200ms");
    pair.east.next_point("b");
    let leaders = east.await_agreement()?;
    let leader = (0..3).find(|node| leaders[&0].0 == node_id(*node)).context("no leader")?;
    let address = (Ipv4Addr::LOCALHOST, ports[(leader + 1) % 3]).into();
    let (mut client, keys) =
        (RedisClient::connect_to(address, None, 4 * TIMEOUT)?, 100 * megabytes);
    let script = format!(
        "local reply, value = {{redis.call('incr', 'runs')}}, ('v'):rep(1e4)
        for i = 2, {keys} do redis.call('set', i, value) reply[math.min(i, 1800)] = value end return reply"
    );
    send_script(&mut client, &script)?;
    // A stale read sees the first piece, so the program is committed.
    let first = "/v1/kv/%7Bredis0%7D/10?consistency=stale";
    wait_until("the commit", TIMEOUT, || {
        Ok((east.node(leader).client().get(first)?.status == 200).then_some(()))
    })?;
    east.kill(leader)?;
    let expected = format!("*1800 :1{}", format!(" $10000 {}", "v".repeat(10_000)).repeat(1799));
    let reply = client.reply()?;
    assert!(reply == expected, "{reply:.300}");
    // An earlier start could take the leadership back, and a node gives up on a script that has lost two leaders.
    east.spawn(leader)?;
    east.await_ready(leader)?;
    expect(&mut client, &[("GET runs", "$1 1")])?;

    pair.west.catches_up();
    pair.east.next_point("b");
    drop(backup);
    assert_eq!(pair.east.backups("b").len(), 1, "the chain of the backup is not broken");
    pair.west.ok("mirror promote --accept-loss");
    pair.west.ok("backup restore b --prefix {redis0} --into {redis1}");
    for copy in ["{redis0}/", "{redis1}/"] {
        let count = pair.west.ok(&format!("kv count --prefix {copy}"));
        assert_eq!(count.text().trim(), keys.to_string());
        assert_eq!(pair.west.ok(&format!("kv get {copy}runs")).text().trim(), "1");
    }
    Ok(())
}
