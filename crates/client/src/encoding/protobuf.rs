//! Batches and listings of a gateway in protobuf, where keys and values are plain bytes.
//!
//! Each request offers the format in `Accept`, and the content type of the response says whether it was chosen.
//!
//! Sources: `docs/formats/gateway.md`; RFD 21.

use bytes::Bytes;
use http::HeaderValue;
use http::header::ACCEPT;
use prost::Message;
use ringfort_request::{Item, Operation};
use ringfort_types::{Key, Version};

use crate::encoding::answer::Answer;
use crate::encoding::call::Call;
use crate::encoding::listing::ListPage;
use crate::encoding::wire::version_asked;
use crate::generated::{self, operation::Op};
use crate::transport::events;

pub(crate) const MEDIA_TYPE: &str = "application/vnd.ringfort.gateway.v1+protobuf";
const OFFER: &str = "application/vnd.ringfort.gateway.v1+protobuf, */*";

/// Asks for a response in protobuf.
pub(crate) fn offer(call: Call) -> Call {
    call.header(ACCEPT, HeaderValue::from_static(OFFER))
}

/// Also accepts a stream of so many keys.
pub(crate) fn offer_stream(call: &mut Call, keys_max: u64) {
    let offer = format!("{MEDIA_TYPE}, {};keys={keys_max}, */*", events::MEDIA_TYPE);
    call.headers.retain(|(name, _)| name != ACCEPT);
    call.headers.push((ACCEPT, offer.try_into().expect("the offer is visible ASCII")));
    call.takes_stream = true;
}

/// Whether the body of a response is protobuf.
pub(crate) fn is_chosen(answer: &Answer) -> bool {
    answer.header("content-type") == Some(MEDIA_TYPE)
}

/// Encodes a batch. `None`: the schema lacks one of its operations or conditions, so the batch needs JSON.
pub(crate) fn batch(operations: &[Operation], atomic: bool) -> Option<Bytes> {
    let ops = operations.iter().map(operation_of).collect::<Option<_>>()?;
    Some(generated::Batch { ops, atomic }.encode_to_vec().into())
}

/// Decodes the results of a batch. Values are slices of the body.
pub(crate) fn results(body: &Bytes) -> Result<Vec<generated::OperationResult>, String> {
    Ok(generated::Results::decode(body.clone()).map_err(|error| error.to_string())?.results)
}

/// Decodes a page of a listing. Values are slices of the body.
pub(crate) fn page(body: &Bytes) -> Result<ListPage, String> {
    let page = generated::Page::decode(body.clone()).map_err(|error| error.to_string())?;
    // A proxy that speaks HTTP/1.0 with the node cannot tell whether a body is complete.
    let next_cursor = page.next_cursor.ok_or("the page has no end")?;
    let next_cursor = Some(next_cursor).filter(|cursor| !cursor.is_empty());
    Ok(ListPage { items: items(page.items)?, next_cursor })
}

/// Converts the items of a page or a stream.
pub(crate) fn items(items: Vec<generated::Item>) -> Result<Vec<Item>, String> {
    let item = |generated::Item { key, value, version, ttl_ms }| {
        // Keys outlive their page, as the position of a listing. A slice would keep the whole body in memory.
        let key = Key::new(Bytes::copy_from_slice(&key)).map_err(|error| error.to_string())?;
        Ok(Item { key, version: Version(version), value, ttl_ms })
    };
    items.into_iter().map(item).collect()
}

fn operation_of(operation: &Operation) -> Option<generated::Operation> {
    use generated::operation::{Delete, Get, Put};
    let op = match operation {
        Operation::Get { .. } => Op::Get(Get {}),
        Operation::Put { value, ttl, condition, .. } => Op::Put(Put {
            value: value.clone(),
            ttl_ms: ttl.map(|ttl| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)),
            if_version: version_asked(condition).ok()?,
        }),
        Operation::Delete { condition, .. } => {
            Op::Delete(Delete { if_version: version_asked(condition).ok()? })
        }
        _ => return None,
    };
    Some(generated::Operation { key: operation.key().to_bytes(), op: Some(op) })
}
