//! Blocking commands on one node. `failover` has the cases with several nodes.

use std::time::{Duration, Instant};

use anyhow::Result;
use ringfort_testkit::RedisClient;

use super::support::{await_info, connect, expect, pipeline, start};

#[test]
fn a_blocked_command_ends_with_an_element_its_timeout_or_its_client() -> Result<()> {
    let (server, port) = start(|options| options)?;
    let [mut client] = connect([port])?;
    client.call("DEL empty")?;
    // A busy machine delays some replies, so only the quickest reply has an upper bound.
    let mut quickest = Duration::MAX;
    for _ in 0..10 {
        let began = Instant::now();
        assert_eq!(client.call("BLPOP empty 0.02")?, "*-1");
        quickest = quickest.min(began.elapsed());
    }
    assert!((20..200).contains(&quickest.as_millis()), "{quickest:?}");

    assert_eq!(client.call("BZPOPMIN empty 2")?, "*-1");
    let requests = &server.client().get("/v1/diagnostics")?.json()["requests"];
    let mut waits =
        requests["slowest"].as_array().unwrap().iter().filter(|it| it["operation"] != "del");
    assert!(waits.all(|it| it["duration_us"].as_u64() < Some(2_000_000)), "{requests}");

    let names = format!("{} ", "k".repeat(4000)).repeat(9);
    expect(&mut client, &[(&format!("BLPOP {names}0"), "-ERR the keys on which")])?;
    later_commands_wait(port)?;
    closed_connections_take_nothing(port)
}

fn later_commands_wait(port: u16) -> Result<()> {
    let [mut blocked, mut other] = connect([port; 2])?;
    blocked.send("BLPOP list 0\r\n")?;
    await_info(port, "blocked_clients:1")?;
    blocked.send("LLEN list\r\n")?;
    let listed = other.call("CLIENT LIST")?;
    assert!(
        listed.lines().any(|it| it.contains("flags=b") && it.contains("cmd=blpop")),
        "{listed}"
    );
    other.call("RPUSH list a b")?;
    assert_eq!(pipeline(&mut blocked, "", 2)?, ["*2 $4 list $1 a", ":1"]);
    Ok(())
}

/// The waits of both closed connections are still at the leader when the element arrives.
fn closed_connections_take_nothing(port: u16) -> Result<()> {
    let [mut leaving, mut flooding, mut staying, mut other] = connect([port; 4])?;
    for (count, client) in (1..).zip([&mut leaving, &mut flooding, &mut staying]) {
        client.send("BRPOP jobs 0\r\n")?;
        await_info(port, &format!("blocked_clients:{count}"))?;
    }
    drop(leaving);
    let command = RedisClient::encode(&format!("ECHO {}", "x".repeat(1 << 20)));
    assert!((0..64).any(|_| flooding.send(&command).is_err()));
    await_info(port, "blocked_clients:1")?;
    other.call("LPUSH jobs first second")?;
    assert_eq!(staying.reply()?, "*2 $4 jobs $5 first");
    expect(&mut other, &[("LRANGE jobs 0 -1", "*1 $6 second")])
}
