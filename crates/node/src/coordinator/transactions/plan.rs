//! The operations of a transaction by shard.
//!
//! The home comes first, and then the other shards in ascending order. Results and failures are remembered in this order too.

use std::collections::BTreeMap;

use ringfort_replica::command::fingerprint;
use ringfort_request::{
    BatchResults, Code, Identity, Operation, Refusal, RequestResult, Response, TxnRequest, TxnStep,
};
use ringfort_types::ShardId;

use crate::coordinator::Layout;

#[derive(Debug)]
pub(super) struct Plan {
    /// The parts of the transaction. There is at least one part.
    pub(super) parts: Vec<Part>,
    /// For each operation in the order of the parts, its position in the request.
    positions: Vec<usize>,
    pub(super) is_write: bool,
    /// The identity that recognises a retry. A transaction that writes nothing has no identity.
    pub(super) identity: Identity,
    pub(super) fingerprint: u128,
    /// The size of the transaction's keys and values, in bytes.
    pub(super) bytes: usize,
}

#[derive(Debug)]
pub(super) struct Part {
    pub(super) shard: ShardId,
    pub(super) operations: Vec<Operation>,
    /// The number of operations in the parts before it.
    pub(super) offset: usize,
}

impl Plan {
    /// Divides a transaction into parts by shard. `operations` must not be empty.
    pub(super) fn new(layout: Layout, operations: Vec<Operation>, identity: &Identity) -> Self {
        let is_write = operations.iter().any(Operation::is_write);
        let identity = if is_write { identity.clone() } else { Identity::None };
        let fingerprint = if identity == Identity::None { 0 } else { fingerprint(&operations) };
        let bytes = operations.iter().map(|it| it.key().as_bytes().len() + it.value_bytes()).sum();
        let mut by_shard: BTreeMap<ShardId, Vec<(usize, Operation)>> = BTreeMap::new();
        for (position, operation) in operations.into_iter().enumerate() {
            by_shard
                .entry(layout.shard_of(operation.key()))
                .or_default()
                .push((position, operation));
        }
        let (mut parts, mut positions) = (Vec::new(), Vec::new());
        for (shard, own) in by_shard.pop_last().into_iter().chain(by_shard) {
            let offset = positions.len();
            positions.extend(own.iter().map(|(position, _)| *position));
            parts.push(Part {
                shard,
                operations: own.into_iter().map(|(_, it)| it).collect(),
                offset,
            });
        }
        Self { parts, positions, is_write, identity, fingerprint, bytes }
    }

    /// The whole transaction, as its client has sent it.
    pub(super) fn into_request(self) -> TxnRequest {
        let shard = self.parts[0].shard;
        let operations = self.parts.into_iter().flat_map(|part| part.operations);
        let operations = in_order_of_request(&self.positions, operations);
        let identity = self.identity;
        TxnRequest { shard, step: TxnStep::Run, identity, operations, share_bytes: None }
    }

    /// Builds the response, with the results reordered from the order of the parts into the order of the request.
    pub(super) fn answer(&self, results: BatchResults) -> RequestResult {
        if results.len() != self.positions.len() {
            return Err(Refusal::unknown(
                Code::Internal,
                "a transaction has another number of results",
            ));
        }
        Ok(Response::Batch(in_order_of_request(&self.positions, results)))
    }

    /// Translates the refusal's `failed_op` from the order of the parts into the order of the request.
    pub(super) fn refusal(&self, refusal: Refusal) -> Refusal {
        Refusal {
            failed_op: refusal.failed_op.and_then(|at| self.positions.get(at).copied()),
            ..refusal
        }
    }
}

fn in_order_of_request<T>(positions: &[usize], items: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut placed: Vec<_> = positions.iter().zip(items).collect();
    placed.sort_unstable_by_key(|(position, _)| **position);
    placed.into_iter().map(|(_, item)| item).collect()
}
