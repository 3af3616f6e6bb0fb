//! Concurrent calls of the client library, which share pipes.

use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ringfort_client::{
    Client, DeleteOptions, Failure, Increment, Protocol, PutOptions, WriteOptions,
};
use ringfort_testkit::{Cluster, Router, ServerOptions};
use ringfort_types::request::{Condition, Consistency};
use ringfort_types::{Key, Outcome, Version};
use tokio::task::JoinSet;

use super::{TIMEOUT, builder};

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

pub(super) fn piped(client: &Client) -> u64 {
    client.health().nodes.iter().map(|node| node.piped).sum()
}

/// Starts callers that each add 1 to the key `count` so often.
fn start_counting(
    client: &Arc<Client>,
    callers: usize,
    times: usize,
) -> JoinSet<std::result::Result<(), ringfort_client::Error>> {
    let count = |client: Arc<Client>| async move {
        for _ in 0..times {
            client
                .increment(&Key::new("count").unwrap(), Increment::by(1), &WriteOptions::default())
                .await?;
        }
        Ok(())
    };
    (0..callers).map(|_| count(Arc::clone(client))).collect()
}

async fn count_of(client: &Client) -> Result<usize> {
    let found = client.get(&Key::new("count")?, Consistency::Linearizable).await?.found;
    Ok(str::from_utf8(&found.ok_or("the count is absent")?.value)?.parse()?)
}

/// Makes 200 concurrent increments, and checks that each counts once.
pub(super) async fn count_concurrently(client: &Arc<Client>) -> Result {
    client.put(&Key::new("count")?, "0".into(), &PutOptions::default()).await?;
    start_counting(client, 20, 10).join_all().await.into_iter().try_for_each(|it| it)?;
    assert_eq!(count_of(client).await?, 200);
    Ok(())
}

/// Makes concurrent calls until a pipe has carried some.
pub(super) async fn open_pipe(client: &Arc<Client>) -> Result {
    let (begun, before) = (Instant::now(), piped(client));
    while piped(client) == before {
        assert!(begun.elapsed() < TIMEOUT, "no pipe was opened");
        count_concurrently(client).await?;
    }
    Ok(())
}

/// The results of calls of each kind, without what differs from run to run.
async fn tour(client: &Client, name: &str) -> Result<Vec<String>> {
    let (key, mut seen) = (Key::new(format!("{{tour}}{name}"))?, Vec::new());
    let mut note = |result: std::result::Result<String, ringfort_client::Error>| {
        seen.push(result.unwrap_or_else(|error| {
            let Failure::Refused(why) = &error.failure else { panic!("{error}") };
            assert!(why.request_id.as_ref().is_some_and(|id| id.len() == 16));
            let has_version = why.refusal.current_version.is_some();
            format!("{} {:?} {:?} {has_version}", why.status, error.code(), error.outcome())
        }));
    };
    let ttl = Some(Duration::from_secs(600));
    let keyed = PutOptions { idempotency_key: Some("once".into()), ttl, ..PutOptions::default() };
    let on = |condition| PutOptions { condition, ..PutOptions::default() };
    let (plain, write) = (PutOptions::default(), WriteOptions::default());
    note(client.expire(&key, ttl, &write).await.map(|_| "expires".into()));
    for (value, options) in [
        (Bytes::new(), &on(Condition::Absent)),
        ("x".into(), &on(Condition::Absent)),
        ("x".into(), &on(Condition::version(Version(999_999)))),
        ("x".into(), &PutOptions { ttl: Some(Duration::ZERO), ..PutOptions::default() }),
        (vec![1; 64 << 10].into(), &plain),
        (vec![2; 1 << 20].into(), &plain),
        ("text".into(), &keyed),
        ("text".into(), &keyed),
        ("other".into(), &keyed),
    ] {
        note(client.put(&key, value, options).await.map(|it| it.replayed.to_string()));
        for consistency in [Consistency::Linearizable, Consistency::Stale] {
            let got = client.get(&key, consistency).await?;
            let found = got.found.map(|it| (it.value.len(), it.ttl_ms.map(|ms| ms > 500_000)));
            note(Ok(format!("{found:?} {}", got.staleness_ms.is_some())));
        }
    }
    note(client.increment(&key, Increment::by(1), &write).await.map(|it| it.value.to_string()));
    for _ in 0..2 {
        note(
            client
                .delete(&key, &DeleteOptions::default())
                .await
                .map(|it| it.version.is_some().to_string()),
        );
    }
    for step in [Increment::by(i64::MIN), Increment::by(5).min(0)] {
        note(client.increment(&key, step, &write).await.map(|it| it.value.to_string()));
    }
    Ok(seen)
}

#[tokio::test]
async fn a_pipe_gives_the_results_of_http_and_a_single_caller_opens_none() -> Result {
    for engine in ["memory", "lsm"] {
        let node = ServerOptions::new().set("storage.engine", engine).start()?;
        let router = Router::start(&[node.port()], |options| options.set("server.workers", "1"))?;
        let expected =
            tour(&builder(node.port()).protocol(Protocol::Http1).build()?, "http").await?;
        for (name, port) in [("node", node.port()), ("router", router.port())] {
            let client = Arc::new(builder(port).route(false).build()?);
            assert_eq!(tour(&client, &format!("alone at {name}")).await?, expected);
            assert_eq!(piped(&client), 0);
            open_pipe(&client).await?;
            let before = piped(&client);
            assert_eq!(tour(&client, name).await?, expected, "{engine} {name}");
            assert!(piped(&client) > before + 10);
        }
        let metrics = router.client().get("/metrics")?.text();
        let is_used = |line: &str| {
            line.starts_with("ringfort_router_node_piped_total") && !line.ends_with(" 0")
        };
        assert!(metrics.lines().any(is_used), "{metrics}");
    }
    Ok(())
}

#[tokio::test]
async fn each_write_counts_once_while_pipes_are_replaced_and_nodes_fail() -> Result {
    let mut cluster = Cluster::start(3, 3, |_, options| options.for_failover())?;
    cluster.await_feature_level()?;
    let client =
        Arc::new(builder(cluster.ports()[0]).connection_age(Duration::from_millis(300)).build()?);
    for fault in ["stop", "kill", "pause"] {
        open_pipe(&client).await?;
        let leader = client.route(b"count").await?.shard.leader.ok_or("there is no leader")?;
        let node = (0..3)
            .find(|node| ringfort_testkit::node_id(*node) == leader)
            .ok_or("the leader is unknown")?;
        let (before, calls) = (count_of(&client).await?, start_counting(&client, 50, 40));
        while count_of(&client).await? < before + 200 {}
        match fault {
            "pause" => cluster.node_mut(node).pause()?,
            "kill" => cluster.kill(node)?,
            _ => cluster.node_mut(node).signal(ringfort_testkit::Signal::TERM)?,
        }
        calls.join_all().await.into_iter().try_for_each(|it| it)?;
        assert_eq!(count_of(&client).await?, before + 2000, "{fault}");
        if fault == "stop" {
            assert!(cluster.node_mut(node).wait()?.success());
            cluster.stopped(node);
        }
        if fault != "pause" {
            cluster.start_all()?;
        }
    }
    Ok(())
}

#[tokio::test]
async fn without_sessions_a_node_that_stops_leaves_no_write_in_doubt() -> Result {
    let mut node = ServerOptions::new().start()?;
    let client =
        Arc::new(builder(node.port()).sessions(false).timeout(Duration::from_secs(5)).build()?);
    open_pipe(&client).await?;
    let count = |client: Arc<Client>| async move {
        for done in 0.. {
            let write = WriteOptions::default();
            if let Err(error) =
                client.increment(&Key::new("count").unwrap(), Increment::by(1), &write).await
            {
                assert_eq!(error.outcome(), Some(Outcome::NotApplied), "{error}");
                return done;
            }
        }
        unreachable!()
    };
    let calls: JoinSet<usize> = (0..100).map(|_| count(Arc::clone(&client))).collect();
    while count_of(&client).await? < 1000 {}
    node.signal(ringfort_testkit::Signal::TERM)?;
    let acknowledged: usize = calls.join_all().await.into_iter().sum();
    assert!(node.wait()?.success());
    node.restart()?;
    assert_eq!(count_of(&builder(node.port()).build()?).await?, 200 + acknowledged);
    Ok(())
}

#[tokio::test]
async fn calls_with_little_time_do_not_wait_for_a_pipe() -> Result {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    // It answers HTTP/1.1, and lets HTTP/2 wait.
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let client = builder(listener.local_addr()?.port())
        .route(false)
        .sessions(false)
        .timeout(Duration::from_millis(190));
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut head = [0; 4096];
                while socket.read(&mut head).await.is_ok_and(|bytes| bytes > 0)
                    && head.starts_with(b"GET")
                {
                    socket
                        .write_all(b"HTTP/1.1 200 OK\r\nETag: \"1\"\r\nContent-Length: 1\r\n\r\n7")
                        .await
                        .unwrap();
                }
                std::future::pending::<()>().await;
            });
        }
    });
    let client = client.build()?;
    let (first, second) = tokio::join!(count_of(&client), count_of(&client));
    assert_eq!((first?, second?), (7, 7));
    Ok(())
}

/// Only a pipe can ask a router for such a write, and the router sends it on as a batch.
#[tokio::test]
async fn a_gateway_forwards_a_single_write_with_a_condition_on_the_value() -> Result {
    use ringfort_client::request::{Identity, Operation, Write};

    let node = Cluster::start(1, 1, |_, options| options)?;
    node.await_feature_level()?;
    node.node(0).client().put("a", b"old")?;
    let gateway = builder(node.ports()[0]).build_gateway()?;
    let condition = Condition::ValueIs(b"old"[..].into());
    let operation =
        Operation::Put { key: Key::new("a")?, value: "new".into(), ttl: None, condition };
    let write = Write { operation, identity: Identity::None };
    let send = async || gateway.write(ringfort_client::Envelope::new(TIMEOUT), &write).await;
    assert!(send().await.is_ok());
    assert_eq!(send().await.unwrap_err().code, ringfort_types::Code::PreconditionFailed);
    assert_eq!(node.node(0).client().get("/v1/kv/a")?.text(), "new");
    Ok(())
}
