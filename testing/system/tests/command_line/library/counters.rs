//! Counters through the client library.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use ringfort_client::{Client, Effect, Endpoint, Increment, Op, WriteOptions};
use ringfort_testkit::{Cluster, ServerOptions, node_id, wait_until};
use ringfort_types::request::Consistency;
use ringfort_types::{Code, Key};

use super::{TIMEOUT, builder};

#[tokio::test]
async fn a_batch_takes_every_operation_and_condition() -> Result<(), Box<dyn Error>> {
    let server = ServerOptions::new().start()?;
    let (client, key) = (builder(server.port()).build()?, Key::new("k")?);
    let (k, hour) = (|| key.clone(), Duration::from_secs(3600));
    let operations = [
        Op::put(k(), "1", None).if_exists(),
        Op::expire(k(), None),
        Op::increment(k(), Increment::by(-5).ttl(hour)),
        Op::increment(k(), Increment::by(1).max(-5)),
        Op::put_keeping_ttl(k(), vec![255]).if_value("-5"),
        Op::delete(k()).if_value([254]),
        Op::get(k()),
    ];
    let failed = client.run_batch(&operations, false, None).await.unwrap_err();
    assert_eq!(
        (failed.code(), failed.outcome()),
        (Some(Code::KeyNotFound), Some(ringfort_types::Outcome::Unknown))
    );
    let results = failed.into_results()?;
    let results: Vec<_> =
        results.into_iter().map(|it| it.map_err(|refusal| refusal.code)).collect();
    let [
        Err(Code::PreconditionFailed),
        Err(Code::KeyNotFound),
        Ok(Effect::Incremented(-5, _)),
        Err(Code::PreconditionFailed),
        Ok(Effect::Written(version)),
        Err(Code::PreconditionFailed),
        Ok(Effect::Got(Some(found))),
    ] = &results[..]
    else {
        panic!("{results:?}");
    };
    assert_eq!(
        (found.version, &found.value[..], found.ttl_ms.is_some()),
        (*version, &[255][..], true)
    );
    Ok(())
}

/// Each kill of the leader loses the answers that are under way.
#[test]
fn the_sum_of_64_clients_is_exact_through_kills() -> anyhow::Result<()> {
    let engine = |node| if node == 0 { "memory" } else { "lsm" };
    let mut cluster = Cluster::start(3, 3, |node, options| {
        options.for_failover().set("storage.engine", engine(node))
    })?;
    cluster.await_feature_level()?;
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let _entered = runtime.enter();
    let endpoints: Vec<_> =
        cluster.ports().into_iter().map(|port| Endpoint::new("127.0.0.1", port)).collect();
    let client = Arc::new(Client::builder(&endpoints).timeout(TIMEOUT).build()?);
    let (stop, counted) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicI64::new(0)));
    let count =
        |number| count_until(Arc::clone(&client), number, Arc::clone(&stop), Arc::clone(&counted));
    let tasks: Vec<_> = (0..64).map(|number| runtime.spawn(count(number))).collect();
    for kills_left in (0..=3).rev() {
        let enough = counted.load(Ordering::Relaxed) + 500;
        wait_until("increments", TIMEOUT, || {
            Ok((counted.load(Ordering::Relaxed) >= enough).then_some(()))
        })?;
        if kills_left > 0 {
            let leader = wait_until("a leader", TIMEOUT, || {
                let route = cluster.document(0, "/v1/cluster/route?key=hot")?;
                Ok((0..3).find(|node| route["leader"] == node_id(*node)))
            })?;
            cluster.kill(leader)?;
            cluster.start_node(leader)?;
        }
    }
    stop.store(true, Ordering::Relaxed);
    let mut seen = Vec::new();
    for task in tasks {
        seen.extend(runtime.block_on(task)??);
    }
    seen.sort_unstable();
    let sum = counted.load(Ordering::Relaxed);
    assert!(seen.into_iter().eq(1..=sum), "each number is returned exactly once");
    let stored = runtime.block_on(client.get(&Key::new("hot")?, Consistency::Linearizable))?;
    assert_eq!(stored.found.map(|found| found.value), Some(sum.to_string().into()));
    Ok(())
}

/// Returns the results of its increments. Each is repeated until it is answered.
async fn count_until(
    client: Arc<Client>,
    number: u32,
    stop: Arc<AtomicBool>,
    counted: Arc<AtomicI64>,
) -> anyhow::Result<Vec<i64>> {
    let (key, mut seen) = (Key::new("hot")?, Vec::new());
    while !stop.load(Ordering::Relaxed) {
        let options = WriteOptions::default().idempotency_key(format!("{number}.{}", seen.len()));
        let answered = async {
            loop {
                if let Ok(result) = client.increment(&key, Increment::by(1), &options).await {
                    return result.value;
                }
                tokio::task::yield_now().await;
            }
        };
        seen.push(tokio::time::timeout(TIMEOUT, answered).await?);
        counted.fetch_add(1, Ordering::Relaxed);
    }
    Ok(seen)
}
