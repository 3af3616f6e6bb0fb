//! Refusals: why a request was not served, and the outcome of a write.

use std::borrow::Cow;
use std::fmt;

use crate::{Cause, Code, Key, Version};

/// The outcome of a write that was not acknowledged. It refers to this request, not to earlier attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The write did not happen and never will.
    NotApplied,
    /// The write may have happened, or may still happen.
    Unknown,
}

impl Outcome {
    /// The outcome in responses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NotApplied => "not_applied",
            Self::Unknown => "unknown",
        }
    }
}

/// A request that was not served. Nodes, routers and the client library share this type.
///
/// It may gain fields, so create it with [`Refusal::new`] or another constructor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The reason.
    pub code: Code,
    /// Tells the refusal apart from others with its code. It is boxed to keep results small.
    pub cause: Option<Box<Cause>>,
    /// The explanation for people. It names the part at fault and the limit. No decision may depend on it.
    pub detail: Cow<'static, str>,
    /// The outcome of the write. `None` for reads.
    pub outcome: Option<Outcome>,
    /// If the state of the key is the reason: its version. 0: the key is absent.
    pub current_version: Option<Version>,
    /// For an atomic batch: the index of the operation at fault.
    pub failed_op: Option<usize>,
    /// Whether this refusal is the remembered response to an earlier attempt of the request.
    pub replayed: bool,
    /// For a transaction, once its protocol module has the refusal. `failed_op` then counts only checks, or only operations.
    pub at_fault: Option<Box<AtFault>>,
}

/// The part of a transaction that is at fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AtFault {
    /// Its key.
    pub key: Key,
    /// Whether it is a check, and not an operation.
    pub is_check: bool,
}

impl Refusal {
    /// Creates a refusal without an outcome, for reads, or for writes whose outcome is added later.
    #[must_use]
    pub fn new(code: Code, detail: impl Into<Cow<'static, str>>) -> Self {
        let detail = detail.into();
        #[cfg(feature = "mutants")]
        let detail = crate::mutant::garble(detail);
        Self {
            code,
            cause: None,
            detail,
            outcome: None,
            current_version: None,
            failed_op: None,
            replayed: false,
            at_fault: None,
        }
    }

    /// Creates a refusal without an outcome, with the code and the sentence of its cause.
    #[must_use]
    pub fn of(cause: Cause) -> Self {
        Self::new(cause.code(), cause.to_string()).with_cause(cause)
    }

    /// Returns this refusal with this cause.
    #[must_use]
    pub fn with_cause(self, cause: Cause) -> Self {
        Self { cause: Some(Box::new(cause)), ..self }
    }

    /// Returns this refusal with `detail` as its explanation.
    #[must_use]
    pub fn with_detail(self, detail: impl Into<Cow<'static, str>>) -> Self {
        Self { detail: Self::new(self.code, detail).detail, ..self }
    }

    /// Returns this refusal with this outcome.
    #[must_use]
    pub fn with_outcome(self, outcome: Outcome) -> Self {
        Self { outcome: Some(outcome), ..self }
    }

    /// Whether the refusal has this cause.
    #[must_use]
    pub fn has_cause(&self, cause: &Cause) -> bool {
        self.cause.as_deref() == Some(cause)
    }

    /// The name of the cause in messages and problem documents.
    #[must_use]
    pub fn cause_name(&self) -> Option<&'static str> {
        self.cause.as_deref().map(Cause::name)
    }

    /// The address of the primary, if the cluster is not the primary and knows that address.
    #[must_use]
    pub fn primary(&self) -> Option<&str> {
        let Cause::NotPrimary { address } = self.cause.as_deref()? else { return None };
        address.as_deref()
    }

    /// Refuses a write that did not happen and never will.
    #[must_use]
    pub fn not_applied(code: Code, detail: impl Into<Cow<'static, str>>) -> Self {
        Self { outcome: Some(Outcome::NotApplied), ..Self::new(code, detail) }
    }

    /// Refuses a write that may have happened.
    #[must_use]
    pub fn unknown(code: Code, detail: impl Into<Cow<'static, str>>) -> Self {
        Self { outcome: Some(Outcome::Unknown), ..Self::new(code, detail) }
    }

    /// Refuses a write because its condition is not met by the current version.
    #[must_use]
    pub fn precondition(current: Version) -> Self {
        let detail = if current == Version::ABSENT {
            Cow::Borrowed("the condition does not hold: the key does not exist")
        } else {
            Cow::Owned(format!("the condition does not hold: the key is at version {current}"))
        };
        let refusal = Self::not_applied(Code::PreconditionFailed, detail);
        Self { current_version: Some(current), ..refusal }
    }

    /// The name under which clients get `failed_op`.
    #[must_use]
    pub fn position_name(&self) -> &'static str {
        if self.at_fault.as_ref().is_some_and(|it| it.is_check) {
            "failed_check"
        } else {
            "failed_op"
        }
    }

    /// Whether a shard remembers this refusal under the identity of the write. It then holds for all attempts.
    #[must_use]
    pub fn is_remembered(&self) -> bool {
        matches!(self.code, Code::PreconditionFailed | Code::IdempotencyMismatch)
            || self.current_version.is_some()
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code, self.detail)
    }
}

impl std::error::Error for Refusal {}
