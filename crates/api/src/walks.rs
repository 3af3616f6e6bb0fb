//! Answers that take several plain listings: a count, and a page with a delimiter. For every protocol, on nodes and routers.
//!
//! Each listing checks the permissions and is executed in bounded turns. No further one begins after half of the request's time,
//! or of what `max_staleness` leaves.

use std::time::Duration;

use bytes::Bytes;
use ringfort_request::{Context, List, Page, Refusal};
use ringfort_types::Key;

use crate::Keys;
use crate::access::Access;
use crate::rules::folders::{FolderPage, Folders};
use crate::rules::listing::continues_after;

/// The most listings of one count.
const COUNT_STEPS_MAX: usize = 10;

/// A part of a count.
#[derive(Debug, Default)]
pub(crate) struct Count {
    pub(crate) keys: u64,
    /// The last key that was counted, if more may follow.
    pub(crate) next_after: Option<Key>,
    pub(crate) staleness_ms: Option<u64>,
}

pub(crate) async fn count<B: Keys>(
    backend: &B,
    access: &Access<'_>,
    context: &Context,
    mut list: List,
) -> Result<Count, Refusal> {
    let mut count = Count::default();
    for _ in 0..COUNT_STEPS_MAX {
        let page = step(backend, access, context, list.clone()).await?;
        count.keys += page.items.len() as u64;
        count.staleness_ms = count.staleness_ms.max(page.staleness_ms);
        list.after = continues_after(&page)?.cloned();
        if list.after.is_none() || is_late(backend, context, list.max_staleness, count.staleness_ms)
        {
            break;
        }
    }
    Ok(Count { next_after: list.after, ..count })
}

pub(crate) async fn folders<B: Keys>(
    backend: &B,
    access: &Access<'_>,
    context: &Context,
    list: List,
    delimiter: Bytes,
) -> Result<FolderPage, Refusal> {
    let (limit, mut age_ms) = (list.max_staleness, None);
    let mut folders = Folders::new(list, delimiter);
    while let Some(list) = folders.next_step() {
        let page = step(backend, access, context, list).await?;
        age_ms = age_ms.max(page.staleness_ms);
        folders.handle(page);
        if is_late(backend, context, limit, age_ms) {
            break;
        }
    }
    Ok(folders.finish())
}

/// A listing that has an item if more follow.
async fn step<B: Keys>(
    backend: &B,
    access: &Access<'_>,
    context: &Context,
    list: List,
) -> Result<Page, Refusal> {
    let page = access.list(backend, context, list).await?;
    continues_after(&page)?;
    Ok(page)
}

fn is_late(
    backend: &impl Keys,
    context: &Context,
    max_staleness: Option<Duration>,
    age_ms: Option<u64>,
) -> bool {
    let (now, age) = (backend.now(), Duration::from_millis(age_ms.unwrap_or(0)));
    let spent = now.since(context.arrived);
    spent >= context.deadline.since(now)
        || max_staleness.is_some_and(|limit| spent >= limit.saturating_sub(age) / 2)
}
