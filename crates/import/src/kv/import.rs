//! Reads a checked input again, and writes its rows in parallel batches.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use ringfort_client::Quota;
use ringfort_types::limits::BATCH_OPERATIONS_MAX;
use ringfort_types::request::Condition;
use tokio::sync::mpsc;
use tokio::task::{JoinError, JoinSet, LocalSet};

use super::check::Checked;
use super::clock::Skew;
use super::file::{Hints, Problem, ReadError, Row, Rows};
use super::input::Input;
use super::pace::Pace;
use super::send::{Sender, Stop, Tally};
use crate::cluster::{self, Cluster};
use crate::error::Error;

/// The keys and values of a batch. In base64 they grow by a third, and stay far below the 16 MiB of a request. A larger row is alone.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// The keys and values of all requests under way. A larger row is alone.
const SENDING_BYTES_MAX: usize = 16 << 20;

#[derive(Default)]
struct Batch {
    rows: Vec<Row>,
    bytes: usize,
}

/// The import of an input that has passed its [check](super::check()).
pub struct Import {
    pub cluster: Cluster,
    pub input: Arc<Input>,
    pub hints: Hints,
    /// Whether keys that exist keep their values.
    pub if_absent: bool,
    /// The number of full batches that are sent at once. `None`: a load that leaves capacity for other clients.
    pub parallel: Option<u8>,
}

impl Import {
    /// Fails if the cluster's clock or caches do not allow the import. Returns each cache that gets keys, with the line of its first key.
    pub async fn prepare(&self, checked: &Checked) -> Result<Vec<(u64, Quota)>, Error> {
        if checked.needs_clock {
            Skew::measure(&self.cluster).await?.check()?;
        }
        let (caches, _) = self.cluster.prepare(cluster::caches).await?;
        filled_caches(&self.input, &self.hints, &caches, self.if_absent)
    }

    /// Writes the rows. Returns what has become of them, and the failure if the import is incomplete.
    pub async fn run(self, checked: &Checked) -> (Tally, Option<Stop>) {
        let Self { cluster, input, hints, if_absent, parallel } = self;
        let sender = Rc::new(Sender {
            cluster,
            condition: if if_absent { Condition::Absent } else { Condition::Always },
            pace: Pace::new(parallel, Instant::now()),
            tally: RefCell::default(),
            stop: RefCell::new(None),
        });
        let (queue, batches) = mpsc::channel(1);
        let reading = tokio::task::spawn_blocking({
            let input = Arc::clone(&input);
            move || read(&input, &hints, &queue)
        });
        LocalSet::new().run_until(send_all(&sender, batches)).await;
        let (read, tally) = (joined(reading.await), sender.tally.take());
        let is_short = tally.imported + tally.skipped + tally.expired != checked.keys;
        let unread = read.err().or_else(|| is_short.then(|| input.changed()));
        let unsent =
            sender.stop.take().map(|Stop { error, line }| Stop { error: error.into(), line });
        (tally, unsent.or(unread.map(|error| Stop { error, line: None })))
    }
}

/// The result of a task. Its panic continues here.
pub(super) fn joined<T>(result: Result<T, JoinError>) -> T {
    // No task is cancelled.
    result.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

/// Finds the first row in each cache. Fails for a row that a cache would refuse as the acquisition of a lock.
fn filled_caches(
    input: &Input,
    hints: &Hints,
    caches: &[Quota],
    if_absent: bool,
) -> Result<Vec<(u64, Quota)>, Error> {
    let failure = |error| read_failure(input, error);
    let mut rows = Rows::open(input.reader(), hints).map_err(failure)?;
    let (mut names, mut filled) = (BTreeSet::new(), Vec::new());
    while !caches.is_empty()
        && let Some(Row { key, line, ttl, .. }) = rows.next().map_err(failure)?
    {
        let covers = |cache: &&Quota| key.as_bytes().starts_with(cache.prefix.as_bytes());
        let Some(cache @ Quota { name, .. }) = caches.iter().find(covers) else { continue };
        if if_absent && ttl.is_some() {
            let cause = format!(
                "the cache {name:?} refuses --if-absent for a key with a time to live, because such a write acquires a lock. Import without --if-absent, or before you create the cache. Nothing was written."
            );
            return Err(Error::Invalid(input.located(&Problem { line, cause })));
        }
        if names.insert(name) {
            filled.push((line, cache.clone()));
        }
    }
    Ok(filled)
}

/// The failure of a read after the check, which has found no malformed row.
fn read_failure(input: &Input, error: ReadError) -> Error {
    match error {
        ReadError::Io(error) => input.unreadable(&error),
        ReadError::Row(_) | ReadError::File(_) => input.changed(),
    }
}

/// Fills the queue until the input ends or the queue is closed.
fn read(input: &Input, hints: &Hints, queue: &mpsc::Sender<Batch>) -> Result<(), Error> {
    let failure = |error| read_failure(input, error);
    let mut rows = Rows::open(input.reader(), hints).map_err(failure)?;
    let mut batch = Batch::default();
    loop {
        let row = rows.next().map_err(failure)?;
        let bytes = row.as_ref().map_or(0, |row| row.key.as_bytes().len() + row.value.len());
        let is_full =
            batch.rows.len() == BATCH_OPERATIONS_MAX || batch.bytes + bytes > BATCH_BYTES_MAX;
        if (is_full || row.is_none()) && !batch.rows.is_empty() {
            input.ensure_unchanged()?;
            if queue.blocking_send(std::mem::take(&mut batch)).is_err() {
                // The sender has stopped, and knows why.
                return Ok(());
            }
        }
        let Some(row) = row else { return Ok(()) };
        batch.rows.push(row);
        batch.bytes += bytes;
    }
}

/// Sends batches until the queue ends or one fails, and waits for all that have begun.
async fn send_all(sender: &Rc<Sender>, mut batches: mpsc::Receiver<Batch>) {
    let (mut sending, mut sending_bytes) = (JoinSet::new(), 0);
    while let Some(Batch { rows, bytes }) = batches.recv().await {
        while (sending.len() >= sender.pace.requests || sending_bytes + bytes > SENDING_BYTES_MAX)
            && let Some(sent_bytes) = sending.join_next().await
        {
            sending_bytes -= joined::<usize>(sent_bytes);
        }
        if sender.is_stopped() {
            break;
        }
        sending_bytes += bytes;
        let sender = Rc::clone(sender);
        sending.spawn_local(async move {
            sender.send(rows).await;
            bytes
        });
    }
    drop(batches);
    sending.join_all().await;
}
