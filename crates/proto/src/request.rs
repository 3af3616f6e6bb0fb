//! Forwarded requests.

use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use ringfort_request::{Batch, Consistency, Get, Operation, Principal, Request, Trace, Write};
use ringfort_types::limits::BATCH_OPERATIONS_MAX;
use ringfort_types::{Epoch, ReplicaId, ShardId};

use crate::error::{DecodeError, key};
use crate::listing::{list_of_wire, list_to_wire, shards_of_wire};
use crate::operation::{embedded, identity_of_wire, identity_to_wire};
use crate::peer::{self, request::What};
use crate::request_id::RequestId;

/// A request that is forwarded to another node, with the part of its [`ringfort_request::Context`] that the other node needs.
#[derive(Clone, Debug)]
pub struct ForwardedRequest {
    /// Assigned by the sender.
    pub id: RequestId,
    /// The shard that contains all keys of the request. For a listing, any of its shards.
    pub shard: ShardId,
    /// The intended replica, or `None` for any replica of the shard.
    pub replica: Option<ReplicaId>,
    /// The epoch of the map by which the request was routed.
    pub epoch: Epoch,
    /// The time until the client's deadline. Messages contain it in milliseconds, rounded down, because a response after the
    /// deadline is useless. At most about 49 days.
    pub timeout: Duration,
    /// The client's principal.
    pub principal: Principal,
    /// The trace of the request, which can be empty.
    pub trace: Trace,
    /// The request itself.
    pub request: Request,
}

impl From<ForwardedRequest> for peer::Request {
    fn from(forward: ForwardedRequest) -> Self {
        Self {
            id: forward.id.0,
            shard: forward.shard.0,
            replica: forward.replica.unwrap_or_default().0,
            epoch: forward.epoch.0,
            timeout_ms: u32::try_from(forward.timeout.as_millis()).unwrap_or(u32::MAX),
            principal: forward.principal.as_str().to_owned(),
            trace: forward.trace.parent,
            what: Some(forward.request.into()),
        }
    }
}

impl TryFrom<peer::Request> for ForwardedRequest {
    type Error = DecodeError;

    fn try_from(wire: peer::Request) -> Result<Self, DecodeError> {
        let principal = (!wire.principal.is_empty()).then(|| Arc::from(wire.principal));
        Ok(Self {
            id: RequestId(wire.id),
            shard: ShardId(wire.shard),
            replica: Some(ReplicaId(wire.replica)).filter(|id| *id != ReplicaId(0)),
            epoch: Epoch(wire.epoch),
            timeout: Duration::from_millis(wire.timeout_ms.into()),
            principal: Principal(principal),
            trace: wire.trace.into(),
            request: wire.what.ok_or(DecodeError::missing("request.what"))?.try_into()?,
        })
    }
}

impl From<Request> for What {
    fn from(request: Request) -> Self {
        match request {
            Request::Get(get) => Self::Get(peer::Get {
                key: get.key.to_bytes(),
                stale: get.consistency == Consistency::Stale,
            }),
            Request::Write(write) => Self::Write(peer::Write {
                operation: Some(write.operation.into()),
                identity: identity_to_wire(write.identity),
            }),
            Request::Atomic(batch) => Self::Atomic(peer::Operations {
                operations: batch.operations.into_iter().map(Into::into).collect(),
                identity: identity_to_wire(batch.identity),
                positions: Vec::new(),
            }),
            Request::Operations { identity, operations } => Self::Part(peer::Operations {
                positions: operations.iter().map(|(position, _)| (*position).into()).collect(),
                operations: operations.into_iter().map(|(_, operation)| operation.into()).collect(),
                identity: identity_to_wire(identity),
            }),
            Request::Txn(txn) => Self::Txn(crate::txn::to_wire(*txn).into()),
            Request::Follow(follow) => Self::Follow(follow.encode_to_vec().into()),
            Request::List { list, shards } => Self::List(Box::new(list_to_wire(list, &shards))),
        }
    }
}

impl TryFrom<What> for Request {
    type Error = DecodeError;

    fn try_from(wire: What) -> Result<Self, DecodeError> {
        Ok(match wire {
            What::Get(wire) => Self::Get(Get {
                key: key("get.key", wire.key)?,
                consistency: consistency(wire.stale),
                max_staleness: None,
            }),
            What::Write(wire) => Self::Write(write(wire)?),
            What::Atomic(wire) => Self::Atomic(Batch {
                operations: operations(wire.operations)?,
                atomic: true,
                identity: identity_of_wire(wire.identity)?,
            }),
            What::Txn(wire) => Self::Txn(Box::new(crate::txn::of_wire(*wire)?)),
            What::Follow(wire) => Self::Follow(embedded("request.follow", wire)?),
            What::Part(wire) => part(wire)?,
            What::List(mut wire) => {
                let shards = shards_of_wire("list.shards", std::mem::take(&mut wire.shards))?;
                Self::List { list: list_of_wire(*wire)?, shards }
            }
        })
    }
}

pub(crate) fn consistency(stale: bool) -> Consistency {
    if stale { Consistency::Stale } else { Consistency::Linearizable }
}

fn write(wire: peer::Write) -> Result<Write, DecodeError> {
    let operation: Operation =
        wire.operation.ok_or(DecodeError::missing("write.operation"))?.try_into()?;
    if !operation.is_write() {
        return Err(DecodeError::invalid("write.operation", "is a read"));
    }
    Ok(Write { operation, identity: identity_of_wire(wire.identity)? })
}

pub(crate) fn operations(wire: Vec<peer::Operation>) -> Result<Vec<Operation>, DecodeError> {
    if !(1..=BATCH_OPERATIONS_MAX).contains(&wire.len()) {
        return Err(DecodeError::invalid(
            "operations.operations",
            "must contain 1 to 1000 operations",
        ));
    }
    let of_batch = |wire: peer::Operation| match wire.try_into()? {
        Operation::DeleteListed { .. }
        | Operation::Restore { .. }
        | Operation::Mirror { .. }
        | Operation::Consume { .. } => Err(DecodeError::invalid(
            "operations.operations",
            "contains the delete of a range, or a step of a consumer, a restore or a mirror",
        )),
        operation => Ok(operation),
    };
    wire.into_iter().map(of_batch).collect()
}

fn part(wire: peer::Operations) -> Result<Request, DecodeError> {
    let operations = operations(wire.operations)?;
    if wire.positions.len() != operations.len() {
        let what = "must contain one position for each operation";
        return Err(DecodeError::invalid("operations.positions", what));
    }
    let position = |wire: u32| {
        let position = u16::try_from(wire).ok();
        position.filter(|position| usize::from(*position) < BATCH_OPERATIONS_MAX).ok_or_else(|| {
            DecodeError::invalid("operations.positions", "contains a position that no batch has")
        })
    };
    let positions = wire.positions.into_iter().map(position).collect::<Result<Vec<_>, _>>()?;
    Ok(Request::Operations {
        identity: identity_of_wire(wire.identity)?,
        operations: positions.into_iter().zip(operations).collect(),
    })
}
