//! The rules that keep a client's write from reviving an expired key, and from damaging the internal keys of Redis.
//!
//! They apply before a request reaches the backend. So stored entries, Redis commands, restores and mirrors are not subject to them.

use ringfort_request::redis::keys;
use ringfort_request::{BatchResults, Code, Condition, Operation, Refusal};
use ringfort_types::NamespaceId;

/// Checks the operations of one request, and lets each put that keeps the time to live without a condition require its key to exist. A
/// check of the same key counts as a condition.
pub(crate) fn prepare_all(operations: &mut [Operation]) -> Result<Implied, Refusal> {
    let checks = operations.iter().take_while(|it| matches!(it, Operation::Check { .. })).count();
    let (checks, rest) = operations.split_at_mut(checks);
    let mut implied = Vec::new();
    for (position, operation) in (checks.len()..).zip(rest) {
        match prepare(operation, checks) {
            Ok(true) => implied.push(position),
            Ok(false) => {}
            Err(refusal) => return Err(Refusal { failed_op: Some(position), ..refusal }),
        }
    }
    Ok(Implied(implied))
}

/// The same for one operation. Returns whether the operation has got a condition.
pub(crate) fn prepare(operation: &mut Operation, checks: &[Operation]) -> Result<bool, Refusal> {
    if operation.is_write()
        && operation.namespace() == NamespaceId::default()
        && let Some(detail) =
            keys::write_fault(operation.key().as_bytes(), operation.value().map(|it| &it[..]))
    {
        return Err(Refusal::not_applied(Code::InvalidArgument, detail));
    }
    let Operation::PutKeepingTtl { key, condition, .. } = operation else { return Ok(false) };
    let is_needed = *condition == Condition::Always && checks.iter().all(|it| it.key() != &*key);
    if is_needed {
        *condition = Condition::Exists;
    }
    Ok(is_needed)
}

/// Reports the failure of a condition that the client has not written as an absent key, because programs expect failed conditions, and
/// pass over them.
pub(crate) fn explain(refusal: &mut Refusal) {
    if refusal.code == Code::PreconditionFailed {
        refusal.code = Code::KeyNotFound;
        refusal.detail = "the key does not exist, so it has no time to live to keep. To create the key, put it with a time to live, or \
            without ttl=keep (keep_ttl) if it should never expire"
            .into();
    }
}

/// The positions of the operations that have got a condition.
pub(crate) struct Implied(Vec<usize>);

impl Implied {
    /// Explains the failures of those conditions.
    pub(crate) fn explain(
        &self,
        mut results: Result<BatchResults, Refusal>,
    ) -> Result<BatchResults, Refusal> {
        for &position in &self.0 {
            let refusal = match &mut results {
                Ok(results) => results.get_mut(position).and_then(|result| result.as_mut().err()),
                Err(refusal) => Some(refusal).filter(|it| it.failed_op == Some(position)),
            };
            if let Some(refusal) = refusal {
                explain(refusal);
            }
        }
        results
    }
}

#[cfg(test)]
mod tests {
    use ringfort_types::Key;

    use super::*;

    fn key(name: &'static str) -> Key {
        Key::new(bytes::Bytes::from(name)).unwrap()
    }

    fn keep(name: &'static str, condition: Condition) -> Operation {
        Operation::PutKeepingTtl { key: key(name), value: "v".into(), condition }
    }

    #[test]
    fn only_a_put_without_a_condition_and_without_a_check_needs_its_key() {
        let check = Operation::Check { key: key("a"), condition: Condition::Absent };
        let with = |condition| {
            [
                check.clone(),
                keep("a", Condition::Always),
                keep("b", condition),
                keep("c", Condition::Absent),
            ]
        };
        let mut operations = with(Condition::Always);
        assert_eq!(prepare_all(&mut operations).unwrap().0, [2]);
        assert_eq!(operations, with(Condition::Exists));
    }

    #[test]
    fn only_redis_writes_the_token_of_a_revocation() {
        for (name, is_allowed) in [
            ("{redis-functions}~r", false),
            ("{redis-functions}~f/r", true),
            ("{redis-functions}~r1", true),
            ("{redis0}~r", true),
        ] {
            let delete = Operation::Delete { key: key(name), condition: Condition::Always };
            for mut operation in [delete, keep(name, Condition::Exists)] {
                assert_eq!(prepare(&mut operation, &[]).is_ok(), is_allowed, "{name}");
            }
        }
    }
}
