//! A copy of a prefix in memory that a watch keeps current.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringfort_types::Key;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::calls::watch::{Change, Event, WatchOptions};
use crate::client::Client;
use crate::error::Error;

/// The pause after a refusal that does not pass by itself. The client may get new credentials.
const PAUSE: Duration = Duration::from_secs(2);

/// The caller's function for changes. It gets no value for a key that is gone.
pub(crate) type OnChange = Box<dyn FnMut(&[u8], Option<&[u8]>) + Send>;

/// See [`Client::local_copy`]. Its reads send no request. It may show a part of a transaction before the rest.
pub struct LocalCopy {
    state: watch::Receiver<State>,
    _task: Task,
}

/// Ends the watch when it is dropped.
struct Task(JoinHandle<()>);

struct State {
    items: BTreeMap<Key, Change>,
    /// It has all changes that were acknowledged at this time.
    confirmed: Instant,
    error: Option<Arc<Error>>,
}

impl Client {
    /// Copies all keys with a prefix, and keeps the copy current in the background. While no server answers, it stays as it is.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn local_copy(
        self: &Arc<Self>,
        prefix: impl Into<Bytes>,
    ) -> Result<LocalCopy, Error> {
        self.local_copy_of(WatchOptions::prefix(prefix), None).await
    }

    pub(crate) async fn local_copy_of(
        self: &Arc<Self>,
        keys: WatchOptions,
        on_change: Option<OnChange>,
    ) -> Result<LocalCopy, Error> {
        let (sender, state) = watch::channel(State {
            items: BTreeMap::new(),
            confirmed: Instant::now(),
            error: None,
        });
        let (ready, is_ready) = oneshot::channel();
        let task = Task(tokio::spawn(follow(Arc::clone(self), keys, sender, ready, on_change)));
        is_ready.await.unwrap_or_else(|_| Err(Error::invalid("the runtime has ended", false)))?;
        let mut copy = LocalCopy { state, _task: task };
        copy.state.mark_unchanged();
        Ok(copy)
    }
}

async fn follow(
    client: Arc<Client>,
    keys: WatchOptions,
    state: watch::Sender<State>,
    ready: oneshot::Sender<Result<(), Error>>,
    mut on_change: Option<OnChange>,
) {
    let mut watch = match client.watch(keys.with_state()).await {
        Ok(watch) => watch,
        Err(error) => return drop(ready.send(Err(error))),
    };
    // A new state replaces the old one only when it is complete.
    let (mut ready, mut next) = (Some(ready), Some((BTreeMap::new(), Instant::now())));
    loop {
        let event = match watch.next().await {
            Ok(event) => event,
            Err(error) => {
                match ready.take() {
                    Some(ready) => return drop(ready.send(Err(error))),
                    None => state.send_modify(|state| state.error = Some(Arc::new(error))),
                }
                tokio::time::sleep(PAUSE).await;
                continue;
            }
        };
        let changes = match on_change.is_some() && ready.is_none() {
            true => {
                changes_of(&event, &state.borrow().items, next.as_ref().map(|(items, _)| items))
            }
            false => Vec::new(),
        };
        state.send_if_modified(|state| {
            let (is_shown, had_error) = (next.is_none(), state.error.take().is_some());
            let items = next.as_mut().map_or(&mut state.items, |(items, _)| items);
            match event {
                Event::Put(change) => drop(items.insert(change.key.clone(), change)),
                Event::Delete(change) | Event::Expire(change) => drop(items.remove(&change.key)),
                Event::Reset => next = Some((BTreeMap::new(), Instant::now())),
                Event::Current => {
                    (state.items, state.confirmed) = next
                        .take()
                        .unwrap_or_else(|| (std::mem::take(&mut state.items), state.confirmed));
                    return true;
                }
                Event::Progress(behind) => {
                    let confirmed = Instant::now().checked_sub(behind).filter(|_| is_shown);
                    state.confirmed = confirmed
                        .map_or(state.confirmed, |confirmed| confirmed.max(state.confirmed));
                    return had_error;
                }
                Event::Message(_) => return had_error,
            }
            next.is_none() || had_error
        });
        if let Some(on_change) = &mut on_change {
            report(on_change, changes);
        }
        if let Some(ready) = ready.take_if(|_| next.is_none()) {
            // If the caller has gone, this task is aborted.
            drop(ready.send(Ok(())));
        }
    }
}

/// The keys that an event changes in the copy, with their new values. `next` is the state that is being received after a reset.
fn changes_of(
    event: &Event,
    shown: &BTreeMap<Key, Change>,
    next: Option<&BTreeMap<Key, Change>>,
) -> Vec<(Key, Option<Bytes>)> {
    let put = |change: &Change| (change.key.clone(), Some(change.value.clone()));
    match (event, next) {
        (Event::Put(change), None) => vec![put(change)],
        (Event::Delete(change) | Event::Expire(change), None) => vec![(change.key.clone(), None)],
        (Event::Current, Some(next)) => {
            let gone = shown.keys().filter(|key| !next.contains_key(*key));
            // After a restore, another value can have the same version.
            let is_new = |new: &&Change| {
                let old = shown.get(&new.key);
                old.is_none_or(|old| old.version != new.version || old.value != new.value)
            };
            let written = next.values().filter(is_new).map(put);
            gone.map(|key| (key.clone(), None)).chain(written).collect()
        }
        _ => Vec::new(),
    }
}

/// A panic of the caller's function must not freeze the copy.
fn report(on_change: &mut OnChange, changes: Vec<(Key, Option<Bytes>)>) {
    for (key, value) in changes {
        if catch_unwind(AssertUnwindSafe(|| on_change(key.as_bytes(), value.as_deref()))).is_err() {
            tracing::warn!(?key, "the function for the changes of a local copy has panicked");
        }
    }
}

impl LocalCopy {
    /// The value of a key.
    #[must_use]
    pub fn get(&self, key: &Key) -> Option<Bytes> {
        self.state.borrow().items.get(key).map(|item| item.value.clone())
    }

    /// As [`LocalCopy::get`], with a string or bytes as the key.
    #[must_use]
    pub fn value(&self, key: impl AsRef<[u8]>) -> Option<Bytes> {
        self.get(&Key::new(key.as_ref().to_vec()).ok()?)
    }

    /// The latest change of each key, in the order of the keys.
    #[must_use]
    pub fn items(&self) -> Vec<Change> {
        self.state.borrow().items.values().cloned().collect()
    }

    /// It has all changes that were acknowledged this long ago. With a healthy cluster that is a few seconds; it is then usually current.
    #[must_use]
    pub fn staleness(&self) -> Duration {
        self.state.borrow().confirmed.elapsed()
    }

    /// Why the servers refuse the watch, if that needs an action: a permission or a credential is missing.
    #[must_use]
    pub fn error(&self) -> Option<Arc<Error>> {
        self.state.borrow().error.clone()
    }

    /// Waits until the items or the error have changed since the last call.
    pub async fn changed(&mut self) {
        if self.state.changed().await.is_err() {
            // The runtime of its task has ended.
            std::future::pending::<()>().await;
        }
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}
