//! The order of a subscriber's messages and replies.

use anyhow::Result;
use ringfort_testkit::{Cluster, RedisClient, ServerOptions, free_ports, wait_until};

use super::support::{TIMEOUT, await_info, connect, expect, listening, metric, pipeline, start};

/// So many messages are still on their way when their block is answered.
const BURST: usize = 600;

#[test]
fn replies_keep_their_place_among_messages_and_delay_no_subscription() -> Result<()> {
    let ports = free_ports(3)?;
    let mut cluster = Cluster::start(3, 3, |node, options| {
        listening(options, ports[node]).set("server.workers", "2")
    })?;
    cluster.await_feature_level()?;
    for node in 0..3 {
        replies_follow_earlier_messages([ports[node], ports[(node + 1) % 3]], node)?;
    }
    subscriptions_pass_a_reply_that_waits(&mut cluster, ports[0])?;
    an_unavailable_shard_delays_a_reply_only_briefly(&mut cluster, ports[0])?;
    await_info(ports[0], "pubsub_clients:0")?;
    await_info(ports[0], "pubsub_channels:0")?;
    assert_eq!(metric(cluster.node(0), "ringfort_redis_subscriber_queued_bytes")?, 0);
    Ok(())
}

#[test]
fn the_pieces_of_a_large_reply_wait_until_a_former_subscriber_has_read_its_messages() -> Result<()>
{
    const BYTES: u64 = 8_000_000;
    let (server, port) = start(ServerOptions::with_production_sizes)?;
    let [mut subscriber, mut other] = connect([port; 2])?;
    let queued = || metric(&server, "ringfort_redis_subscriber_queued_bytes");
    let read = "MGET large large large";
    other.call(&format!("SETRANGE large {BYTES} x"))?;
    // A reply has pieces only from the newest feature level on.
    wait_until("long programs", TIMEOUT, || {
        Ok(other.call(read)?.starts_with("*3 ").then_some(()))
    })?;
    subscriber.call("SUBSCRIBE news")?;
    // The socket takes only a part of this message, so the mailbox outlasts the subscription.
    other.call(&format!("PUBLISH news {}", "m".repeat(usize::try_from(BYTES)?)))?;
    wait_until("the message", TIMEOUT, || Ok((queued()? > BYTES).then_some(())))?;
    expect(&mut other, &[("SLOWLOG RESET", "+OK")])?;
    subscriber.send(&format!("UNSUBSCRIBE\n{read}\n"))?;
    wait_until("the end of the read", TIMEOUT, || {
        Ok(other.call("SLOWLOG GET")?.contains("MGET").then_some(()))
    })?;
    // The subscriber's pieces could all have been fetched while another connection gets the same reply.
    let expected = other.call(read)?;
    assert!(queued()? < BYTES + BYTES / 10);
    let replies = pipeline(&mut subscriber, "", 3)?;
    assert!(replies[0].ends_with("mmm") && replies[1].ends_with(" :0") && replies[2] == expected);
    Ok(())
}

fn publish_burst(publisher: &mut RedisClient) -> Result<()> {
    let block = format!("MULTI\n{}EXEC\n", "PUBLISH news old\n".repeat(BURST));
    pipeline(publisher, &block, BURST + 2).map(drop)
}

fn replies_follow_earlier_messages(ports: [u16; 2], database: usize) -> Result<()> {
    let [mut subscriber, mut publisher] = connect(ports)?;
    publisher.call(&format!("SELECT {database}"))?;
    for (subscription, command, reply) in [
        ("SUBSCRIBE news", "PING\n", "*2 $4 pong $0 "),
        ("SUBSCRIBE news", "UNSUBSCRIBE\n", "*3 $11 unsubscribe $4 news :0"),
        ("PSUBSCRIBE n*", "PUNSUBSCRIBE n*\n", "*3 $12 punsubscribe $2 n* :0"),
        ("SUBSCRIBE news", "RESET\n", "+RESET"),
        ("SUBSCRIBE news", "QUIT\n", "+OK"),
    ] {
        subscriber.call(subscription)?;
        publish_burst(&mut publisher)?;
        subscriber.send(command)?;
        for number in 0..BURST {
            let next = subscriber.reply()?;
            assert!(next.ends_with(" old"), "{next} overtakes message {number}");
        }
        assert_eq!(subscriber.reply()?, reply);
    }
    subscriber.await_close()
}

/// Celery unsubscribes from one result and subscribes to the next result without reading any reply.
fn subscriptions_pass_a_reply_that_waits(cluster: &mut Cluster, port: u16) -> Result<()> {
    let [mut subscriber, mut publisher] = connect([port; 2])?;
    subscriber.call("SUBSCRIBE a")?;
    (1..3).try_for_each(|node| cluster.node_mut(node).pause())?;
    subscriber.send("UNSUBSCRIBE a\nSUBSCRIBE b\nPING\nSUBSCRIBE a\nPSUBSCRIBE c*\n")?;
    await_info(port, "pubsub_patterns:1")?;
    publisher.send("PUBLISH c 1\n")?;
    (1..3).try_for_each(|node| cluster.node_mut(node).resume())?;
    assert_eq!(publisher.reply()?, ":1");
    let expected = [
        "*3 $11 unsubscribe $1 a :0",
        "*3 $9 subscribe $1 b :1",
        "*2 $4 pong $0 ",
        "*3 $9 subscribe $1 a :2",
        "*3 $10 psubscribe $2 c* :3",
        "*4 $8 pmessage $2 c* $1 c $1 1",
    ];
    assert_eq!(pipeline(&mut subscriber, "", 6)?, expected);
    expect(&mut publisher, &[("PUBLISH a 2", ":1")])?;
    assert_eq!(subscriber.reply()?, "*3 $7 message $1 a $1 2");
    // Other commands wait, so a connection does not get its own later message.
    let replies = pipeline(&mut subscriber, "PUNSUBSCRIBE\nUNSUBSCRIBE\nPUBLISH a 3\n", 4)?;
    assert_eq!(replies[3], ":0");
    Ok(())
}

fn an_unavailable_shard_delays_a_reply_only_briefly(
    cluster: &mut Cluster,
    port: u16,
) -> Result<()> {
    let [mut subscriber] = connect([port])?;
    subscriber.call("SUBSCRIBE quiet")?;
    (1..3).try_for_each(|node| cluster.node_mut(node).pause())?;
    // A leader on this node answers until its lease has ended.
    let is_late = || cluster.node(0).log_text().contains("the messages of a shard are late");
    wait_until("a late shard", TIMEOUT, || {
        assert_eq!(subscriber.call("PING")?, "*2 $4 pong $0 ");
        Ok(is_late().then_some(()))
    })?;
    (1..3).try_for_each(|node| cluster.node_mut(node).resume())
}
