//! A client that knows both clusters.

use std::time::Duration;

use ringfort_client::{Config, Event, Store};

use super::support::Pair;
use crate::command_line::backup::support::{Shell, single, until};

#[test]
fn the_rust_client_follows_a_switchover_and_a_promotion() {
    let (home, east, mut west) = (tempfile::tempdir().unwrap(), single(), single());
    let pair = Pair::start(home.path(), &east, &west);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let [east_port, west_port] = [&east, &west].map(|nodes| nodes.ports()[0]);
    let config = Config::from_url(&format!(
        "http://127.0.0.1:{west_port},127.0.0.1:{east_port}?timeout=30s"
    ))
    .unwrap();
    let store = config.build().unwrap();
    let count = async |rounds| {
        for _ in 0..rounds {
            store.increment("single", 1).await.unwrap();
            let results = store.batch().increment("a", 1).increment("b", 1).await.unwrap();
            assert!(results.iter().all(Result::is_ok), "{results:?}");
        }
    };
    runtime.block_on(count(5));
    let mut watch = runtime.block_on(store.watch_key("single")).unwrap();
    let (mut switchover, mut rounds) = (pair.east.spawn("mirror switchover --yes"), 5);
    while pair.east.mirror()["state"] != "following" {
        runtime.block_on(count(1));
        rounds += 1;
    }
    assert!(switchover.wait(Duration::from_secs(60)).unwrap().success());
    runtime.block_on(async { while !matches!(watch.next().await.unwrap(), Event::Reset) {} });
    let mirror = Store::from_url(&format!("http://127.0.0.1:{east_port}")).unwrap();
    assert_eq!(
        runtime.block_on(async { mirror.put("k", "v").await }).unwrap_err().code_name(),
        "not_primary"
    );

    pair.east.catches_up();
    let recent = || mirror.scan("").max_staleness(Duration::from_secs(60));
    assert_eq!(runtime.block_on(recent().reverse().all()).unwrap()[0].key, "single");
    assert_eq!(runtime.block_on(recent().count()).unwrap(), 3);
    west.kill(0).unwrap();
    until("the limit to be exceeded", || {
        let counted =
            runtime.block_on(mirror.scan("").max_staleness(Duration::from_secs(1)).count());
        counted.is_err_and(|error| error.code_name() == "unavailable")
    });
    pair.east.ok("mirror promote --accept-loss");
    runtime.block_on(async { store.get("single").await }).unwrap();
    runtime.block_on(count(1));
    for key in ["single", "a", "b"] {
        assert_eq!(pair.east.ok(&format!("kv get {key}")).text(), (rounds + 1).to_string());
    }
}

#[test]
fn a_consumer_and_a_waiting_lock_outlast_a_switchover() {
    let (home, east, west) = (tempfile::tempdir().unwrap(), single(), single());
    let pair = Pair::start(home.path(), &east, &west);
    let both = Shell::new(home.path(), [east.ports(), west.ports()].concat());
    pair.east.ok("kv put lock holder --ttl 1h");
    let mut waiter = both.spawn("lock lock -- true");
    until("the waiter to watch the lock", || {
        let metrics = east.node(0).client().get("/metrics").unwrap().text();
        metrics.lines().any(|line| line == "ringfort_watchers 1")
    });
    pair.east.ok("stream add jobs first");
    let _consumer = both.spawn("stream consume jobs --group g -- tee job");
    let has_worked_on =
        |job: &str| std::fs::read(home.path().join("job")).is_ok_and(|it| it == job.as_bytes());
    until("the first job", || has_worked_on("first"));
    pair.east.ok("mirror switchover --yes");
    pair.west.ok("stream add jobs second");
    until("the second job", || has_worked_on("second"));
    pair.west.ok("kv delete lock");
    assert!(waiter.wait(Duration::from_secs(60)).unwrap().success());
}

#[test]
fn a_client_with_routers_of_both_clusters_follows_with_whole_batches() {
    let (home, east, west) = (tempfile::tempdir().unwrap(), single(), single());
    let pair = Pair::start(home.path(), &east, &west);
    let routers = [&west, &east].map(|nodes| {
        ringfort_testkit::Router::start(&nodes.ports(), |options| {
            options.binary(ringfort_testkit::command_line::executable())
        })
        .unwrap()
    });
    let hosts = routers.each_ref().map(|router| format!("127.0.0.1:{}", router.port())).join(",");
    let store = Store::from_url(&format!("http://{hosts}?timeout=30s")).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let mut count = 0;
    for primary in [&pair.east, &pair.west] {
        runtime.block_on(store.increment("n", 0).into_future()).unwrap();
        let mut switchover = primary.spawn("mirror switchover --yes");
        until("the switchover", || {
            let batch = store.batch().increment("n", 1).increment("n", 1);
            let results = runtime.block_on(batch.into_future()).unwrap();
            assert!(results.iter().all(Result::is_ok), "{results:?}");
            count += 2;
            switchover.poll().unwrap().is_some()
        });
        primary.becomes("following");
    }
    assert_eq!(pair.east.ok("kv get n").text(), count.to_string());
}
