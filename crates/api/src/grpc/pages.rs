//! `List`, `Count` and `DeleteRange`: one page for each call.

use bytes::Bytes;
use ringfort_request::{List, Refusal};
use ringfort_types::Key;
use ringfort_types::limits::{LIST_LIMIT_DEFAULT, LIST_LIMIT_MAX};

use super::call::Call;
use super::{fields, scan, v1};
use crate::rules::listing::{bound, counting};
use crate::rules::range_delete::{self, Asked};
use crate::{Keys, walks};

/// A page ends at this size: far below the 4 MiB that gRPC clients accept by default.
const PAGE_BYTES_MAX: usize = 1 << 20;

pub(super) async fn list<B: Keys>(call: &mut Call<'_, B>) -> Result<(), Refusal> {
    let v1::ListRequest {
        prefix,
        start,
        end,
        limit,
        keys_only,
        consistency,
        after,
        delimiter,
        reverse,
        max_staleness,
    } = call.request().await?;
    let range = v1::ScanRequest {
        prefix,
        start,
        end,
        limit: 0,
        keys_only,
        consistency,
        after,
        max_staleness,
    };
    let limit = match limit as usize {
        0 => LIST_LIMIT_DEFAULT,
        limit @ 1..=LIST_LIMIT_MAX => limit,
        _ => return Err(fields::invalid(format!("limit is at most {LIST_LIMIT_MAX}"))),
    };
    let delimiter = bound(delimiter, "delimiter")?;
    let list = List { limit, bytes_max: PAGE_BYTES_MAX, reverse, ..scan::parse(range)? };
    let max_staleness = list.max_staleness;
    let context = call.hand_over().await?;
    let page = walks::folders(call.backend, call.access, &context, list, delimiter).await?;
    call.answer_read(&v1::ListResponse {
        items: page.items.into_iter().map(scan::item_of).collect(),
        prefixes: page.folders.iter().map(Key::to_bytes).collect(),
        next_after: page.next_after.as_ref().map_or_default(Key::to_bytes),
        staleness: call.staleness(page.staleness_ms, max_staleness)?,
    })
}

pub(super) async fn count<B: Keys>(call: &mut Call<'_, B>) -> Result<(), Refusal> {
    let v1::CountRequest { prefix, start, end, consistency, after, max_staleness } =
        call.request().await?;
    let range = v1::ScanRequest {
        prefix,
        start,
        end,
        limit: 0,
        keys_only: true,
        consistency,
        after,
        max_staleness,
    };
    let List { prefix, start, end, after, consistency, max_staleness, .. } = scan::parse(range)?;
    let list = List {
        after,
        max_staleness,
        ..counting(prefix, start, end.unwrap_or_default(), consistency)
    };
    let context = call.hand_over().await?;
    let count = walks::count(call.backend, call.access, &context, list).await?;
    call.answer_read(&v1::CountResponse {
        count: count.keys,
        next_after: count.next_after.as_ref().map_or_default(Key::to_bytes),
        staleness: call.staleness(count.staleness_ms, max_staleness)?,
    })
}

pub(super) async fn delete_range<B: Keys>(call: &mut Call<'_, B>) -> Result<(), Refusal> {
    let request: v1::DeleteRangeRequest = call.request().await?;
    let position = [request.session, request.sequence, request.lowest_open];
    let identity = fields::identity(&request.idempotency_key, position)?;
    let v1::DeleteRangeRequest { prefix, start, end, all, dry_run, after, .. } = request;
    let checked = |name: &str, bound: Option<Bytes>| match bound {
        Some(bound) if bound.is_empty() && !all => Err(range_delete::empty_bound(name)),
        bound => Ok(bound.unwrap_or_default()),
    };
    let (prefix, start) = (checked("prefix", prefix)?, checked("start", start)?);
    let delete = Asked { prefix, start, end, all, dry_run, is_forwarded: false }.check(identity)?;
    let last = Some(after).filter(|after| !after.is_empty()).map(fields::key).transpose()?;
    let rest = range_delete::after(delete, last.as_ref())?;
    let context = call.hand_over().await?;
    let deleted = call.access.delete_range(call.backend, &context, rest).await?;
    let next_after = deleted.next_after.as_ref().map_or_default(Key::to_bytes);
    call.answer(&v1::DeleteRangeResponse {
        deleted: deleted.keys,
        next_after,
        replayed: deleted.replayed,
    })
}
