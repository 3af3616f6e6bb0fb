//! Conversions between these types and the released ones, for the client library and the router.
//!
//! Keys and values are moved, not copied. No conversion has a wildcard, so a new field of a request does not compile until it has a way
//! through a router.

use ringfort_types::{Code as ReleasedCode, Refusal as ReleasedRefusal, request as released};

use crate::{
    Cause, Code, Condition, Done, Get, List, Operation, OperationResult, Page, Refusal, sentences,
};

/// The caller passes on `max_staleness` by itself.
impl From<Get> for released::Get {
    fn from(Get { key, consistency, max_staleness: _ }: Get) -> Self {
        Self { key, consistency }
    }
}

/// The caller passes on `reverse` and `max_staleness` by itself.
impl From<List> for released::List {
    fn from(list: List) -> Self {
        let List {
            prefix,
            start,
            end,
            after,
            limit,
            bytes_max,
            keys_only,
            reverse: _,
            of_streams: _,
            max_staleness: _,
            consistency,
        } = list;
        Self { prefix, start, end, after, limit, bytes_max, keys_only, consistency }
    }
}

impl From<released::List> for List {
    fn from(list: released::List) -> Self {
        let released::List { prefix, start, end, after, limit, bytes_max, keys_only, consistency } =
            list;
        Self {
            prefix,
            start,
            end,
            after,
            limit,
            bytes_max,
            keys_only,
            reverse: false,
            of_streams: false,
            max_staleness: None,
            consistency,
        }
    }
}

impl From<released::Operation> for Operation {
    fn from(operation: released::Operation) -> Self {
        match operation {
            released::Operation::Get { key } => Self::Get { key },
            released::Operation::Put { key, value, ttl, condition } => {
                Self::Put { key, value, ttl, condition: condition.into() }
            }
            released::Operation::Delete { key, condition } => {
                Self::Delete { key, condition: condition.into() }
            }
        }
    }
}

impl From<released::Condition> for Condition {
    fn from(condition: released::Condition) -> Self {
        match condition {
            released::Condition::Always => Self::Always,
            released::Condition::Exists => Self::Exists,
            released::Condition::Absent => Self::Absent,
            released::Condition::VersionIn(versions) => Self::VersionIn(versions),
            released::Condition::VersionNotIn(versions) => Self::VersionNotIn(versions),
        }
    }
}

/// An increment, which no released operation causes, counts as a put.
impl From<OperationResult> for released::OperationResult {
    fn from(OperationResult { done, replayed }: OperationResult) -> Self {
        let done = match done {
            Done::Read(found) => released::Done::Got(found),
            Done::Put(version) | Done::Incremented { version, .. } => released::Done::Put(version),
            Done::Deleted(version) => released::Done::Deleted(version),
            Done::Appended(_) | Done::Consumed(_) => {
                unreachable!("no released operation has this result")
            }
        };
        Self { done, replayed }
    }
}

impl From<released::Page> for Page {
    fn from(released::Page { items, more, staleness_ms }: released::Page) -> Self {
        Self { items, more, staleness_ms }
    }
}

impl From<Page> for released::Page {
    fn from(Page { items, more, staleness_ms }: Page) -> Self {
        Self { items, more, staleness_ms }
    }
}

impl From<ReleasedRefusal> for Refusal {
    fn from(refusal: ReleasedRefusal) -> Self {
        let ReleasedRefusal { code, detail, outcome, current_version, failed_op, replayed } =
            refusal;
        let cause = sentences::cause_of(code.into(), &detail);
        // The released codes lack this one, so the client has it as a conflict.
        let is_not_primary = matches!(cause, Some(Cause::NotPrimary { .. }));
        Self {
            code: if is_not_primary { Code::NotPrimary } else { code.into() },
            cause: cause.map(Box::new),
            detail,
            outcome,
            current_version,
            failed_op,
            replayed,
            at_fault: None,
        }
    }
}

impl From<ReleasedCode> for Code {
    fn from(code: ReleasedCode) -> Self {
        match code {
            ReleasedCode::InvalidArgument => Self::InvalidArgument,
            ReleasedCode::CrossShard => Self::CrossShard,
            ReleasedCode::Unauthenticated => Self::Unauthenticated,
            ReleasedCode::PermissionDenied => Self::PermissionDenied,
            ReleasedCode::KeyNotFound => Self::KeyNotFound,
            ReleasedCode::RouteNotFound => Self::RouteNotFound,
            ReleasedCode::MethodNotAllowed => Self::MethodNotAllowed,
            ReleasedCode::UnsupportedMediaType => Self::UnsupportedMediaType,
            ReleasedCode::Misdirected => Self::Misdirected,
            ReleasedCode::PreconditionFailed => Self::PreconditionFailed,
            ReleasedCode::TooLarge => Self::TooLarge,
            ReleasedCode::SessionExpired => Self::SessionExpired,
            ReleasedCode::Conflict => Self::Conflict,
            ReleasedCode::IdempotencyMismatch => Self::IdempotencyMismatch,
            ReleasedCode::Overloaded => Self::Overloaded,
            ReleasedCode::Internal => Self::Internal,
            ReleasedCode::Unavailable => Self::Unavailable,
            ReleasedCode::Timeout => Self::Timeout,
            ReleasedCode::StorageFull => Self::StorageFull,
        }
    }
}

#[cfg(test)]
mod tests {
    use ringfort_types::Version;

    use super::*;

    #[test]
    fn a_released_code_keeps_its_name_and_status() {
        for released in ReleasedCode::ALL {
            let code = Code::from(released);
            assert_eq!((code.as_str(), code.status()), (released.as_str(), released.status()));
        }
    }

    #[test]
    fn a_condition_keeps_its_meaning() {
        let versions = || Box::new([Version(1)]);
        for released in [
            released::Condition::Always,
            released::Condition::Exists,
            released::Condition::Absent,
            released::Condition::VersionIn(versions()),
            released::Condition::VersionNotIn(versions()),
        ] {
            let condition = Condition::from(released.clone());
            for current in (0..3).map(Version) {
                assert_eq!(released.holds(current), condition.holds(current), "{condition:?}");
            }
        }
    }
}
