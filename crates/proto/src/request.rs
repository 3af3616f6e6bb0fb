//! Forwarded requests.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use ringfort_request::redis::RedisRequest;
use ringfort_request::{
    Batch, Consistency, Follow, Followed, Get, Operation, Principal, Request, Trace, Write,
};
use ringfort_types::limits::{BATCH_OPERATIONS_MAX, REQUEST_BYTES_MAX};
use ringfort_types::{Epoch, ReplicaId, ShardId};

use crate::error::{DecodeError, key};
use crate::listing::{list_of_wire, list_to_wire, shards_of_wire};
use crate::operation::{consistency, embedded, identity_of_wire, identity_to_wire, operations};
use crate::peer::{self, request::What};
use crate::request_id::RequestId;
use crate::shard_keys::ShardKeys;
use crate::weight;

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

impl ForwardedRequest {
    /// The message for a cluster whose shards have these keys.
    #[must_use]
    pub fn into_wire(self, shard_keys: &ShardKeys) -> peer::Request {
        let milliseconds = |time: Duration| u32::try_from(time.as_millis()).unwrap_or(u32::MAX);
        let max_staleness = self.request.max_staleness();
        peer::Request {
            id: self.id.0,
            shard: self.shard.0,
            replica: self.replica.unwrap_or_default().0,
            epoch: self.epoch.0,
            timeout_ms: milliseconds(self.timeout),
            max_staleness_ms: max_staleness.map_or(0, |limit| milliseconds(limit).max(1)),
            principal: self.principal.as_str().to_owned(),
            trace: self.trace.parent,
            what: Some(request_to_wire(self.request, shard_keys)),
            // The sender adds the witness from its own replica.
            ..peer::Request::default()
        }
    }
}

impl TryFrom<peer::Request> for ForwardedRequest {
    type Error = DecodeError;

    fn try_from(wire: peer::Request) -> Result<Self, DecodeError> {
        let principal = (!wire.principal.is_empty()).then(|| Arc::from(wire.principal));
        let what = wire.what.ok_or(DecodeError::missing("request.what"))?;
        let mut request = request_of_wire(ShardId(wire.shard), what)?;
        let limit_ms = Some(wire.max_staleness_ms).filter(|limit_ms| *limit_ms > 0);
        let limit = limit_ms.map(|limit_ms| Duration::from_millis(limit_ms.into()));
        match &mut request {
            Request::Get(get) => get.max_staleness = limit,
            Request::List { list, .. } => list.max_staleness = limit,
            _ => {}
        }
        Ok(Self {
            id: RequestId(wire.id),
            shard: ShardId(wire.shard),
            replica: Some(ReplicaId(wire.replica)).filter(|id| *id != ReplicaId(0)),
            epoch: Epoch(wire.epoch),
            timeout: Duration::from_millis(wire.timeout_ms.into()),
            principal: Principal(principal),
            trace: wire.trace.into(),
            request,
        })
    }
}

/// The form in which a protobuf message carries a [`Follow`].
#[derive(Message)]
struct WireFollow {
    #[prost(uint32, tag = 1)]
    shard: u32,
    #[prost(uint64, tag = 2)]
    wait_ms: u64,
    #[prost(oneof = "Followed", tags = "3, 4, 5, 6, 7, 8, 9")]
    what: Option<Followed>,
}

fn request_to_wire(request: Request, shard_keys: &ShardKeys) -> What {
    match request {
        Request::Get(get) => What::Get(peer::Get {
            key: get.key.to_bytes(),
            stale: get.consistency == Consistency::Stale,
        }),
        Request::Write(write) => What::Write(peer::Write {
            operation: Some(write.operation.into()),
            identity: identity_to_wire(write.identity),
        }),
        Request::Atomic(batch) => What::Atomic(peer::Operations {
            operations: batch.operations.into_iter().map(Into::into).collect(),
            identity: identity_to_wire(batch.identity),
            positions: Vec::new(),
        }),
        Request::Operations { identity, operations } => What::Part(peer::Operations {
            positions: operations.iter().map(|(position, _)| (*position).into()).collect(),
            operations: operations.into_iter().map(|(_, operation)| operation.into()).collect(),
            identity: identity_to_wire(identity),
        }),
        Request::Txn(txn) => What::Txn(crate::txn::to_wire(*txn).into()),
        Request::Follow(follow) => {
            let wait_ms = u64::try_from(follow.wait.as_millis()).unwrap_or(u64::MAX);
            let wire = WireFollow { shard: follow.shard.0, wait_ms, what: Some(follow.what) };
            What::Follow(wire.encode_to_vec().into())
        }
        Request::Redis(_, request) => What::Redis(request.encode_to_vec().into()),
        Request::ShardWrite(write) => What::Write(peer::Write {
            operation: Some(shard_keys.operation(&write).into()),
            identity: identity_to_wire(write.identity),
        }),
        Request::List { list, shards } => What::List(Box::new(list_to_wire(list, &shards))),
    }
}

fn request_of_wire(shard: ShardId, wire: What) -> Result<Request, DecodeError> {
    Ok(match wire {
        What::Get(wire) => Request::Get(Get {
            key: key("get.key", wire.key)?,
            consistency: consistency(wire.stale),
            max_staleness: None,
        }),
        What::Write(wire) => Request::of_write(shard, write(wire)?),
        What::Atomic(wire) => Request::Atomic(Batch {
            operations: operations(wire.operations)?,
            atomic: true,
            identity: identity_of_wire(wire.identity)?,
        }),
        What::Txn(wire) => Request::Txn(Box::new(crate::txn::of_wire(*wire)?)),
        What::Follow(wire) => {
            let WireFollow { shard, wait_ms, what } = embedded("request.follow", wire)?;
            let what = what.ok_or(DecodeError::missing("request.follow.what"))?;
            let (shard, wait) = (ShardId(shard), Duration::from_millis(wait_ms));
            Request::Follow(Box::new(Follow { shard, wait, what }))
        }
        What::Redis(wire) => Request::Redis(shard, Arc::new(redis(wire)?)),
        What::Part(wire) => part(wire)?,
        What::List(mut wire) => {
            let shards = shards_of_wire("list.shards", std::mem::take(&mut wire.shards))?;
            Request::List { list: list_of_wire(*wire)?, shards }
        }
    })
}

/// A connection counts the memory of a request's words towards the request's limit, so no node sends a request near this bound.
fn redis(wire: Bytes) -> Result<RedisRequest, DecodeError> {
    let fits = weight::weight_max(wire.len()).is_none()
        || weight::weight_of_redis(&wire).is_ok_and(|weight| weight <= 2 * REQUEST_BYTES_MAX);
    let decoded = fits.then(|| RedisRequest::decode(wire).ok()).flatten();
    decoded.ok_or(DecodeError::invalid("request.redis", "is malformed or too long"))
}

fn write(wire: peer::Write) -> Result<Write, DecodeError> {
    let operation: Operation =
        wire.operation.ok_or(DecodeError::missing("write.operation"))?.try_into()?;
    if !operation.is_write() {
        return Err(DecodeError::invalid("write.operation", "is a read"));
    }
    Ok(Write { operation, identity: identity_of_wire(wire.identity)? })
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
