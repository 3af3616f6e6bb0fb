//! The Rust client's watches and local copies, while nodes fail.

use std::sync::Arc;

use anyhow::{Result, ensure};
use ringfort_testkit::client::{Client, Event, Increment, Op, Txn, WatchOptions};
use ringfort_testkit::{Router, ServerOptions};

use crate::server::auth::support::TIMEOUT;
use crate::server::mixed_cluster_with;
use crate::server::txn::{block_on, key, library};

async fn write(client: &Client, op: Op, identity: &str) -> Result<()> {
    client.txn(&Txn::new().op(op).idempotency_key(identity)).await?;
    Ok(())
}

#[test]
fn each_change_comes_once_while_every_node_is_killed_in_turn() -> Result<()> {
    let mut cluster = mixed_cluster_with(ServerOptions::for_failover)?;
    let router = Router::start(&cluster.ports(), |options| options)?;
    block_on(async {
        let (direct, routed) = (library(&cluster.ports())?, library(&[router.port()])?);
        let mut watches = [
            direct.watch(WatchOptions::prefix("n/")).await?,
            routed.watch(WatchOptions::prefix("n/")).await?,
        ];
        let mut counts = [[0; 8]; 2];
        for node in 0..3 {
            for number in 0..80 {
                if number == 40 {
                    cluster.kill(node)?;
                }
                write(
                    &direct,
                    Op::increment(key(&format!("n/{}", number % 8)), Increment::by(1)),
                    &format!("{node}.{number}"),
                )
                .await?;
            }
            for (watch, counts) in watches.iter_mut().zip(&mut counts) {
                while *counts != [10 * (node + 1); 8] {
                    match tokio::time::timeout(TIMEOUT, watch.next()).await?? {
                        Event::Put(change) => {
                            let count = &mut counts[usize::from(change.key.as_bytes()[2] - b'0')];
                            *count += 1;
                            assert_eq!(change.value, count.to_string());
                        }
                        event => ensure!(matches!(event, Event::Progress(_)), "{event:?}"),
                    }
                }
            }
            cluster.start_node(node)?;
        }
        Ok(())
    })
}

#[test]
fn a_local_copy_follows_and_drops_what_was_deleted_while_its_history_went() -> Result<()> {
    let server = ServerOptions::new().set("history.max_age", "1s").start()?;
    let mut router = Router::start(&[server.port()], |options| options)?;
    let mut http = server.client();
    ["c/a", "c/b", "other"].into_iter().try_for_each(|name| http.put(name, b"1").map(drop))?;
    block_on(async {
        let mut copy = Arc::new(library(&[router.port()])?).local_copy("c/").await?;
        assert_eq!(copy.items().len(), 2);
        http.put("c/a", b"2")?;
        tokio::time::timeout(TIMEOUT, copy.changed()).await?;
        assert_eq!(copy.get(&key("c/a")), Some("2".into()));
        router.kill()?;
        let mut watch = super::Lines::open(server.client(), "/v1/watch?prefix=c/")?;
        let target = format!("/v1/watch?prefix=c/&from={}", super::token(&watch.next()?));
        http.call("DELETE", "/v1/kv/c/b")?;
        ringfort_testkit::wait_until("the trim", TIMEOUT, || {
            Ok(http.lines(&target)?.next().transpose()?.filter(|status| status.contains("410")))
        })?;
        router.spawn()?;
        tokio::time::timeout(TIMEOUT, copy.changed()).await?;
        ensure!(copy.items().len() == 1 && copy.staleness() < TIMEOUT && copy.error().is_none());
        Ok(())
    })
}
