//! The driver for Ringfort over gRPC, with a call for each operation.
//!
//! The messages have the field numbers of `proto/ringfort/v1/kv.proto`, but only the fields that are needed.

use bytes::Bytes;
use prost::Message;

use super::channel::Caller;
use super::client::{Client, Expected, Failure, unsupported};
use crate::workload::{Kind, Operation, Values};

/// The request of `Get`, `Put`, `Delete` and `Increment`. Only that of `Put` has a value.
#[derive(Message)]
struct KeyRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

#[derive(Message)]
struct GetResponse {
    #[prost(bytes = "bytes", tag = "1")]
    value: Bytes,
    #[prost(uint64, tag = "2")]
    version: u64,
}

#[derive(Message)]
struct PutResponse {
    #[prost(uint64, tag = "1")]
    version: u64,
}

#[derive(Message)]
struct TxnRequest {
    #[prost(message, repeated, tag = "2")]
    ops: Vec<TxnOperation>,
}

#[derive(Message)]
struct TxnOperation {
    #[prost(message, required, tag = "5")]
    increment: Increment,
}

#[derive(Message)]
struct Increment {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(sint64, tag = "2")]
    by: i64,
}

/// A client on a shared channel.
#[derive(Debug)]
pub(crate) struct GrpcClient {
    pub(super) caller: Caller,
    pub(super) allow_absent: bool,
}

impl Client for GrpcClient {
    async fn prepare(&mut self) -> Result<(), Failure> {
        // The channel reconnects automatically.
        Ok(())
    }

    async fn exchange(&mut self, operation: &Operation, values: &Values) -> Result<(), Failure> {
        let mut request =
            KeyRequest { key: Bytes::copy_from_slice(&operation.key), value: Vec::new() };
        match operation.kind {
            Kind::Put => {
                values.write(operation, &mut request.value);
                match self.caller.call("/ringfort.v1.KV/Put", request).await? {
                    PutResponse { version: 0 } => {
                        Err(Failure::new("bad_answer", "the response to a put has no version"))
                    }
                    PutResponse { .. } => Ok(()),
                }
            }
            Kind::Get => {
                let GetResponse { value, version } =
                    self.caller.call("/ringfort.v1.KV/Get", request).await?;
                let expected = Expected {
                    kind: Kind::Get,
                    key: &operation.key,
                    values,
                    allow_absent: self.allow_absent,
                };
                expected.check_value((version > 0).then_some(&value))
            }
            Kind::Delete => self.caller.call("/ringfort.v1.KV/Delete", request).await,
            Kind::Increment => self.caller.call("/ringfort.v1.KV/Increment", request).await,
            Kind::Transfer => {
                let steps = [(request.key, -1), (Bytes::copy_from_slice(&operation.to), 1)];
                let ops =
                    steps.map(|(key, by)| TxnOperation { increment: Increment { key, by } }).into();
                self.caller.call("/ringfort.v1.KV/Txn", TxnRequest { ops }).await
            }
            Kind::Scan => Err(unsupported()),
        }
    }
}
