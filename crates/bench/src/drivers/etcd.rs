//! The driver for etcd over gRPC. It uses `Put`, linearizable `Range`, `DeleteRange` and `Txn` of `etcdserverpb.KV`, and `Watch`.
//!
//! The messages are defined here, with the field numbers of etcd's `rpc.proto` and `kv.proto`, but only with the fields that are
//! needed. Protobuf ignores the other fields of responses.

use bytes::Bytes;
use http::uri::PathAndQuery;
use prost::Message;
use tonic::Request;
use tonic::client::Grpc;
use tonic::transport::Channel;
use tonic_prost::ProstCodec;

use super::channel::Caller;
use super::client::{Client, Expected, Failure, unsupported};
use crate::workload::{Kind, Operation, Values};

#[derive(Clone, PartialEq, Message)]
struct PutRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct PutResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<ResponseHeader>,
}

/// Without comparisons, its operations are always executed.
#[derive(Clone, PartialEq, Message)]
struct TxnRequest {
    #[prost(message, repeated, tag = "2")]
    success: Vec<RequestOp>,
}

#[derive(Clone, PartialEq, Message)]
struct RequestOp {
    #[prost(message, optional, tag = "2")]
    put: Option<PutRequest>,
}

#[derive(Clone, PartialEq, Message)]
struct TxnResponse {
    #[prost(bool, tag = "2")]
    succeeded: bool,
}

/// `serializable` (field 7) has its default value false, so reads are linearizable.
#[derive(Clone, PartialEq, Message)]
struct RangeRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct RangeResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<ResponseHeader>,
    #[prost(message, repeated, tag = "2")]
    kvs: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, Message)]
struct DeleteRangeRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct DeleteRangeResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<ResponseHeader>,
}

#[derive(Clone, PartialEq, Message)]
struct ResponseHeader {
    #[prost(int64, tag = "3")]
    revision: i64,
}

#[derive(Clone, PartialEq, Message)]
struct KeyValue {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "5")]
    value: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct WatchRequest {
    #[prost(message, required, tag = "1")]
    create: WatchedRange,
}

#[derive(Clone, PartialEq, Message)]
struct WatchedRange {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    range_end: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct WatchResponse {
    #[prost(message, repeated, tag = "11")]
    events: Vec<WatchEvent>,
}

#[derive(Clone, PartialEq, Message)]
struct WatchEvent {
    #[prost(message, required, tag = "2")]
    kv: KeyValue,
}

/// Watches a prefix of text until it fails. Reports when it has begun, and then each key and value.
pub(crate) async fn watch(
    channel: Channel,
    prefix: &[u8],
    begun: impl FnOnce(),
    mut take: impl FnMut(&[u8], &[u8]),
) -> anyhow::Result<()> {
    let request = Request::new(WatchRequest {
        create: WatchedRange { key: prefix.to_vec(), range_end: [prefix, b"\xff"].concat() },
    });
    let (mut grpc, path) = (
        Grpc::new(channel).max_decoding_message_size(usize::MAX),
        PathAndQuery::from_static("/etcdserverpb.Watch/Watch"),
    );
    grpc.ready().await?;
    let mut responses = grpc
        .server_streaming(request, path, ProstCodec::<_, WatchResponse>::default())
        .await?
        .into_inner();
    responses.message().await?;
    begun();
    while let Some(response) = responses.message().await? {
        response.events.iter().for_each(|event| take(&event.kv.key, &event.kv.value));
    }
    anyhow::bail!("the server has ended it")
}

/// A client on a shared channel.
#[derive(Debug)]
pub(crate) struct EtcdClient {
    caller: Caller,
    allow_absent: bool,
    value: Vec<u8>,
}

impl EtcdClient {
    pub(crate) fn new(caller: Caller, allow_absent: bool) -> Self {
        Self { caller, allow_absent, value: Vec::new() }
    }
}

impl Client for EtcdClient {
    async fn prepare(&mut self) -> Result<(), Failure> {
        // The channel reconnects automatically.
        Ok(())
    }

    async fn exchange(&mut self, operation: &Operation, values: &Values) -> Result<(), Failure> {
        let key = Bytes::copy_from_slice(&operation.key);
        match operation.kind {
            Kind::Put => {
                self.value.clear();
                values.write(operation, &mut self.value);
                let value = Bytes::copy_from_slice(&self.value);
                let request = PutRequest { key, value };
                let answer: PutResponse = self.caller.call("/etcdserverpb.KV/Put", request).await?;
                match answer.header {
                    Some(header) if header.revision > 0 => Ok(()),
                    _ => Err(Failure::new("bad_answer", "the response to a put has no revision")),
                }
            }
            Kind::Get => {
                let request = RangeRequest { key };
                let answer: RangeResponse =
                    self.caller.call("/etcdserverpb.KV/Range", request).await?;
                let expected = Expected {
                    kind: Kind::Get,
                    key: &operation.key,
                    values,
                    allow_absent: self.allow_absent,
                };
                let found = answer.kvs.first();
                if found.is_some_and(|found| found.key != operation.key.as_slice()) {
                    return Err(Failure::new("value_mismatch", "the response has another key"));
                }
                expected.check_value(found.map(|found| found.value.as_ref()))
            }
            Kind::Transfer => {
                let put = |key| RequestOp { put: Some(PutRequest { key, value: "1".into() }) };
                let success = [key, Bytes::copy_from_slice(&operation.to)].map(put).into();
                match self.caller.call("/etcdserverpb.KV/Txn", TxnRequest { success }).await? {
                    TxnResponse { succeeded: true } => Ok(()),
                    _ => Err(Failure::new("bad_answer", "the transaction has not succeeded")),
                }
            }
            Kind::Scan | Kind::Increment => Err(unsupported()),
            Kind::Delete => {
                let request = DeleteRangeRequest { key };
                let path = "/etcdserverpb.KV/DeleteRange";
                let answer: DeleteRangeResponse = self.caller.call(path, request).await?;
                match answer.header {
                    Some(_) => Ok(()),
                    None => {
                        Err(Failure::new("bad_answer", "the response to a delete has no header"))
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The encoding of the same messages by etcd's schema.
    #[test]
    fn messages_have_the_bytes_of_etcds_schema() {
        let put = PutRequest { key: Bytes::from_static(b"k"), value: Bytes::from_static(b"vv") };
        assert_eq!(put.encode_to_vec(), b"\x0a\x01k\x12\x02vv");
        let range = RangeRequest { key: Bytes::from_static(b"k") };
        assert_eq!(range.encode_to_vec(), b"\x0a\x01k");
        // header {cluster_id 1: 1, member_id 2: 2, revision 3: 9, raft_term 4: 3},
        // kvs [{key, create_revision 2: 5, mod_revision 3: 9, version 4: 2, value}], count 4: 1
        let answer = b"\x0a\x08\x08\x01\x10\x02\x18\x09\x20\x03\x12\x0c\x0a\x01k\x10\x05\x18\x09\x20\x02\x2a\x01v\x20\x01";
        let answer = RangeResponse::decode(answer.as_slice()).unwrap();
        assert_eq!(answer.header.unwrap().revision, 9);
        assert_eq!(answer.kvs.len(), 1);
        assert_eq!(answer.kvs[0].key.as_ref(), b"k");
        assert_eq!(answer.kvs[0].value.as_ref(), b"v");
    }
}
