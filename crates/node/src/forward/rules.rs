//! The forwarded request, and the rules for each kind: which replica can serve it, and whether it may be repeated.

use std::collections::BTreeSet;
use std::mem::size_of;

use ringfort_request::{Consistency, Operation, Principal, Request, Trace, TxnStep};
use ringfort_retry::{Eligible, RetrySafety};
use ringfort_types::{Monotonic, ShardId};

/// A request for another node.
#[derive(Clone, Debug)]
pub struct Forwarded {
    /// The shard of all its keys. For a listing, any of its shards.
    pub shard: ShardId,
    /// The deadline for the answer to the request.
    pub deadline: Monotonic,
    /// The client that sent the request.
    pub principal: Principal,
    /// The trace that the request belongs to, if any.
    pub trace: Trace,
    pub request: Request,
}

impl Forwarded {
    pub(super) fn is_follow(&self) -> bool {
        matches!(self.request, Request::Follow(_))
    }

    pub(super) fn has_script(&self) -> bool {
        matches!(&self.request, Request::Redis(_, request) if request.has_script)
    }
}

/// The properties of a request that decide how it is forwarded.
pub(crate) trait Forwardable {
    /// Whether the request may be repeated after an attempt that may have been executed.
    fn safety(&self) -> RetrySafety;

    /// Which replicas can serve the request.
    fn eligible(&self) -> Eligible;

    /// The approximate size of the request, in bytes.
    fn bytes(&self) -> usize;
}

impl Forwardable for Request {
    fn safety(&self) -> RetrySafety {
        let writes = |operation: &Operation| operation.is_write();
        let (identity, writes) = match self {
            Self::Get(_) | Self::List { .. } | Self::Follow(_) => return RetrySafety::Read,
            Self::Redis(_, request) if !request.is_write() => return RetrySafety::Read,
            // The connection counts how often a script has lost its leader.
            Self::Redis(_, request) if request.has_script => return RetrySafety::NotIdempotent,
            Self::Redis(..) => return RetrySafety::Idempotent,
            Self::Write(write) => (&write.identity, true),
            Self::ShardWrite(write) => (&write.identity, true),
            Self::Atomic(batch) => (&batch.identity, batch.operations.iter().any(writes)),
            Self::Txn(txn) => match txn.step {
                TxnStep::Run => (&txn.identity, txn.operations.iter().any(writes)),
                // Its coordinator begins a new attempt instead.
                TxnStep::Prepare { .. } => return RetrySafety::NotIdempotent,
                // The others can be repeated at any time.
                _ => return RetrySafety::Read,
            },
            // A second execution would answer the read with what the first one wrote.
            Self::Operations { operations, .. } if writes_what_it_read(operations) => {
                return RetrySafety::NotIdempotent;
            }
            Self::Operations { identity, operations } => {
                (identity, operations.iter().any(|(_, operation)| writes(operation)))
            }
        };
        if writes { RetrySafety::of_write(identity) } else { RetrySafety::Read }
    }

    fn eligible(&self) -> Eligible {
        let consistency = match self {
            Self::Get(get) => get.consistency,
            Self::List { list, .. } => list.consistency,
            Self::Write(_)
            | Self::ShardWrite(_)
            | Self::Atomic(_)
            | Self::Operations { .. }
            | Self::Txn(_)
            | Self::Redis(..)
            | Self::Follow(_) => Consistency::Linearizable,
        };
        match consistency {
            Consistency::Linearizable => Eligible::Leader,
            Consistency::Stale => Eligible::AnyReplica,
        }
    }

    fn bytes(&self) -> usize {
        let of = |operation: &Operation| {
            size_of::<Operation>() + operation.key().as_bytes().len() + operation.value_bytes()
        };
        match self {
            Self::Get(get) => get.key.as_bytes().len(),
            Self::Follow(_) => 0,
            Self::Redis(_, request) => request.bytes(),
            Self::ShardWrite(write) => size_of::<Operation>() + write.step.bytes(),
            Self::Write(write) => of(&write.operation),
            Self::Atomic(batch) => batch.operations.iter().map(of).sum(),
            Self::Txn(txn) => txn.operations.iter().map(of).sum(),
            Self::Operations { operations, .. } => {
                operations.iter().map(|(_, each)| of(each)).sum()
            }
            Self::List { list, shards } => {
                let end = list.end.as_ref().map_or(0, bytes::Bytes::len);
                let after = list.after.as_ref().map_or(0, |key| key.as_bytes().len());
                let texts = list.prefix.len() + list.start.len() + end + after;
                texts + shards.len() * size_of::<ShardId>()
            }
        }
    }
}

/// Whether a get precedes a write of the same key.
fn writes_what_it_read(operations: &[(u16, Operation)]) -> bool {
    let mut written = BTreeSet::new();
    operations.iter().rev().any(|(_, operation)| {
        if operation.is_write() {
            written.insert(operation.key());
        }
        !operation.is_write() && written.contains(operation.key())
    })
}
