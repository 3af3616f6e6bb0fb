//! The steps of transactions.

use ringfort_request::{Operation, TxnId, TxnRequest, TxnStep};
use ringfort_types::limits::SHARDS_MAX;
use ringfort_types::{ShardId, Term};

use crate::error::DecodeError;
use crate::operation::{identity_of_wire, identity_to_wire, operations};
use crate::peer::{self, txn::Step};

pub(crate) fn to_wire(
    TxnRequest { shard, step, identity, operations, share_bytes }: TxnRequest,
) -> peer::Txn {
    let (step, id, commit) = match step {
        TxnStep::Run => (Step::Run, None, None),
        TxnStep::Read => (Step::Read, None, None),
        TxnStep::Prepare { id, waits: false } => (Step::Prepare, Some(id), None),
        TxnStep::Prepare { id, waits: true } => (Step::PrepareWaiting, Some(id), None),
        TxnStep::Resolve { id, commit } => (Step::Resolve, Some(id), commit),
        TxnStep::Inquire(id) => (Step::Inquire, Some(id), None),
        // Workers do not forward these.
        TxnStep::Decide(_) | TxnStep::Forget(_) => (Step::Unspecified, None, None),
    };
    let (home, term, number) = id.map_or((0, 0, 0), |id| (id.home.0, id.term.0, id.number));
    let (operations, identity) =
        (operations.into_iter().map(Into::into).collect(), identity_to_wire(identity));
    peer::Txn {
        step: step.into(),
        shard: shard.0,
        operations,
        identity,
        home,
        term,
        number,
        commit,
        share_bytes,
    }
}

pub(crate) fn of_wire(wire: peer::Txn) -> Result<TxnRequest, DecodeError> {
    if wire.shard.max(wire.home) >= SHARDS_MAX {
        return Err(DecodeError::invalid("txn.shard", "is a shard that no cluster has"));
    }
    let id = TxnId { home: ShardId(wire.home), term: Term(wire.term), number: wire.number };
    let step = match wire.step() {
        Step::Unspecified => return Err(DecodeError::missing("txn.step")),
        Step::Run => TxnStep::Run,
        Step::Read => TxnStep::Read,
        Step::Prepare => TxnStep::Prepare { id, waits: false },
        Step::PrepareWaiting => TxnStep::Prepare { id, waits: true },
        Step::Resolve => TxnStep::Resolve { id, commit: wire.commit },
        Step::Inquire => TxnStep::Inquire(id),
    };
    let operations = if step.is_release() { Vec::new() } else { operations(wire.operations)? };
    if step == TxnStep::Read && operations.iter().any(Operation::is_write) {
        return Err(DecodeError::invalid("txn.operations", "has a write in a read"));
    }
    Ok(TxnRequest {
        shard: ShardId(wire.shard),
        step,
        identity: identity_of_wire(wire.identity)?,
        share_bytes: wire.share_bytes,
        operations,
    })
}
