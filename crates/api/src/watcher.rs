//! Reads a watch for a caller, for every protocol. The caller and its permission are checked before each batch of lines.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringfort_auth::Verb;
use ringfort_request::{Code, Context, FROM_STATE, Note, Refusal, Selector, Watch, WatchBatch};

use crate::access::Access;
use crate::budget::{Budget, COUNTED_BYTES_MIN, Reservation};
use crate::http::connection::link::{Link, closing};
use crate::notes::Subject;
use crate::rules::listing::bound;
use crate::rules::operation::refuse_key;
use crate::watchers::Place;
use crate::{Keys, Serving, Watchers, Watching};

/// A batch with more than this is sent in several pieces.
pub(crate) const PIECE_BYTES: usize = 32 << 10;
const CONFIRM_TIME: Duration = Duration::from_secs(5);

pub(crate) struct Watcher {
    source: Box<dyn Watching>,
    prefix: Bytes,
    /// For the small changes of the batch that is being sent.
    reservation: Reservation,
    _place: Place,
}

/// The selector of a request that has a whole name, or else a prefix.
pub(crate) fn selector(
    is_channel: bool,
    name: Option<Bytes>,
    prefix: Option<Bytes>,
) -> Result<Selector, Refusal> {
    let is_exact = name.is_some();
    let prefix = match (name, prefix) {
        (Some(_), Some(_)) => {
            return Err(Refusal::new(Code::InvalidArgument, "key and prefix exclude each other"));
        }
        (Some(name), None) => {
            ringfort_types::Key::new(name).map_err(|error| refuse_key(&error))?.to_bytes()
        }
        (None, prefix) => bound(prefix.unwrap_or_default(), "prefix")?,
    };
    Ok(Selector { is_channel, prefix, is_exact, has_streams: false })
}

/// Whether a batch belongs to the initial state, from which a client cannot resume.
pub(crate) fn is_state(batch: &WatchBatch) -> bool {
    batch.token.as_deref() == Some(FROM_STATE)
}

/// A router leaves this to the node.
fn check(backend: &impl Serving, access: &Access<'_>, prefix: &[u8]) -> Result<(), Refusal> {
    if backend.upstream().is_some() { Ok(()) } else { access.caller()?.check(Verb::Read, prefix) }
}

impl Watcher {
    /// Opens a watch, and waits for its first lines until the deadline.
    pub(crate) async fn open<B: Keys>(
        backend: &B,
        access: &Access<'_>,
        context: &Context,
        watchers: &Watchers,
        watch: &Watch,
    ) -> Result<(Self, WatchBatch), Refusal> {
        let prefix = Bytes::copy_from_slice(&watch.selector.prefix);
        access.note_subject(Subject::Prefix(prefix.clone()));
        check(backend, access, &prefix)?;
        let place = watchers.enter()?;
        let source = access
            .forward(backend, context, async |context: &Context| {
                backend.watch(context, watch).await
            })
            .await?;
        let late = |_| {
            Refusal::new(
                Code::Timeout,
                "a shard of the watch has no leader or has not answered in time, or the watch has waited for memory (limits.inflight_bytes)",
            )
        };
        let mut watcher =
            Self { source, prefix, reservation: Reservation::default(), _place: place };
        let first =
            tokio::time::timeout(context.deadline.since(backend.now()), watcher.take(backend))
                .await
                .map_err(late)?;
        if let (Some(Note::End(why)), true) = (&first.note, first.changes.is_empty()) {
            return Err(why.clone());
        }

        watcher.confirm(backend, access).await?;
        Ok((watcher, first))
    }

    /// The next lines. It must not be called after an end.
    pub(crate) async fn next<B: Keys>(
        &mut self,
        backend: &B,
        access: &Access<'_>,
        link: &Link,
    ) -> WatchBatch {
        let batch = tokio::select! {
            biased;
            () = link.until_closing() => return WatchBatch::end(closing()),
            batch = self.take(backend) => batch,
        };
        self.confirm(backend, access).await.map_or_else(WatchBatch::end, |()| batch)
    }

    /// The next batch of the source, as soon as the budget has room for its large values. A watch waits where a read would be refused.
    async fn take(&mut self, backend: &impl Serving) -> WatchBatch {
        self.reservation = Reservation::default();
        let mut batch = self.source.next().await;
        let bytes: usize = batch.changes.iter().map(|change| change.bytes()).sum();
        if bytes >= COUNTED_BYTES_MIN {
            self.reservation = hold(&backend.budget(), &mut batch).await;
        }
        self.source.release();
        batch
    }

    async fn confirm(&self, backend: &impl Serving, access: &Access<'_>) -> Result<(), Refusal> {
        access.confirm(backend, backend.now() + CONFIRM_TIME).await?;
        check(backend, access, &self.prefix)
    }
}

/// Counts the changes of a batch towards the budget. Small changes never wait, so that stalled readers of large values do not delay them.
///
/// The large values are counted together. A watch that kept some of them while it waited for the others could wait for itself.
async fn hold(budget: &Budget, batch: &mut WatchBatch) -> Reservation {
    let (large, small): (Vec<_>, Vec<_>) =
        batch.changes.iter_mut().partition(|change| change.value.len() >= COUNTED_BYTES_MIN);
    let values = loop {
        let mut values = Vec::from_iter(large.iter().map(|change| change.value.clone()));
        if budget.hold(&mut values, 0).is_ok() {
            break values;
        }
        // A failed attempt may have taken shared copies, which count.
        drop(values);
        budget.until_free(large.iter().map(|change| change.value.len()).sum()).await;
    };
    for (change, value) in large.into_iter().zip(values) {
        let change = Arc::make_mut(change);
        // The key may be a slice of the copy that the shared value replaces.
        (change.key, change.value) = (Bytes::copy_from_slice(&change.key), value);
    }
    budget.reserve_anyway(small.iter().map(|change| change.bytes()).sum())
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::Waker;

    use super::*;

    #[test]
    fn a_watch_holds_nothing_while_it_waits_for_the_budget() {
        let values = [Bytes::from(vec![1; 20_000]), Bytes::from(vec![2; 1_040_000])];
        let mut batch = WatchBatch { changes: vec![Arc::default(); 2], ..WatchBatch::default() };
        for (change, value) in batch.changes.iter_mut().zip(&values) {
            Arc::make_mut(change).value = value.clone();
        }
        let budget = Budget::new(1 << 20);
        let other_reader = budget.share(values[0].clone()).unwrap();
        let mut context = std::task::Context::from_waker(Waker::noop());
        let mut held = pin!(hold(&budget, &mut batch));
        assert!(held.as_mut().poll(&mut context).is_pending());
        drop(other_reader);
        assert_eq!(budget.bytes(), 0);
        assert!(held.as_mut().poll(&mut context).is_ready());
        assert_eq!(budget.bytes(), 1_060_000);
    }
}
