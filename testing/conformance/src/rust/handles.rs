//! The commands for what lasts: watches, local copies, consumers and locks.

use std::convert::Infallible;
use std::sync::Arc;

use anyhow::{Context, anyhow};
use ringfort_client::prelude::*;
use ringfort_client::{LocalCopy, Lock, LockRequest, Watch};
use ringfort_types::Key;
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::Driver;
use super::wire::{Answer, Failed, base64, bytes, duration, optional_bytes};

pub(super) enum Handle {
    Task(JoinHandle<()>),
    Copy(LocalCopy),
    /// The task reports its loss.
    Lock(Arc<Lock>, JoinHandle<()>),
}

impl Driver {
    pub(super) async fn run_with_handle(
        &self,
        store: Store,
        name: &str,
        command: &Value,
    ) -> Answer {
        let id = &command["handle"];
        let (handle, result) = match name {
            "watch" => (watch(store, command).await?, Value::Null),
            "copy" => {
                (Handle::Copy(store.local_copy(bytes(&command["prefix"])).await?), Value::Null)
            }
            "consume" => (Handle::Task(spawn(id, consume(store, command.clone()))), Value::Null),
            "lock" => lock(&store, command).await?,
            "copied" => {
                let state = self.state();
                let Some(Handle::Copy(copy)) = state.handles.get(id) else {
                    return Err(anyhow!("no copy").into());
                };
                let items = copy.items().into_iter();
                return Ok(items
                    .map(|it| json!({"key": base64(it.key.as_bytes()), "value": base64(it.value)}))
                    .collect());
            }
            "fenced_put" => {
                let txn = match self.state().handles.get(id) {
                    Some(Handle::Lock(lock, _)) => store.txn().check_lock(lock),
                    _ => return Err(anyhow!("no lock").into()),
                };
                txn.put(bytes(&command["key"]), bytes(&command["value"])).await?;
                return Ok(Value::Null);
            }
            _ => {
                let handle = self.state().handles.remove(id).context("no such handle")?;
                return stop(handle).await;
            }
        };
        self.state().handles.insert(id.clone(), handle);
        Ok(result)
    }
}

async fn stop(handle: Handle) -> Answer {
    let (task, lock) = match handle {
        Handle::Copy(_) => return Ok(Value::Null),
        Handle::Task(task) => (task, None),
        Handle::Lock(lock, task) => (task, Some(lock)),
    };
    task.abort();
    // It has ended by itself, or is cancelled.
    drop(task.await);
    if let Some(lock) = lock {
        Arc::into_inner(lock).context("the lock is in use")?.release().await?;
    }
    Ok(Value::Null)
}

async fn watch(store: Store, command: &Value) -> Result<Handle, Failed> {
    let key = |name: Vec<u8>| Key::new(name).context("a name");
    let mut options =
        match ["key", "channel", "channel_prefix"].map(|name| optional_bytes(&command[name])) {
            [Some(name), ..] => WatchOptions::key(&key(name)?),
            [_, Some(name), _] => WatchOptions::channel(&key(name)?),
            [.., Some(prefix)] => WatchOptions::channels(prefix),
            _ => WatchOptions::prefix(bytes(&command["prefix"])),
        };
    options = command["from"].as_str().into_iter().fold(options, WatchOptions::after);
    options = if command["keys_only"] == true { options.keys_only() } else { options };
    let ((opened, is_open), id) = (oneshot::channel(), command["handle"].clone());
    let task = tokio::spawn(async move {
        match store.watch(options).await {
            Ok(watch) => {
                // The command waits for this, unless the driver ends.
                drop(opened.send(Ok(())));
                report(&id, follow(&id, watch)).await;
            }
            Err(error) => drop(opened.send(Err(error))),
        }
    });
    is_open.await.context("the watch")??;
    Ok(Handle::Task(task))
}

async fn follow(id: &Value, mut watch: Watch<'_>) -> Result<Infallible, Failed> {
    loop {
        let (kind, change) = match watch.next().await? {
            Event::Put(change) => ("put", Some(change)),
            Event::Delete(change) => ("delete", Some(change)),
            Event::Expire(change) => ("expire", Some(change)),
            Event::Message(change) => ("message", Some(change)),
            Event::Reset => ("reset", None),
            Event::Current => ("current", None),
            _ => ("progress", None),
        };
        let shown = change.map(|it| json!({"key": base64(it.key.as_bytes()), "value": base64(it.value), "version": it.version.0}));
        let mut event = shown.unwrap_or_default();
        (event["type"], event["token"]) = (kind.into(), watch.token().into());
        emit(id, &event);
    }
}

async fn consume(store: Store, command: Value) -> Result<Infallible, Failed> {
    let (group, lease) = (command["group"].as_str().unwrap_or(""), duration(&command["lease_ms"]));
    let handler = |it: ringfort_client::Delivery| {
        let (id, value) = (it.message.id, base64(it.message.value));
        emit(
            &command["handle"],
            &json!({"type": "delivery", "id": id, "value": value, "deliveries": it.deliveries}),
        );
        std::future::ready(Ok(it.deliveries > 1 || command["fail_first"] != true))
    };
    store
        .stream(bytes(&command["stream"]))?
        .consume(group, lease.unwrap_or_default(), handler)
        .await
}

async fn lock(store: &Store, command: &Value) -> Result<(Handle, Value), Failed> {
    let key = bytes(&command["key"]);
    let request = optional_bytes(&command["value"])
        .map_or_else(|| store.lock(&key), |value| store.elect(&key, value));
    let request = duration(&command["wait_ms"]).into_iter().fold(request, LockRequest::wait);
    let lock = Arc::new(request.ttl(duration(&command["ttl_ms"]).unwrap_or_default()).await?);
    let (watched, id, result) = (
        Arc::clone(&lock),
        command["handle"].clone(),
        json!({"fencing_number": lock.fencing_number().0}),
    );
    let task = tokio::spawn(async move {
        watched.lost().await;
        emit(&id, &json!({"type": "lost"}));
    });
    Ok((Handle::Lock(lock, task), result))
}

fn spawn(
    id: &Value,
    run: impl Future<Output = Result<Infallible, Failed>> + Send + 'static,
) -> JoinHandle<()> {
    let id = id.clone();
    tokio::spawn(async move { report(&id, run).await })
}

async fn report(id: &Value, run: impl Future<Output = Result<Infallible, Failed>>) {
    let Err(Failed(error)) = run.await;
    emit(id, &json!({"type": "error", "error": error}));
}

fn emit(id: &Value, event: &Value) {
    println!("{}", json!({"handle": id, "event": event}));
}
