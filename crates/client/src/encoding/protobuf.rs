//! Batches and listings of a gateway in protobuf, where keys and values are plain bytes.
//!
//! Each request offers the format in `Accept`, and the content type of the response says whether it was chosen. A batch is sent in it only
//! to a node that has announced it at its last health check. Older nodes get and send JSON.
//!
//! Sources: `docs/formats/gateway.md`; RFD 21.

use bytes::Bytes;
use http::HeaderValue;
use http::header::{ACCEPT, CONTENT_TYPE};
use prost::Message;
use ringfort_request::{Item, Operation};
use ringfort_types::{Key, Version};

use crate::calls::keys::ListPage;
use crate::encoding::batch_wire::{self, version_asked};
use crate::encoding::call::{Answer, Call};
use crate::encoding::wire;
use crate::generated::{self, operation::Op};
use crate::transport::events;

const MEDIA_TYPE: &str = "application/vnd.ringfort.gateway.v1+protobuf";
const OFFER: &str = "application/vnd.ringfort.gateway.v1+protobuf, */*";

/// Asks for a response in protobuf, if the node knows it.
pub(crate) fn offer(call: Call) -> Call {
    call.header(ACCEPT, HeaderValue::from_static(OFFER))
}

/// Also accepts a stream of so many keys. Earlier nodes refuse any header and parameter that they do not know, but no media type.
pub(crate) fn offer_stream(call: &mut Call, keys_max: u64) {
    let offer = format!("{MEDIA_TYPE}, {};keys={keys_max}, */*", events::MEDIA_TYPE);
    call.headers.retain(|(name, _)| name != ACCEPT);
    call.headers.push((ACCEPT, offer.try_into().expect("the offer is visible ASCII")));
    call.takes_stream = true;
}

/// Whether the response to a health check says that the node takes batches in protobuf.
pub(crate) fn is_announced(answer: &Answer) -> bool {
    answer.header("accept-post") == Some(MEDIA_TYPE)
}

/// Whether the body of a response is protobuf.
pub(crate) fn is_chosen(answer: &Answer) -> bool {
    answer.header("content-type") == Some(MEDIA_TYPE)
}

/// A batch that each attempt encodes for its node.
pub(crate) struct Unencoded {
    operations: Vec<Operation>,
    atomic: bool,
    /// The size of its keys and values.
    pub(crate) bytes: usize,
}

impl Unencoded {
    /// Fails if a condition is not supported in batches.
    pub(crate) fn new(operations: &[Operation], atomic: bool) -> Result<Self, String> {
        let mut bytes = 0;
        for operation in operations {
            bytes += operation.key().as_bytes().len() + operation.value_bytes();
            version_asked(operation.condition())?;
        }
        Ok(Self { operations: operations.to_vec(), atomic, bytes })
    }

    /// The call with this batch as its body, in protobuf or else in JSON.
    pub(crate) fn encode(&self, call: &Call, as_protobuf: bool) -> Result<Call, String> {
        let (media_type, body) = if as_protobuf {
            let ops = self.operations.iter().map(operation_of).collect::<Result<_, _>>()?;
            (MEDIA_TYPE, generated::Batch { ops, atomic: self.atomic }.encode_to_vec().into())
        } else {
            (wire::JSON, batch_wire::encode(&self.operations, self.atomic)?)
        };
        let call = Call { body, batch: None, ..call.clone() };
        Ok(call.header(CONTENT_TYPE, HeaderValue::from_static(media_type)))
    }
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

fn operation_of(operation: &Operation) -> Result<generated::Operation, String> {
    use generated::operation::{Delete, Get, Put};
    let op = match operation {
        Operation::Get { .. } => Op::Get(Get {}),
        Operation::Put { value, ttl, condition, .. } => Op::Put(Put {
            value: value.clone(),
            ttl_ms: ttl.map(|ttl| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)),
            if_version: version_asked(condition)?,
        }),
        Operation::Delete { condition, .. } => {
            Op::Delete(Delete { if_version: version_asked(condition)? })
        }
        _ => {
            return Err("this operation exists only in JSON".into());
        }
    };
    Ok(generated::Operation { key: operation.key().to_bytes(), op: Some(op) })
}
