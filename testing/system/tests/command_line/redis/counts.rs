//! Three nodes count their subscribers, connections and replicas like one server.

use std::time::{Duration, Instant};

use anyhow::Result;
use ringfort_testkit::{Cluster, RedisClient, free_ports, wait_until};

use super::support::{TIMEOUT, assert_begins, connect, expect, listening, start_three};

#[test]
fn every_node_counts_the_subscribers_and_connections_of_all_nodes() -> Result<()> {
    let (_cluster, ports) = start_three()?;
    let [mut first, mut second, mut asking] = connect([ports[0], ports[1], ports[2]])?;
    expect(&mut first, &[("CLIENT SETNAME first", "+OK"), ("HELLO 3", "%7")])?;
    // As portalocker does: each contender subscribes, and then counts.
    for round in 0..20 {
        first.call(&format!("SUBSCRIBE lock{round}"))?;
        let counted = asking.call(&format!("PUBSUB NUMSUB lock{round}"))?;
        assert!(counted.ends_with(" :1"), "{counted}");
        first.call(&format!("UNSUBSCRIBE lock{round}"))?;
        assert_eq!(asking.call("PUBSUB CHANNELS")?, "*0");
    }
    let second_id = second.call("CLIENT ID")?;
    first.call("SUBSCRIBE news")?;
    expect(&mut second, &[("SUBSCRIBE news", "*3"), ("PSUBSCRIBE n*", "*3")])?;
    expect(
        &mut asking,
        &[
            ("PUBSUB NUMSUB news", "*2 $4 news :2"),
            ("PUBSUB CHANNELS", "*1 $4 news"),
            ("PUBSUB NUMPAT", ":1"),
            ("PUBLISH news 1", ":3"),
        ],
    )?;
    assert_eq!(first.reply()?, ">3 $7 message $4 news $1 1");

    // Shard channels have names of their own, which no pattern matches.
    expect(&mut first, &[("SSUBSCRIBE news", ">3 $10 ssubscribe $4 news :1")])?;
    expect(
        &mut asking,
        &[
            ("PUBSUB SHARDNUMSUB news", "*2 $4 news :1"),
            ("PUBSUB SHARDCHANNELS", "*1 $4 news"),
            ("SPUBLISH news 2", ":1"),
            ("PUBLISH news 3", ":3"),
        ],
    )?;
    assert_eq!(first.reply()?, ">3 $8 smessage $4 news $1 2");
    assert_eq!(first.reply()?, ">3 $7 message $4 news $1 3");
    expect(&mut first, &[("SUNSUBSCRIBE", ">3 $12 sunsubscribe $4 news :0")])?;
    for last in ["1", "1", "3", "3"] {
        assert!(second.reply()?.ends_with(last));
    }

    assert_eq!(asking.call("CLIENT LIST")?.lines().count(), 3);
    let listed = asking.call("CLIENT LIST TYPE pubsub")?;
    let line = listed.lines().find(|line| line.contains(" name=first ")).unwrap();
    let address = line.split(' ').find_map(|field| field.strip_prefix("addr=")).unwrap();
    expect(
        &mut asking,
        &[
            ("CLIENT KILL TYPE pubsub", ":0"),
            (&format!("CLIENT KILL ID {} USER other", &second_id[1..]), ":0"),
            (&format!("CLIENT KILL ID {}", &second_id[1..]), ":1"),
            (&format!("CLIENT KILL {address}"), "+OK"),
            (&format!("CLIENT KILL {address}"), "-ERR No such client"),
        ],
    )?;
    first.await_close()?;
    wait_until("the end of the subscriptions", TIMEOUT, || {
        Ok((asking.call("PUBSUB CHANNELS")? == "*0").then_some(()))
    })
}

#[test]
fn a_list_of_connections_that_needs_several_messages_is_complete() -> Result<()> {
    let (_cluster, ports) = start_three()?;
    let long = "n".repeat(1024);
    let open = |_| {
        let [mut client] = connect([ports[0]])?;
        for field in ["SETNAME", "SETINFO lib-name", "SETINFO lib-ver"] {
            assert_eq!(client.call(&format!("CLIENT {field} {long}"))?, "+OK");
        }
        Ok(client)
    };
    let clients: Vec<RedisClient> = (0..400).map(open).collect::<Result<_>>()?;
    assert_eq!(connect([ports[1]])?[0].call("CLIENT LIST")?.lines().count(), clients.len() + 1);
    Ok(())
}

#[test]
fn the_subscribers_of_a_paused_node_count_until_that_node_has_to_close_them() -> Result<()> {
    let (mut cluster, ports) = start_three()?;
    let [mut holder, mut asking] = connect([ports[0], ports[1]])?;
    let id = holder.call("CLIENT ID")?;
    holder.call("SUBSCRIBE lock")?;
    cluster.node_mut(0).pause()?;
    assert_begins(&asking.call(&format!("CLIENT KILL ID {}", &id[1..]))?, "-ERR node ");
    assert_eq!(asking.call("PUBSUB NUMSUB lock")?, "*2 $4 lock :0");
    cluster.node_mut(0).resume()?;
    holder.await_close()?;
    connect([ports[0]])?[0]
        .call("SUBSCRIBE lock")
        .map(|reply| assert_begins(&reply, "*3 $9 subscribe"))
}

#[test]
fn wait_counts_a_replica_that_has_received_the_writes_after_joining() -> Result<()> {
    let ports = free_ports(2)?;
    let change = |node: usize, options| listening(options, ports[node]);
    let mut cluster = Cluster::prepare_growing(2, 2, change)?;
    cluster.start_node(0)?;
    let [mut client] = connect([ports[0]])?;
    expect(&mut client, &[("SET a 1", "+OK"), ("SELECT 1", "+OK"), ("SET b 1", "+OK")])?;
    expect(&mut client, &[("WAIT 1 10", ":0")])?;
    cluster.start_node(1)?;
    wait_until("the replica", TIMEOUT, || Ok((client.call("WAIT 1 10")? == ":1").then_some(())))
}

#[test]
fn wait_keeps_its_timeout_if_a_new_replica_is_silent() -> Result<()> {
    let ports = free_ports(2)?;
    let change = |node: usize, options| listening(options, ports[node]);
    let mut cluster = Cluster::prepare_growing(2, 2, change)?;
    cluster.start_node(0)?;
    let [mut client, mut other] = connect([ports[0], ports[0]])?;
    expect(&mut client, &[("SET a 1", "+OK")])?;
    expect(&mut other, &[("SET b 1", "+OK")])?;
    cluster.start_node(1)?;
    wait_until("the replica", TIMEOUT, || Ok((other.call("WAIT 1 10")? == ":1").then_some(())))?;
    cluster.node_mut(1).pause()?;
    let began = Instant::now();
    assert_eq!(client.call("WAIT 1 1000")?, ":0");
    let elapsed = began.elapsed();
    // Other requests may take five seconds.
    assert!(elapsed < Duration::from_secs(4), "{elapsed:?}");
    cluster.node_mut(1).resume()?;
    wait_until("the replica", TIMEOUT, || Ok((client.call("WAIT 1 10")? == ":1").then_some(())))
}
