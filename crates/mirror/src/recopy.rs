//! Copies a shard again that has outlasted the history of its source (`docs/rfd/0062-mirrors-that-fall-behind.md`).
//!
//! ```text
//!   staged pages:   deletions of the own items │ items and changes of the source │ changes up to a cut
//! ```
//!
//! The new copy is only staged, as a part of the next cut. So the shard keeps its data until all shards have staged that cut, and a
//! promotion before then drops the copy.

use std::time::Duration;

use bytes::Bytes;
use ringfort_request::{Code, CompleteCut, MirrorPage, Recopy, Refusal, ShardCut};
use ringfort_types::FeatureLevel;

use crate::calls::Host;
use crate::copy;
use crate::feed::Feed;
use crate::follow::{self, gone, read_page, unproven};
use crate::record::Record;
use crate::shards::Shards;

/// How long a shard copies before the other shards get their next cut. Otherwise the source could trim history that they need.
const ROUND_TIME: Duration = Duration::from_secs(1);
/// How many new copies of one shard a mirror without a pairing tries for one cut.
const COPIES_MAX: u64 = 3;

/// Stages a shard's part of a cut, or else the next pages of its new copy. Returns whether the shard has staged the cut.
pub(crate) async fn stage_cut_or_copy<H: Host>(
    shards: &Shards<'_, H>,
    feed: &Feed<'_>,
    shard: u32,
    (complete, cut): (CompleteCut, &ShardCut),
    keeps: bool,
) -> Result<bool, Refusal> {
    let state = feed.patience.call(shards.host, || shards.state(shard)).await?;
    if state.recopy.is_none_or(|recopy| recopy.items.is_none()) {
        if follow::stage(shards, feed, shard, cut, keeps).await? {
            return Ok(true);
        }
        Box::pin(begin(shards, shard, complete)).await?;
    }
    // The copy may end with changes from after the cut, so it needs a later cut.
    Box::pin(copy_some(shards, feed, shard, complete)).await.map(|()| false)
}

/// The failure of a mirror that is too full for a new copy. The mirror becomes broken, because each further attempt would load the source.
pub(crate) fn without_room(full: &Refusal) -> Refusal {
    let detail = format!(
        "it has outlasted the primary's history, and has no room for both its data and a new copy ({}). Give it more memory or disk, and run `ringfort mirror start` to try again",
        full.detail
    );
    Refusal::new(Code::HistoryGone, detail)
}

/// Passes on whether a mirror has staged its cut, unless the source keeps outrunning the new copies. No writer waits for a mirror that
/// is not paired, so its further copies would only load the source.
pub(crate) fn limit_copies<H: Host>(
    shards: &Shards<'_, H>,
    record: &Record,
    is_staged: bool,
) -> Result<bool, Refusal> {
    let mut copies = shards.copies.borrow_mut();
    if is_staged || !(record.is_drill || record.is_unpaired) {
        copies.clear();
    } else if copies.values().any(|begun| *begun > COPIES_MAX) {
        let detail = format!(
            "the primary's writes have outrun {COPIES_MAX} new copies, and do not wait for a drill or a mirror that is not paired. Raise history.max_bytes there or wait for fewer writes, and run `ringfort mirror start` to try again"
        );
        return Err(Refusal::new(Code::HistoryGone, detail));
    }
    Ok(is_staged)
}

/// Drops what the shard has staged, and marks the beginning of a new copy.
async fn begin<H: Host>(
    shards: &Shards<'_, H>,
    shard: u32,
    complete: CompleteCut,
) -> Result<(), Refusal> {
    if shards.level < FeatureLevel::RECOPIES.0.into() {
        return Err(gone(shard));
    }
    shards.catch_up(shard, complete).await?;
    let page =
        MirrorPage { position: shards.state(shard).await?.position, ..MirrorPage::default() };
    let recopy = Recopy { deletions: Some(Bytes::new()), items: Some(Bytes::new()) };
    shards.stage(shard, part_of(recopy, page)).await?;
    *shards.copies.borrow_mut().entry(shard).or_default() += 1;
    Ok(())
}

async fn copy_some<H: Host>(
    shards: &Shards<'_, H>,
    feed: &Feed<'_>,
    shard: u32,
    complete: CompleteCut,
) -> Result<(), Refusal> {
    let (host, patience) = (shards.host, &feed.patience);
    let (until, mut is_behind) = (host.now() + ROUND_TIME, false);
    patience.is_long.set(true);
    while host.now() < until {
        let state = shards.state(shard).await?;
        let Some(Recopy { deletions, items: Some(items) }) = state.recopy.map(|it| *it) else {
            break;
        };
        let (page, _reservation) = if deletions.is_some() {
            let list = || copy::deletions(host, shard, deletions.clone());
            let (changes, deletions) = patience.call(host, list).await?;
            let page = MirrorPage { changes, position: state.staged, ..MirrorPage::default() };
            (part_of(Recopy { deletions, items: Some(items) }, page), None)
        } else {
            // Until the first item is staged, the copy needs no changes.
            let last = state.staged.as_ref().filter(|_| !items.is_empty());
            let read = copy::next_read(shards, last, Some(items), is_behind);
            let read = || read_page(shards, feed, shard, read.clone(), None);
            let (page, reservation) = patience.call(host, read).await?;
            if page.is_gone {
                return begin(shards, shard, complete).await;
            }
            // The source may have been put back since it gave its proof. Fingerprints tie each later page to this one.
            if last.is_none() && !page.continues_mirror {
                return Err(unproven(shard));
            }
            shards.is_source_busy.set(page.restraint > 0);
            is_behind = page.through < page.end;
            let mut page = copy::mirrored(page);
            (
                part_of(Recopy { deletions: None, items: page.cursor.take() }, page),
                Some(reservation),
            )
        };
        patience.call(host, || shards.stage(shard, page.clone())).await?;
    }
    Ok(())
}

fn part_of(recopy: Recopy, page: MirrorPage) -> MirrorPage {
    MirrorPage { recopy: Some(Box::new(recopy)), is_resumable: true, ..page }
}
