//! The fragments of the README and the manual. They are only compiled.

use std::time::Duration;

use ringfort_client::prelude::*;
use ringfort_client::{Delivery, EntryPage, LocalCopy};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

pub async fn options(store: &Store) -> Result<Vec<Effect>> {
    let minute = Duration::from_secs(60);
    let version = store.put("name/fern", "user/7").if_absent().ttl(minute).await?;

    for result in store.batch().get("a").delete("b").await? {
        println!("{result:?}");
    }

    let transfer = store.txn().check("name/fern").if_version(version);
    let effects = transfer.increment("from", -30).min(0).increment("to", 30).await?;
    Ok(effects)
}

pub async fn unchanged(store: &Store) -> Result<()> {
    let entry = store.get("settings").await?;
    store.put_json("settings", &["dark", "compact"]).if_unchanged(&entry).await?;
    Ok(())
}

pub async fn many(store: &Store) -> Result<(Vec<Option<Entry>>, EntryPage)> {
    store.put_many([("user/1", "ada"), ("user/2", "ben")], None).await?;
    let users = store.get_many(["user/1", "user/2"]).await?;
    let first = store.scan_page("user/", 20, None).await?;
    Ok((users, first))
}

pub async fn consume(
    store: &Store,
    shutdown: impl Future<Output = ()>,
    resize: impl AsyncFn(Delivery) -> Result<()>,
) -> Result<()> {
    let consumer = store.stream("jobs")?.consumer("workers").concurrency(8);
    consumer.process_until(shutdown, async |job| resize(job).await).await?;
    Ok(())
}

pub async fn registry(store: &Store) -> Result<LocalCopy> {
    let registration = store.keep_alive("web/1", "10.0.0.7:8080", Duration::from_secs(30)).await?;
    let copy = store.local_copy_with("web/", |key, value| println!("{key:?}: {value:?}")).await?;
    registration.close().await?;
    Ok(copy)
}

#[cfg(target_os = "linux")]
pub async fn test_server() -> Result<()> {
    let server = ringfort_client::testing::TestServer::start()?;
    let store = server.store()?;
    assert_eq!(store.increment("visits", 1).await?, 1);
    Ok(())
}

pub async fn update(store: &Store) -> Result<()> {
    store
        .update("order/1", |old| match old.as_deref() {
            Some(b"cancelled") | None => Ok::<_, ringfort_client::Error>(Update::Delete),
            Some(_) => Ok(Update::Put("paid")),
        })
        .await?;
    Ok(())
}

pub async fn transact(store: &Store) -> Result<()> {
    store
        .transact(|txn| async move {
            let text = txn.get("draft").await?.unwrap_or_default();
            txn.put("published", text)?;
            txn.delete("draft")
        })
        .await?;
    Ok(())
}

pub async fn errors(store: &Store) -> Result<()> {
    match store.increment("stock", -1).min(0).await {
        Ok(left) => println!("{left} are left"),
        Err(error) if error.code() == Some(Code::PreconditionFailed) => println!("sold out"),
        Err(error) if error.outcome() == Some(Outcome::Unknown) => println!("it may have happened"),
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

pub async fn lock(store: &Store, work: impl AsyncFn(Version)) -> Result<()> {
    let lock = store.lock("locks/report").await?;
    tokio::select! {
        biased;
        cause = lock.lost() => return Err(cause.into()),
        () = work(lock.fencing_number()) => {}
    }
    lock.release().await?;
    Ok(())
}

pub fn settings<F: Future<Output = std::io::Result<String>> + Send + 'static>(
    fetch_token: fn() -> F,
    current_traceparent: fn() -> Option<String>,
) -> Result<Store> {
    let store = ringfort_client::Config::from_env()?
        .tokens(fetch_token)
        .tracing(move || ringfort_client::TraceContext::new(&current_traceparent()?))
        .prefix("shop/")
        .on_call(|call| println!("{} took {:?}", call.operation, call.latency))
        .with(|builder| builder.route(false)) // Use only the given endpoints: a load balancer.
        .build()?;
    Ok(store)
}

pub fn tls(password: &str) -> Result<ringfort_client::Client> {
    use ringfort_client::{Client, Credentials, Security, Tls};

    // The second argument is an optional client certificate with its key.
    let tls = Tls::from_files(Some("ca.pem".as_ref()), None)?;
    let credentials = Credentials::password("ada", password)?;
    let security = Security::default().with_tls(tls).with_credentials(credentials);
    let endpoints = ["https://db1.example.org".parse()?];
    let client = Client::builder(&endpoints).security(security).build()?;
    Ok(client)
}
