//! The error of a batch, which keeps the results of all operations.

use std::fmt;
use std::ops::Deref;

use bytes::Bytes;
use ringfort_request::Operation;
use ringfort_types::{Code, Outcome, Refusal};

use crate::calls::effect::Effect;
use crate::error::Error;

/// A batch has failed as a whole, or one of its operations has failed for another reason than its condition.
///
/// It has all methods of [`Error`], and `?` converts it into one. If operations have failed, the code and the cause are those of the first
/// such operation, and the outcome is `not_applied` only if no write of the batch can have been applied.
#[derive(Debug)]
pub struct BatchError<T = Effect> {
    error: Box<Error>,
    key: Option<Bytes>,
    results: Vec<Result<T, Refusal>>,
}

impl<T> BatchError<T> {
    /// The key of the first operation that has failed. `None`: the batch has failed as a whole.
    #[must_use]
    pub fn key(&self) -> Option<&[u8]> {
        self.key.as_deref()
    }

    /// The result of each operation, in their order. `None`: the batch has failed as a whole.
    #[must_use]
    pub fn results(&self) -> Option<&[Result<T, Refusal>]> {
        self.key.as_ref().map(|_| &self.results[..])
    }

    /// The result of each operation. To handle each failure yourself, call `.or_else(BatchError::into_results)` on the batch's result.
    ///
    /// # Errors
    /// The batch has failed as a whole.
    pub fn into_results(self) -> Result<Vec<Result<T, Refusal>>, Error> {
        if self.key.is_some() { Ok(self.results) } else { Err(*self.error) }
    }
}

/// Returns the results of a batch, unless an operation has failed for another reason than its condition. An error leaves out the first
/// `prefix_bytes` of its key.
pub(crate) fn complete<T>(
    operations: &[Operation],
    results: Vec<Result<T, Refusal>>,
    prefix_bytes: usize,
) -> Result<Vec<Result<T, Refusal>>, BatchError<T>> {
    let pairs = || operations.iter().zip(&results);
    let first = pairs().find_map(|(operation, result)| {
        let refusal = result.as_ref().err().filter(|it| it.code != Code::PreconditionFailed)?;
        Some((operation.key().to_bytes().slice(prefix_bytes..), refusal.clone()))
    });
    let Some((key, refusal)) = first else { return Ok(results) };
    let has_no_effect = pairs().all(|(operation, result)| {
        !operation.is_write()
            || result.as_ref().is_err_and(|refusal| refusal.outcome == Some(Outcome::NotApplied))
    });
    let outcome = Some(if has_no_effect { Outcome::NotApplied } else { Outcome::Unknown });
    let error = Box::new(Error { outcome, ..Error::of_refusal(refusal).about(&key) });
    Err(BatchError { error, key: Some(key), results })
}

impl<T> Deref for BatchError<T> {
    type Target = Error;

    fn deref(&self) -> &Error {
        &self.error
    }
}

impl<T> From<Error> for BatchError<T> {
    fn from(error: Error) -> Self {
        Self { error: Box::new(error), key: None, results: Vec::new() }
    }
}

impl<T> From<BatchError<T>> for Error {
    fn from(error: BatchError<T>) -> Self {
        *error.error
    }
}

impl<T> fmt::Display for BatchError<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(results) = self.results() else { return fmt::Display::fmt(&self.error, f) };
        let (done, all) = (results.iter().flatten().count(), results.len());
        write!(
            f,
            "{}; {done} of the {all} operations of the batch have succeeded, and BatchError::results has the result of each",
            self.error.failure
        )
    }
}

impl<T: fmt::Debug> std::error::Error for BatchError<T> {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        std::error::Error::source(&*self.error)
    }
}

#[cfg(test)]
mod tests {
    use ringfort_types::{Key, Version};

    use super::*;
    use crate::Op;

    #[test]
    fn only_a_batch_without_any_effect_is_not_applied() {
        let key = |name: &str| Key::new(format!("shop/{name}")).unwrap();
        let operations =
            [Op::get(key("a")).0, Op::delete(key("b")).0, Op::put(key("c"), "", None).0];
        let unmet = || Err(Refusal::precondition(Version(3)));
        let full = || Err(Refusal::not_applied(Code::StorageFull, ""));
        let late = || Err(Refusal::unknown(Code::Timeout, ""));
        let unread = Err(Refusal::new(Code::Unavailable, ""));
        for (results, expected) in [
            ([Ok(()), Ok(()), unmet()], None),
            ([Ok(()), unmet(), full()], Some(("c", Code::StorageFull, Outcome::NotApplied))),
            ([Ok(()), Ok(()), full()], Some(("c", Code::StorageFull, Outcome::Unknown))),
            ([Ok(()), full(), late()], Some(("b", Code::StorageFull, Outcome::Unknown))),
            ([unread, Ok(()), unmet()], Some(("a", Code::Unavailable, Outcome::Unknown))),
        ] {
            let ended = complete(&operations, results.to_vec(), "shop/".len());
            let found = ended.as_ref().err().map(|it| (it.key(), it.code(), it.outcome()));
            let expected = expected
                .map(|(key, code, outcome)| (Some(key.as_bytes()), Some(code), Some(outcome)));
            assert_eq!(found, expected);
            assert_eq!(ended.or_else(BatchError::into_results).unwrap(), results);
        }
    }
}
