//! Streams from the nodes of a cluster, through a router, to a gateway.

use std::error::Error;
use std::ops::Range;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ringfort_client::request::{Condition, Consistency, List, Operation};
use ringfort_client::{Client, Envelope, Gateway, GatewayScan};
use ringfort_testkit::{Cluster, Router, Server, wait_until};
use ringfort_types::{Code, Key};

use super::{TIMEOUT, builder};

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

fn key(number: u32) -> Key {
    Key::new(format!("{number:05}")).unwrap()
}

/// Puts keys with values of this size, or deletes them.
pub(super) async fn write(client: &Client, keys: Range<u32>, bytes: Option<usize>) -> Result {
    let value = bytes.map(|bytes| Bytes::from(vec![b'v'; bytes]));
    let operation = |key| match value.clone() {
        Some(value) => Operation::Put { key, value, ttl: None, condition: Condition::Always },
        None => Operation::Delete { key, condition: Condition::Always },
    };
    let operations: Vec<_> = keys.map(key).map(operation).collect();
    for batch in operations.chunks(((1 << 20) / bytes.unwrap_or(1)).min(1000)) {
        client.batch(batch, false, None).await?.into_iter().try_for_each(|done| done.map(drop))?;
    }
    Ok(())
}

pub(super) fn scan(gateway: &Gateway, keys_max: u64) -> GatewayScan<'_> {
    let (prefix, start, consistency) = (Bytes::new(), Bytes::new(), Consistency::Linearizable);
    let (end, after, limit, bytes_max, keys_only) = (None, None, 1000, 256 << 10, false);
    let list = List {
        prefix,
        start,
        end,
        after,
        limit,
        bytes_max,
        keys_only,
        reverse: false,
        of_streams: false,
        max_staleness: None,
        consistency,
    };
    gateway.scan(list, keys_max)
}

/// Reads a page, also while leaders are elected. Returns the numbers of its keys, and whether more follow.
async fn next(scan: &mut GatewayScan<'_>) -> Result<(Vec<u32>, bool)> {
    let begun = Instant::now();
    let page = loop {
        match scan.next(Envelope::new(TIMEOUT)).await {
            Err(refusal) if refusal.code == Code::Unavailable && begun.elapsed() < TIMEOUT => {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            result => break result?,
        }
    };
    let numbers =
        page.items.iter().map(|item| String::from_utf8_lossy(item.key.as_bytes()).parse());
    Ok((numbers.collect::<std::result::Result<_, _>>()?, page.more))
}

pub(super) async fn rest(scan: &mut GatewayScan<'_>) -> Result<Vec<u32>> {
    let mut all = Vec::new();
    loop {
        let (keys, more) = next(scan).await?;
        all.extend(keys);
        if !more {
            return Ok(all);
        }
    }
}

fn metric(node: &Server, name: &str) -> anyhow::Result<u64> {
    let text = node.client().get("/metrics")?.text();
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    Ok(value.ok_or_else(|| anyhow::anyhow!("there is no {name}"))?.parse()?)
}

fn sum(cluster: &Cluster, name: &str) -> anyhow::Result<u64> {
    cluster.live().into_iter().map(|node| metric(cluster.node(node), name)).sum()
}

/// Waits until the nodes have so many readers, and these hold nothing.
fn await_rest(cluster: &Cluster, readers: u64) -> anyhow::Result<()> {
    wait_until("streams to rest", TIMEOUT, || {
        let held = ["readers", "producers", "bytes"].map(|of| format!("ringfort_stream_{of}"));
        let held: anyhow::Result<Vec<_>> = held.iter().map(|name| sum(cluster, name)).collect();
        Ok((held? == [readers, 0, 0]).then_some(()))
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_stream_through_a_router_rests_ends_with_its_reader_and_outlives_its_node() -> Result {
    let mut cluster = Cluster::start(3, 3, |node, options| {
        let options =
            options.for_failover().set("cluster.shards", "6").set("storage.engine", "lsm");
        options.set("server.workers", if node == 0 { "1" } else { "2" })
    })?;
    cluster.await_agreement()?;
    cluster.await_feature_level()?;
    let router = Router::start(&cluster.ports(), |options| options)?;
    let (client, gateway) =
        (builder(router.port()).build()?, builder(router.port()).build_gateway()?);
    write(&client, 0..6000, Some(10)).await?;
    write(&client, 2500..6000, None).await?;
    // More than all sockets on the way hold.
    write(&client, 6000..6048, Some(1 << 20)).await?;
    let all: Vec<_> = (0..2500).chain(6000..6048).collect();
    assert_eq!(rest(&mut scan(&gateway, 2502)).await?, all[..2502]);
    await_rest(&cluster, 0)?;

    let mut dropped = scan(&gateway, u64::MAX);
    next(&mut dropped).await?;
    await_rest(&cluster, 1)?;
    drop(dropped);
    await_rest(&cluster, 0)?;

    let mut scan = scan(&gateway, u64::MAX);
    let (mut keys, _) = next(&mut scan).await?;
    await_rest(&cluster, 1)?;
    assert!(sum(&cluster, "ringfort_stream_items_received_total")? > 0);
    let has_reader =
        |node: &usize| metric(cluster.node(*node), "ringfort_stream_readers").unwrap() > 0;
    let serving = (0..3).find(has_reader).ok_or("the stream has ended")?;
    cluster.kill(serving)?;
    keys.extend(rest(&mut scan).await?);
    assert_eq!(keys, all);
    Ok(await_rest(&cluster, 0)?)
}
