//! A consumer whose handlers wait for the suite.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::Context;
use ringfort_client::{Consumer, ConsumerWarning, Delivery, Store};
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::wire::{Answer, Failed, base64, bytes, duration, emit};

/// For each message whose handler waits, the sender of the handler's result.
#[derive(Clone, Default)]
struct Held(Arc<Mutex<HashMap<u64, oneshot::Sender<bool>>>>);

#[derive(Clone)]
pub(super) struct Running {
    held: Held,
    task: Arc<Mutex<Option<Task>>>,
}

/// The task stops when the sender is dropped.
type Task = (oneshot::Sender<()>, JoinHandle<()>);

impl Held {
    fn lock(&self) -> MutexGuard<'_, HashMap<u64, oneshot::Sender<bool>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Running {
    pub(super) fn start(store: Store, command: Value) -> Self {
        let (held, (stop, stopped)) = (Held::default(), oneshot::channel());
        let waiting = held.clone();
        let task = tokio::spawn(async move {
            if let Err(Failed(error)) = consume(&store, &command, &waiting, stopped).await {
                emit(&command["handle"], &json!({"type": "error", "error": error}));
            }
        });
        Self { held, task: Arc::new(Mutex::new(Some((stop, task)))) }
    }

    pub(super) fn finish(&self, command: &Value) {
        if let Some(handler) =
            command["message"].as_u64().and_then(|id| self.held.lock().remove(&id))
        {
            // The handler may have been cancelled.
            handler.send(command["fails"] != true).unwrap_or_default();
        }
    }

    /// Waits for the running handlers, which `finish` can still reach.
    pub(super) async fn stop(&self) -> Answer {
        let task = self.task.lock().unwrap_or_else(PoisonError::into_inner).take();
        let (stop, task) = task.context("the consumer is being stopped")?;
        drop(stop);
        task.await.context("the consumer")?;
        Ok(Value::Null)
    }
}

async fn consume(
    store: &Store,
    command: &Value,
    held: &Held,
    stopped: oneshot::Receiver<()>,
) -> Result<(), Failed> {
    let concurrency = command["concurrency"].as_u64().unwrap_or(1);
    let consumer = store
        .stream(bytes(&command["stream"]))?
        .consumer(command["group"].as_str().unwrap_or(""))
        .lease(duration(&command["lease_ms"]).unwrap_or_default())
        .concurrency(concurrency.try_into().context("concurrency")?)
        .on_warning(move |warning| warn(&command["handle"], &warning));
    let consumer = duration(&command["timeout_ms"]).into_iter().fold(consumer, Consumer::timeout);
    consumer.run_until(async { drop(stopped.await) }, |job| work(command, held, job)).await
}

async fn work(command: &Value, held: &Held, job: Delivery) -> Result<bool, Failed> {
    let (id, (finish, finished)) = (job.message.id, oneshot::channel());
    let is_held = command["is_held"] == true;
    if is_held {
        held.lock().insert(id, finish);
    }
    let event = json!({"type": "delivery", "id": id, "value": base64(job.message.value), "deliveries": job.deliveries});
    emit(&command["handle"], &event);
    if command["fail_first"] == true && job.deliveries == 1 {
        return Ok(false);
    }
    Ok(!is_held || finished.await.unwrap_or(false))
}

fn warn(handle: &Value, warning: &ConsumerWarning) {
    let (kind, member, number) = match *warning {
        ConsumerWarning::AckRefused(id) => ("ack_refused", "id", id),
        ConsumerWarning::LeaseLost(id) => ("lease_lost", "id", id),
        ConsumerWarning::TimedOut(id) => ("timeout", "id", id),
        ConsumerWarning::Missed(total) => ("missed", "missed", total),
        _ => return,
    };
    emit(handle, &json!({"type": "warning", "kind": kind, member: number}));
}
