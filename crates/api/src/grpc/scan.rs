//! `Scan`: one item of a stream in each message. The stream gets its credit back when the message has left.

use ringfort_request::{Item, List, Refusal, Scan};

use super::call::Call;
use super::{fields, v1};
use crate::Keys;
use crate::http::connection::link::closing;
use crate::reader::{ITEM_BYTES_MAX, ITEM_KEYS_MAX, Reader};
use crate::rules::listing::bound;

pub(super) async fn serve<B: Keys>(call: &mut Call<'_, B>) -> Result<(), Refusal> {
    let request: v1::ScanRequest = call.request().await?;
    let keys_max = if request.limit == 0 { u64::MAX } else { request.limit };
    let scan = Scan { list: parse(request)?, keys_max };
    let max_staleness = scan.list.max_staleness;
    let mut reader = Reader::new(call.backend, call.access, scan)?;
    loop {
        let page = reader.next(&call.hand_over().await?).await?;
        let staleness = call.staleness(page.staleness_ms, max_staleness)?;
        let items = page.items.into_iter().map(item_of).collect();
        let response = v1::ScanResponse { items, staleness };
        if !page.more {
            return call.answer_read(&response);
        }
        call.send(response).await?;
        if call.link.closing.get().is_some() {
            return Err(closing());
        }
        call.begin_step();
    }
}

pub(super) fn parse(request: v1::ScanRequest) -> Result<List, Refusal> {
    let after = Some(bound(request.after, "after")?).filter(|after| !after.is_empty());
    let (consistency, max_staleness) =
        fields::consistency(request.consistency, request.max_staleness)?;
    Ok(List {
        prefix: bound(request.prefix, "prefix")?,
        start: bound(request.start, "start")?,
        end: Some(bound(request.end, "end")?).filter(|end| !end.is_empty()),
        after: after.map(fields::key).transpose()?,
        limit: ITEM_KEYS_MAX,
        bytes_max: ITEM_BYTES_MAX,
        keys_only: request.keys_only,
        consistency,
        reverse: false,
        of_streams: false,
        max_staleness,
    })
}

pub(super) fn item_of(Item { key, version, value, ttl_ms }: Item) -> v1::Item {
    v1::Item { key: key.to_bytes(), value, version: version.0, ttl: ttl_ms.map(fields::duration) }
}
