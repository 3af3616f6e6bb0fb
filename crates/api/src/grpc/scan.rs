//! `Scan`: a listing as a stream, one page in each message. The next page is read when the previous one has left.

use ringfort_request::{Item, List, Refusal};

use super::call::{Call, closing};
use super::{fields, v1};
use crate::Keys;
use crate::rules::listing::{bound, continues_after};

const PAGE_ITEMS_MAX: usize = 1000;
/// A page ends at this size: far below the 4 MiB that clients accept by default, and all that a slow client keeps in memory.
const PAGE_BYTES_MAX: usize = 256 << 10;

pub(super) async fn serve<B: Keys>(call: &mut Call<'_, B>) -> Result<(), Refusal> {
    let request: v1::ScanRequest = call.request().await?;
    let mut wanted =
        usize::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
    let mut list = parse(request)?;
    loop {
        list.limit = wanted.min(PAGE_ITEMS_MAX);
        let earlier = call.access.caller()?;
        let context = call.hand_over().await?;
        let page = call.access.continue_list(call.backend, &context, &list, &earlier).await?;
        wanted = wanted.saturating_sub(page.items.len());
        list.after = continues_after(&page)?.cloned();
        let staleness = call.staleness(page.staleness_ms);
        let items = page.items.into_iter().map(item_of).collect();
        let response = v1::ScanResponse { items, staleness };
        if list.after.is_none() || wanted == 0 {
            return call.answer_read(&response);
        }
        call.send(response).await?;
        if call.link.closing.get().is_some() {
            return Err(closing());
        }
        call.begin_step();
    }
}

fn parse(request: v1::ScanRequest) -> Result<List, Refusal> {
    let after = Some(bound(request.after, "after")?).filter(|after| !after.is_empty());
    Ok(List {
        prefix: bound(request.prefix, "prefix")?,
        start: bound(request.start, "start")?,
        end: Some(bound(request.end, "end")?).filter(|end| !end.is_empty()),
        after: after.map(fields::key).transpose()?,
        limit: PAGE_ITEMS_MAX,
        bytes_max: PAGE_BYTES_MAX,
        keys_only: request.keys_only,
        consistency: fields::consistency(request.consistency)?,
    })
}

fn item_of(Item { key, version, value, ttl_ms }: Item) -> v1::Item {
    v1::Item { key: key.to_bytes(), value, version: version.0, ttl: ttl_ms.map(fields::duration) }
}
