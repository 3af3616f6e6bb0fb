//! The recipes of the manual. `RINGFORT_URL` names an empty cluster.

use std::collections::HashMap;
use std::sync::OnceLock;
use std::time::Duration;

use ringfort_client::prelude::*;
use ringfort_client::{GroupOptions, Retention};
use serde_json::json;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const MINUTE: Duration = Duration::from_secs(60);

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn main() -> Result<()> {
    let store = &Store::from_env()?;
    println!("session: {}", session(store).await?);
    println!("counter: {}", counter(store).await?);
    println!("rate limiter: {}", rate_limiter(store).await?);
    println!("service registry: {}", service_registry(store).await?);
    println!("feature flags: {}", feature_flags(store).await?);
    println!("cache: {}", cache(store).await?);
    println!("job queue: {}", job_queue(store).await?);
    println!("outbox: {}", outbox(store).await?);
    println!("transfer: {}", transfer(store).await?);
    println!("lock: {}", lock(store).await?);
    println!("leader election: {}", leader_election(store).await?);
    Ok(())
}

async fn session(store: &Store) -> Result<String> {
    let key = "session/7f3a";
    store.put_json(key, &json!({"user": "ada"})).ttl(30 * MINUTE).await?;
    // Each visit extends it. A put that keeps the time to live cannot bring it back.
    store.expire(key, 30 * MINUTE).await?;
    store.put_json(key, &json!({"user": "ada", "theme": "dark"})).keep_ttl().await?;
    let data: HashMap<String, String> = store.get(key).await?.ok_or("no session")?.json()?;
    store.delete(key).await?;
    let state = match store.expire(key, 30 * MINUTE).await {
        Ok(_) => "goes on",
        Err(error) if error.code() == Some(Code::KeyNotFound) => "has ended",
        Err(error) => return Err(error.into()),
    };
    Ok(format!("{} has the theme {}, then it {state}", data["user"], data["theme"]))
}

async fn counter(store: &Store) -> Result<String> {
    // The client's own retries count once anyway. The key also covers a repetition by the program.
    store.increment("visits", 1).idempotency_key("visit-7f3a").await?;
    let visits = store.increment("visits", 1).idempotency_key("visit-7f3a").await?;
    Ok(format!("{visits} after a repeated increment"))
}

async fn rate_limiter(store: &Store) -> Result<String> {
    let mut verdicts = Vec::new();
    for _ in 0..3 {
        verdicts.push(match store.increment("limit/ada", 1).max(2).ttl(MINUTE).await {
            Ok(_) => "allowed",
            Err(error) if error.code() == Some(Code::PreconditionFailed) => "refused",
            Err(error) => return Err(error.into()),
        });
    }
    Ok(verdicts.join(", "))
}

async fn service_registry(store: &Store) -> Result<String> {
    // The key is renewed for as long as this instance runs.
    let registration = store.keep_alive("services/api/1", "10.0.0.7:8080", MINUTE / 2).await?;
    let (mut instances, mut addresses) = (store.scan("services/api/"), Vec::new());
    while let Some(instance) = instances.next().await? {
        addresses.push(instance.text()?.to_owned());
    }
    registration.close().await?;
    Ok(addresses.join(", "))
}

async fn feature_flags(store: &Store) -> Result<String> {
    let mut flags = store.local_copy("flags/").await?;
    let before = flags.value("flags/dark").unwrap_or("off".into());
    store.put("flags/dark", "on").await?;
    flags.changed().await;
    let after = flags.value("flags/dark").unwrap_or("off".into());
    Ok(format!("dark is {}, then {}", text(&before)?, text(&after)?))
}

async fn cache(store: &Store) -> Result<String> {
    store.put("price/pear", "1").await?;
    let mut changes = store.watch(WatchOptions::prefix("price/").keys_only()).await?;
    let (mut cache, mut report) = (HashMap::<_, Entry>::new(), Vec::new());
    for round in 0..3 {
        if round == 2 {
            store.put("price/pear", "2").await?;
        }
        // A server handles these events all the time. Gets and events take turns here, so no slow get brings an old value back.
        while round == 2 && !cache.is_empty() {
            match changes.next().await? {
                Event::Put(change) | Event::Delete(change) | Event::Expire(change) => {
                    cache.remove(change.key.as_bytes());
                }
                Event::Reset => cache.clear(),
                _ => {}
            }
        }
        if let Some(entry) = cache.get("price/pear".as_bytes()) {
            report.push(format!("hit {}", entry.text()?));
        } else if let Some(entry) = store.get("price/pear").await? {
            report.push(format!("miss {}", entry.text()?));
            cache.insert(entry.key.clone(), entry);
        }
    }
    Ok(report.join(", "))
}

async fn job_queue(store: &Store) -> Result<String> {
    let jobs = store.stream("jobs")?;
    let group = GroupOptions::default().max_deliveries(5).backoff(Duration::from_millis(100));
    jobs.configure_group("workers", group).await?;
    jobs.set_retention(Retention::Unacknowledged).await?;
    store.append("jobs", "resize 17").await?;
    let report = OnceLock::new();
    // A real consumer has no limit, and keeps running.
    let consumer = jobs.consumer("workers").concurrency(4).limit(2);
    consumer
        .process(async |job| -> Result<()> {
            // The first attempt fails, so the job comes again after the backoff.
            if job.deliveries == 1 {
                return Err("the image is not ready".into());
            }
            let name = text(&job.message.value)?;
            report.get_or_init(|| format!("{name} is done in delivery {}", job.deliveries));
            Ok(())
        })
        .await?;
    Ok(report.into_inner().ok_or("the job is not done")?)
}

async fn outbox(store: &Store) -> Result<String> {
    store.txn().put("order/17", "paid").if_absent().append("outbox", "order 17 is paid").await?;
    let messages = store.stream("outbox")?.read(0, 1, Duration::ZERO).await?;
    Ok(text(&messages.items.first().ok_or("no message")?.value)?.to_owned())
}

async fn transfer(store: &Store) -> Result<String> {
    store.txn().put("account/1", "100").put("account/2", "0").await?;
    store
        .transact(|txn| async move {
            let from: i64 = text(&txn.get("account/1").await?.ok_or("no account")?)?.parse()?;
            let to: i64 = text(&txn.get("account/2").await?.ok_or("no account")?)?.parse()?;
            if from < 30 {
                return Err("the balance is too low".into());
            }
            txn.put("account/1", (from - 30).to_string())?;
            txn.put("account/2", (to + 30).to_string())?;
            Ok(format!("{} and {}", from - 30, to + 30))
        })
        .await
}

async fn lock(store: &Store) -> Result<String> {
    let lock = store.lock("locks/report").await?;
    // The check keeps out the write of a holder that has lost the lock. Give other systems `lock.fencing_number()`.
    store.txn().check_lock(&lock).put("report", "done").await?;
    lock.release().await?;
    Ok(format!("the report is {}", store.get("report").await?.ok_or("no report")?.text()?))
}

async fn leader_election(store: &Store) -> Result<String> {
    let mut leaders = Vec::new();
    for address in ["host-a:8080", "host-b:8080"] {
        // A candidate waits here until it leads. It then serves until `lock.lost()` ends.
        let lock = store.elect("scheduler/leader", address).await?;
        leaders
            .push(text(&store.leader("scheduler/leader").await?.ok_or("no leader")?)?.to_owned());
        lock.release().await?;
    }
    Ok(leaders.join(", then "))
}

fn text(bytes: &[u8]) -> Result<&str> {
    Ok(str::from_utf8(bytes)?)
}
