//! Responses to forwarded requests.

use bytes::Bytes;
use prost::Message;
use ringfort_request::{
    BatchResults, Done, Found, GetResult, OperationResult, RangeDeleted, Refusal, Request, Response,
};
use ringfort_types::limits::BATCH_OPERATIONS_MAX;
use ringfort_types::{Epoch, ReplicaId, ShardId, Term, Version};

use crate::error::{DecodeError, key};
use crate::listing::{page_of_wire, page_to_wire};
use crate::peer::{self, response::What};
use crate::request_id::RequestId;
use crate::shard_answer::{self, Encoded};

/// A node's response to a request that another node forwarded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwardedResponse {
    pub id: RequestId,
    /// The result of the request.
    pub result: ForwardResult,
}

/// The result of a forwarded request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ForwardResult {
    /// The request was served.
    Served {
        /// The response for the client.
        response: Response,
        /// For a listing, the shards that its page covers. If several workers own the requested shards, each of them responds.
        shards: Vec<ShardId>,
    },
    /// The request was served, and only [`ForwardResult::for_request`] can decode the answer.
    Encoded {
        bytes: Bytes,
        /// This is the remembered answer to an earlier request.
        replayed: bool,
    },
    /// The request was refused.
    Refused(Refusal),
    /// The intended replica does not lead, or is not on this node. The request had no effect.
    NotLeader {
        /// The shard of the request, or one of the shards of a listing.
        shard: ShardId,
        /// The latest known leader.
        leader: Option<ReplicaId>,
        /// The leader's term.
        term: Term,
        /// The epoch of the responding node's map.
        epoch: Epoch,
    },
}

impl ForwardResult {
    /// Completes the decoding of a received result with the request that it answers. `None`: the result does not fit the request.
    #[must_use]
    pub fn for_request(self, request: &Request) -> Option<Self> {
        match (self, request) {
            (Self::Encoded { bytes, replayed }, _) => {
                shard_answer::of_message(request, bytes, replayed).map(Into::into)
            }
            (Self::Served { response: Response::Batch(results), .. }, Request::Txn(txn)) => {
                shard_answer::of_results(txn, results).map(Into::into)
            }
            (result, _) => Some(result),
        }
    }
}

impl From<Response> for ForwardResult {
    fn from(response: Response) -> Self {
        Self::Served { response, shards: Vec::new() }
    }
}

impl From<ForwardedResponse> for peer::Response {
    fn from(response: ForwardedResponse) -> Self {
        let what = match response.result {
            ForwardResult::Served { response, shards } => response_to_wire(response, &shards),
            ForwardResult::Encoded { bytes, replayed } => encoded(bytes, replayed),
            ForwardResult::Refused(refusal) => What::Refusal(Box::new(refusal.into())),
            ForwardResult::NotLeader { shard, leader, term, epoch } => {
                What::NotLeader(peer::NotLeader {
                    shard: shard.0,
                    leader: leader.unwrap_or_default().0,
                    term: term.0,
                    epoch: epoch.0,
                })
            }
        };
        Self { id: response.id.0, what: Some(what), stages: None }
    }
}

fn response_to_wire(response: Response, shards: &[ShardId]) -> What {
    match response {
        Response::Read(got) => What::Read(peer::ReadResult {
            found: got.found.map(Into::into),
            staleness_ms: got.staleness_ms,
        }),
        Response::Operation(result) => What::Operation(result.into()),
        Response::Batch(results) => What::Batch(peer::BatchResults {
            results: results.into_iter().map(batch_result_to_wire).collect(),
        }),
        Response::Page(page) => What::Page(page_to_wire(page, shards)),
        Response::RangeDeleted(RangeDeleted { keys, next_after, replayed }) => {
            let next_after = next_after.map_or_default(|key| key.to_bytes());
            What::RangeDeleted(peer::RangeDeleted { keys, next_after, replayed })
        }
        Response::Shard(answer) => match shard_answer::encode(*answer) {
            Encoded::Message(bytes) => encoded(bytes.into(), false),
            Encoded::Results(results) => response_to_wire(Response::Batch(results), shards),
        },
        Response::Cut(_) => {
            unreachable!("a node takes a cut itself, and forwards no request for one")
        }
    }
}

fn encoded(bytes: Bytes, replayed: bool) -> What {
    let done = Some(peer::operation_result::Done::Encoded(bytes));
    What::Operation(peer::OperationResult { done, replayed })
}

impl TryFrom<peer::Response> for ForwardedResponse {
    type Error = DecodeError;

    fn try_from(wire: peer::Response) -> Result<Self, DecodeError> {
        let result = match wire.what.ok_or(DecodeError::missing("response.what"))? {
            What::Read(wire) => {
                let (found, staleness_ms) = (wire.found.map(Into::into), wire.staleness_ms);
                Response::Read(GetResult { found, staleness_ms }).into()
            }
            What::Operation(peer::OperationResult {
                done: Some(peer::operation_result::Done::Encoded(bytes)),
                replayed,
            }) => ForwardResult::Encoded { bytes, replayed },
            What::Operation(wire) => Response::Operation(wire.try_into()?).into(),
            What::Batch(wire) => Response::Batch(batch_results_of_wire(wire)?).into(),
            What::Page(wire) => {
                let (page, shards) = page_of_wire(wire)?;
                ForwardResult::Served { response: Response::Page(page), shards }
            }
            What::RangeDeleted(peer::RangeDeleted { keys, next_after, replayed }) => {
                let last = Some(next_after).filter(|last| !last.is_empty());
                let next_after =
                    last.map(|last| key("range_deleted.next_after", last)).transpose()?;
                Response::RangeDeleted(RangeDeleted { keys, next_after, replayed }).into()
            }
            What::Refusal(wire) => ForwardResult::Refused((*wire).try_into()?),
            What::NotLeader(wire) => ForwardResult::NotLeader {
                shard: ShardId(wire.shard),
                leader: Some(ReplicaId(wire.leader)).filter(|id| *id != ReplicaId(0)),
                term: Term(wire.term),
                epoch: Epoch(wire.epoch),
            },
        };
        Ok(Self { id: RequestId(wire.id), result })
    }
}

fn batch_result_to_wire(result: Result<OperationResult, Refusal>) -> peer::BatchResult {
    use peer::batch_result::Result as Wire;
    let result = match result {
        Ok(result) => Wire::Operation(result.into()),
        Err(refusal) => Wire::Refusal(Box::new(refusal.into())),
    };
    peer::BatchResult { result: Some(result) }
}

fn batch_results_of_wire(wire: peer::BatchResults) -> Result<BatchResults, DecodeError> {
    use peer::batch_result::Result as Wire;
    if wire.results.len() > BATCH_OPERATIONS_MAX {
        let reason = "has more results than a batch can have operations";
        return Err(DecodeError::invalid("batch_results.results", reason));
    }
    let result = |wire: peer::BatchResult| {
        Ok(match wire.result.ok_or(DecodeError::missing("batch_results.results.result"))? {
            Wire::Operation(wire) => Ok(wire.try_into()?),
            Wire::Refusal(wire) => Err((*wire).try_into()?),
        })
    };
    wire.results.into_iter().map(result).collect()
}

impl From<OperationResult> for peer::OperationResult {
    fn from(result: OperationResult) -> Self {
        use peer::operation_result::Done as Wire;
        let done = match result.done {
            Done::Read(Some(found)) => Wire::Found(found.into()),
            Done::Read(None) => Wire::Missing(peer::Missing {}),
            Done::Put(version) => Wire::Put(version.0),
            Done::Deleted(Some(revision)) => Wire::Deleted(revision.0),
            Done::Incremented { value, version } => {
                Wire::Incremented(peer::Incremented { value, version: version.0 })
            }
            Done::Appended(id) => Wire::Appended(id),
            Done::Consumed(messages) => Wire::Encoded(messages.encode_to_vec().into()),
            Done::Deleted(None) => Wire::DeletedNothing(peer::Missing {}),
        };
        Self { done: Some(done), replayed: result.replayed }
    }
}

impl TryFrom<peer::OperationResult> for OperationResult {
    type Error = DecodeError;

    fn try_from(wire: peer::OperationResult) -> Result<Self, DecodeError> {
        use peer::operation_result::Done as Wire;
        let done = match wire.done.ok_or(DecodeError::missing("operation_result.done"))? {
            Wire::Found(found) => Done::Read(Some(found.into())),
            Wire::Missing(peer::Missing {}) => Done::Read(None),
            Wire::Appended(id) => Done::Appended(id),
            Wire::Encoded(_) => {
                return Err(DecodeError::invalid(
                    "operation_result.done",
                    "is no result of a batch",
                ));
            }
            Wire::Put(version) => Done::Put(Version(version)),
            Wire::Deleted(revision) => Done::Deleted(Some(Version(revision))),
            Wire::DeletedNothing(peer::Missing {}) => Done::Deleted(None),
            Wire::Incremented(peer::Incremented { value, version }) => {
                Done::Incremented { value, version: Version(version) }
            }
        };
        Ok(Self { done, replayed: wire.replayed })
    }
}

impl From<Found> for peer::Found {
    fn from(found: Found) -> Self {
        Self { version: found.version.0, value: found.value, ttl_ms: found.ttl_ms }
    }
}

impl From<peer::Found> for Found {
    fn from(wire: peer::Found) -> Self {
        Self { version: Version(wire.version), value: wire.value, ttl_ms: wire.ttl_ms }
    }
}
