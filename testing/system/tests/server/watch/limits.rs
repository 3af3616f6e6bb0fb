//! Slow and many watchers, and history that is trimmed.

use anyhow::{Result, ensure};
use ringfort_testkit::{Cluster, Router, ServerOptions, node_id, wait_until};
use serde_json::json;

use super::{Lines, post, token};
use crate::server::auth::support::TIMEOUT;
use crate::server::eviction::metric;

#[test]
#[ignore = "slow: fills the history and the buffers of a connection"]
fn slow_watcher_catches_up_or_is_told_and_holds_up_no_other() -> Result<()> {
    for (history, is_kept) in [("256MiB", true), ("8MiB", false)] {
        let server = ServerOptions::new()
            .set("history.max_bytes", history)
            .set("server.workers", "1")
            .set("cluster.shards", "2")
            .start()?;
        let [mut slow, mut fast] =
            [(); 2].map(|()| Lines::open(server.client(), "/v1/watch?key=a").unwrap());
        let (mut client, value, mut versions) = (server.client(), "x".repeat(32 << 10), Vec::new());
        for _ in 0..2000 {
            versions.push(json!({"version": client.put("a", value.as_bytes())?.json()["version"]}));
            fast.expect(&versions[versions.len() - 1])?;
        }
        ensure!(metric(&server, "ringfort_watch_bytes")? < 40 << 20);
        let mut lines = versions.iter().map(|version| (slow.change().unwrap(), version));
        match lines.find(|(line, version)| line["version"] != version["version"]) {
            Some((end, _)) => ensure!(
                !is_kept && end["code"] == "history_gone" && token(&end) == "state",
                "{end:.300}"
            ),
            None => ensure!(is_kept && metric(&server, "ringfort_watch_catch_up_reads_total")? > 0),
        }
    }
    Ok(())
}

#[test]
fn a_token_before_a_trimmed_delete_is_refused_and_the_one_behind_it_is_not() -> Result<()> {
    let server = ServerOptions::new().set("history.max_age", "1s").start()?;
    let (mut client, mut watch) =
        (server.client(), Lines::open(server.client(), "/v1/watch?key=a")?);
    client.put("a", b"1")?;
    let put = watch.change()?;
    client.call("DELETE", "/v1/kv/a")?;
    let delete = watch.expect(&json!({"type": "delete"}))?;
    let target = format!("/v1/watch?key=a&from={}", token(&put));
    wait_until("the trim", TIMEOUT, || {
        Ok(client.lines(&target)?.next().transpose()?.filter(|status| status.contains("410")))
    })?;
    let gone = client.get(&target)?;
    assert_eq!(
        (gone.status, &gone.json()["code"], token(&gone.json())),
        (410, &json!("history_gone"), "state")
    );
    let mut resumed =
        Lines::open(server.client(), &format!("/v1/watch?key=a&from={}", token(&delete)))?;
    client.put("a", b"2")?;
    resumed.expect(&json!({"value": "2"})).map(drop)
}

#[test]
fn watchers_have_a_limit_of_their_own_and_leave_with_their_connections() -> Result<()> {
    let limited = |options: ServerOptions| {
        options
            .set("server.workers", "1")
            .set("limits.watchers", "40")
            .set("limits.connections", "16")
            .set("limits.inflight_requests", "16")
    };
    let node = limited(ServerOptions::new()).set("cluster.shards", "4").start()?;
    let router = Router::start(&[node.port()], limited)?;
    for server in [&node, &*router] {
        let mut all: Vec<_> =
            (0..40).map(|_| Lines::open(server.client(), "/v1/watch")).collect::<Result<_>>()?;
        for target in ["/v1/watch", "/v1/streams/a?wait=1s"] {
            let refused = server.client().get(target)?;
            ensure!(
                refused.status == 429 && refused.text().contains("limits.watchers"),
                "{}",
                refused.text()
            );
        }
        assert_eq!(server.client().put("a", b"1")?.status, 200);
        all.drain(..).try_for_each(|mut watch| watch.expect(&json!({"key": "a"})).map(drop))?;
        wait_until("the watchers to leave", TIMEOUT, || {
            Ok((metric(server, "ringfort_watchers")? + metric(&node, "ringfort_watchers")? == 0)
                .then_some(()))
        })?;
    }
    Ok(())
}

#[test]
fn history_makes_room_for_keys() -> Result<()> {
    let server = ServerOptions::new()
        .set("limits.memory_bytes", "256MiB")
        .set("server.workers", "1")
        .set("cluster.shards", "2")
        .start()?;
    let (mut client, _all) =
        (server.client().with_timeout(TIMEOUT), Lines::open(server.client(), "/v1/watch")?);
    let (mut keys, mut most) = (0, 0);
    wait_until("a full node without history", TIMEOUT, || {
        while client.put(&keys.to_string(), &vec![7; 256 << 10])?.status == 200 {
            (keys, most) = (keys + 1, most.max(metric(&server, "ringfort_history_bytes")?));
        }
        Ok((metric(&server, "ringfort_history_bytes")? <= 4 << 20).then_some(()))
    })?;
    ensure!((16 << 20..64 << 20).contains(&most), "{most} bytes with {keys} keys");
    Ok(())
}

/// A shard without a majority refuses puts, as a full one does. Trimming would not help it.
#[test]
fn a_shard_without_a_majority_costs_the_others_no_history() -> Result<()> {
    let mut cluster =
        Cluster::start(5, 3, |_, options| options.for_failover().set("server.workers", "1"))?;
    cluster.await_feature_level()?;
    let _all = Lines::open(cluster.node(0).client(), "/v1/watch?keys_only=true")?;
    let mut client = cluster.node(0).client().with_timeout(TIMEOUT);
    for key in 0..100 {
        wait_until("a put", TIMEOUT, || {
            Ok((client.put(&key.to_string(), &vec![7; 64 << 10])?.status == 200).then_some(()))
        })?;
    }
    let shards = cluster.document(0, "/v1/cluster/shards")?;
    for replica in &shards["shards"][0]["replicas"].as_array().unwrap()[..2] {
        cluster.kill((0..5).find(|node| replica["node"] == node_id(*node)).unwrap())?;
    }
    cluster.await_agreement()?;
    // The budget is decided each second. A key that expires shows that the workers have run for several.
    let mut client = cluster.node(cluster.live()[0]).client();
    client = client.with_header("Ringfort-Timeout-Ms", "1000").with_timeout(TIMEOUT);
    let mut key = 0;
    wait_until("a put into a shard with a majority", TIMEOUT, || {
        key += 1;
        Ok((client.put(&format!("{key}?ttl=6s"), b"")?.status == 200).then_some(()))
    })?;
    wait_until("the key to expire", TIMEOUT, || {
        Ok((client.get(&format!("/v1/kv/{key}"))?.status == 404).then_some(()))
    })?;
    for node in cluster.live().into_iter().map(|node| cluster.node(node)) {
        assert_eq!(metric(node, "ringfort_history_trims_total")?, 0);
        ensure!(metric(node, "ringfort_history_bytes")? > 1 << 20);
    }
    Ok(())
}

#[test]
fn eviction_is_seen_and_spares_streams() -> Result<()> {
    let server = ServerOptions::new()
        .set("storage.when_full", "evict")
        .set("limits.memory_bytes", "256MiB")
        .set("cluster.shards", "2")
        .start()?;
    let (mut client, mut watch) = (
        server.client().with_header("Ringfort-Timeout-Ms", "30000").with_timeout(TIMEOUT),
        Lines::open(server.client(), "/v1/watch?key=first")?,
    );
    let _all = Lines::open(server.client(), "/v1/watch?prefix=cache/")?;
    post(&mut client, "/v1/streams/jobs?ttl=10m", b"job")?;
    client.put("first?ttl=20m", b"")?;
    watch.change()?;
    for number in 0.. {
        assert_eq!(client.put(&format!("cache/{number}?ttl=1h"), &vec![7; 512 << 10])?.status, 200);
        if client.get("/v1/kv/first")?.status == 404 {
            break;
        }
    }
    watch.expect(&json!({"type": "expire"}))?;
    assert_eq!(client.get("/v1/streams/jobs")?.json()["items"][0]["value"], "job");
    Ok(())
}
