//! Counts and deletes what a range of the cluster has.

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use ringfort_request::redis::keys;
use ringfort_request::{BackupPage, BackupRead, Change, ChangeKind, Load, RestoreState};

use super::claims::{CALLS_MAX, Claims};
use super::mapping::Mapping;
use crate::calls::Calls;
use crate::{Error, Event, Observer, Phase};

/// Of the names in a page.
const PAGE_BYTES: u64 = 32 << 10;

/// The keys and messages of a range.
#[derive(Clone, Copy, Default)]
pub(super) struct Present {
    pub(super) items: u64,
    pub(super) bytes: u64,
}

/// Refuses a range that has something, unless that may be replaced.
pub(super) async fn count(
    calls: &Calls<'_>,
    shards: u32,
    mapping: &Mapping,
    replaces: bool,
) -> Result<Present, Error> {
    let of_shard = async |shard| {
        let (mut present, mut cursor) = (Present::default(), Some(Bytes::new()));
        while cursor.is_some() {
            let page = list(calls, shard, mapping, cursor).await?;
            if let Some(first) = page.changes.first().filter(|_| !replaces) {
                let kind = if first.kind().is_of_stream() { "stream" } else { "key" };
                let or_replace = if mapping.is_partial {
                    ""
                } else {
                    ", or delete what is there with --replace"
                };
                let or_match = match keys::split(&mapping.range) {
                    Some(_) => {
                        ". To add only the missing keys of a Redis database, give --redis and --match '*'"
                    }
                    None => "",
                };
                return Err(Error::Cluster(format!(
                    "the range is not empty: it has the {kind} \"{:.100}\". Restore under another prefix with --into{or_replace}{or_match}",
                    first.key.escape_ascii().to_string()
                )));
            }
            present.items += page
                .changes
                .iter()
                .filter(|item| !matches!(item.kind(), ChangeKind::Stream | ChangeKind::Parked))
                .count() as u64;
            (present.bytes, cursor) = (present.bytes + page.stored_bytes, page.cursor);
        }
        Ok(present)
    };
    let add = async |sum: Present, more: Present| {
        Ok(Present { items: sum.items + more.items, bytes: sum.bytes + more.bytes })
    };
    stream::iter(0..shards)
        .map(of_shard)
        .buffer_unordered(CALLS_MAX)
        .try_fold(Present::default(), add)
        .await
}

/// Deletes the range in some of the closed shards.
pub(super) async fn clear(
    claims: &Claims<'_>,
    mapping: &Mapping,
    is_meant: impl Fn(&RestoreState) -> bool,
    observer: Observer<'_>,
) -> Result<(), Error> {
    observer(Event::Began(Phase::Delete, None));
    let of_shard = async |(shard, state): (u32, &RestoreState)| {
        let mut cursor = Some(Bytes::new());
        while cursor.is_some() {
            let page = list(&claims.calls, shard, mapping, cursor).await?;
            let longest = page.changes.iter().map(Change::bytes).max().unwrap_or(1);
            for items in page.changes.chunks((claims.batch_bytes / longest).max(1)) {
                let changes = items.iter().map(Change::deletion).collect();
                claims
                    .load(shard, 0, Load { after: state.loaded, through: state.loaded, changes })
                    .await?;
            }
            observer(Event::Advanced(page.changes.len() as u64));
            cursor = page.cursor;
        }
        Ok(())
    };
    let shards =
        (0..).zip(&claims.states).filter(|(_, state)| state.claim.is_some() && is_meant(state));
    stream::iter(shards).map(of_shard).buffer_unordered(CALLS_MAX).try_collect().await
}

async fn list(
    calls: &Calls<'_>,
    shard: u32,
    mapping: &Mapping,
    cursor: Option<Bytes>,
) -> Result<BackupPage, Error> {
    let mut page = list_prefix(calls, shard, &mapping.range, cursor).await?;
    let listed = page.changes.len() as u64;
    page.changes.retain(|item| mapping.covers_item(item.kind(), &item.key));
    // A page states only the size of all its items together.
    page.stored_bytes = page.stored_bytes.saturating_mul(page.changes.len() as u64) / listed.max(1);
    Ok(page)
}

/// The next names with a prefix in one shard, even if the prefix is closed.
pub(super) async fn list_prefix(
    calls: &Calls<'_>,
    shard: u32,
    prefix: &Bytes,
    cursor: Option<Bytes>,
) -> Result<BackupPage, Error> {
    let read = BackupRead {
        cursor,
        bytes_max: PAGE_BYTES,
        listed: Some(prefix.clone()),
        ..BackupRead::of_this_version()
    };
    calls.call(shard, read).await
}
