//! Transactions: their limits, and what a refusal says about the part at fault.

use std::collections::HashSet;

use ringfort_request::{
    AtFault, Batch, BatchResults, Context, Identity, Operation, Refusal, TXN_KEYS_MAX,
};
use ringfort_types::{NamespaceId, Outcome};

use super::batch::hold_values;
use super::outcome::invalid;
use crate::Keys;
use crate::access::Access;

/// Refuses a transaction that is empty, or has too many checks or operations.
pub(crate) fn check_counts(checks: usize, operations: usize) -> Result<(), Refusal> {
    match checks.max(operations) {
        0 => Err(invalid("the transaction has neither checks nor operations")),
        1..=TXN_KEYS_MAX => Ok(()),
        _ => Err(invalid(format!(
            "a transaction has at most {TXN_KEYS_MAX} keys, and as many checks and operations"
        ))),
    }
}

/// Names the malformed check in its refusal.
pub(crate) fn at_check(position: usize, mut refusal: Refusal) -> Refusal {
    refusal.detail = format!("checks[{position}]: {}", refusal.detail).into();
    refusal
}

/// The checks, followed by the operations. Refuses too many keys, and a key that has two operations.
pub(crate) fn join(
    mut checks: Vec<Operation>,
    operations: Vec<Operation>,
) -> Result<Vec<Operation>, Refusal> {
    let mut keys = HashSet::new();
    // A stream or a channel may get several messages.
    let mut is_second = |operation: &'_ Operation| {
        !keys.insert((operation.namespace(), operation.key().clone()))
            && operation.namespace() == NamespaceId::default()
    };
    if let Some(position) = operations.iter().position(&mut is_second) {
        let detail =
            "an earlier operation has the same key; a transaction has one operation for each key";
        return Err(invalid(format!("ops[{position}]: {detail}")));
    }
    keys.extend(checks.iter().map(|check| (check.namespace(), check.key().clone())));
    check_counts(0, keys.len())?;
    checks.extend(operations);
    Ok(checks)
}

/// Executes a transaction. Returns the results of its operations, and the memory that is reserved for their values. `release_request`
/// gives back that of the request before, or the two might never fit together.
pub(crate) async fn execute<B: Keys>(
    backend: &B,
    access: &Access<'_>,
    context: &Context,
    operations: Vec<Operation>,
    identity: Identity,
    release_request: impl FnOnce(),
) -> Result<(BatchResults, crate::Reservation), Refusal> {
    let is_write = operations.iter().any(Operation::is_write);
    let checks = operations.iter().filter(|it| matches!(it, Operation::Check { .. })).count();
    let keys: Vec<_> = operations.iter().map(|operation| operation.key().clone()).collect();
    let explained = |mut refusal: Refusal| {
        if let Some((position, key)) = refusal.failed_op.and_then(|at| Some((at, keys.get(at)?))) {
            let is_check = position < checks;
            refusal.failed_op = Some(if is_check { position } else { position - checks });
            refusal.at_fault = Some(Box::new(AtFault { key: key.clone(), is_check }));
        }
        if is_write { refusal } else { Refusal { outcome: Some(Outcome::NotApplied), ..refusal } }
    };
    let txn = Batch { operations, atomic: true, identity };
    let mut results = access.txn(backend, context, txn).await.map_err(explained)?;
    release_request();
    // Under overload, a value may have been left out on its way here.
    let missing = results.iter().find_map(|result| result.as_ref().err()).cloned();
    let budget = if is_write { backend.budget().overdrawn() } else { backend.budget() };
    match missing.map_or_else(|| hold_values(&budget, &mut results), Err) {
        Ok(reservation) => Ok((results, reservation)),
        Err(refusal) if is_write => Err(super::outcome::lost_answer(refusal)),
        Err(refusal) => Err(explained(refusal)),
    }
}
