//! The consistency of a read, and the limit for its staleness.

use std::time::Duration;

use ringfort_request::{Code, Consistency, Refusal};

/// What a read asks for. A limit makes it stale.
pub(crate) fn check(
    given: Option<Consistency>,
    max_staleness: Option<Duration>,
) -> Result<(Consistency, Option<Duration>), Refusal> {
    let invalid = |detail| Err(Refusal::new(Code::InvalidArgument, detail));
    match (given, max_staleness) {
        (_, None) => Ok((given.unwrap_or_default(), None)),
        (Some(Consistency::Linearizable), _) => invalid("max_staleness belongs to a stale read"),
        (_, Some(limit)) if limit < Duration::from_millis(1) => {
            invalid("max_staleness is at least 1ms; a linearizable read is never stale")
        }
        _ => Ok((Consistency::Stale, max_staleness)),
    }
}
