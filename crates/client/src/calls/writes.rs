//! Writes in the client's own sessions.
//!
//! A write moves to a new session only if no attempt in the expired one can have been applied. The caller knows nothing of these
//! sessions, so it sees neither `session_expired` nor a replay.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use ringfort_request::{BatchResults, Cause, Operation, OperationResult};
use ringfort_types::request::Identity;
use ringfort_types::{Code, Key, Outcome, Refusal};
use tokio::time::Instant;

use crate::calls::requests::Requester;
use crate::error::{Error, Failure};
use crate::options::Bounds;
use crate::sessions::Ticket;

/// How often a call replaces an expired session.
const REPLACEMENTS_MAX: u32 = 2;
/// The pauses before the repetitions of a batch. A transfer of leadership takes a moment.
const BATCH_PAUSES_MS: [u64; 4] = [0, 50, 200, 500];

impl Requester<'_> {
    /// Executes a write.
    pub(crate) async fn write(
        &self,
        operation: &Operation,
        identity: &Identity,
    ) -> Result<OperationResult, Error> {
        let send = |identity| async move { self.send_write(operation, &identity).await };
        let (result, is_own) = self.in_session(identity, send).await?;
        Ok(OperationResult { replayed: result.replayed && !is_own, ..result })
    }

    /// Sends a write with the caller's identity, or else in a session of the client. Also returns whether it was the latter.
    pub(crate) async fn in_session<T, F: Future<Output = Result<T, Error>>>(
        &self,
        identity: &Identity,
        send: impl Fn(Identity) -> F,
    ) -> Result<(T, bool), Error> {
        let mut replacements = 0;
        loop {
            let ticket = self.ticket(identity).await;
            let own = ticket.as_ref().map(Ticket::identity);
            let result = send(own.unwrap_or_else(|| identity.clone())).await;
            match (result, ticket) {
                (Ok(result), ticket) => return Ok((result, ticket.is_some())),
                (Err(error), Some(ticket)) => {
                    self.handle_error(&ticket, error, &mut replacements).await?;
                }
                (Err(error), None) => return Err(error),
            }
        }
    }

    /// Executes a batch.
    pub(crate) async fn batch(
        &self,
        operations: &[Operation],
        atomic: bool,
        identity: &Identity,
    ) -> Result<BatchResults, Error> {
        let mut results = self.attempt_batch(operations, atomic, identity).await?;
        loop {
            let refused = positions_for_primary(operations, &results);
            let routing = self.client.routing.as_ref().filter(|_| !refused.is_empty());
            // Only a whole batch keeps the positions that belong to the caller's identity.
            let may_repeat = *identity == Identity::None || refused.len() == results.len();
            match routing.filter(|_| may_repeat) {
                Some(routing) if Box::pin(routing.await_primary(self.bounds.deadline)).await => {}
                _ => break,
            }
            let rest: Vec<_> = refused.iter().map(|index| operations[*index].clone()).collect();
            let repeated = Box::pin(self.attempt_batch(&rest, atomic, identity)).await;
            let repeated = repeated.unwrap_or_else(|error| all_refused(&rest, error));
            refused.into_iter().zip(repeated).for_each(|(index, result)| results[index] = result);
        }
        let lost = lost_reads(operations, &results);
        if !lost.is_empty() {
            let reads: Vec<_> = lost.iter().map(|index| operations[*index].clone()).collect();
            // After an error the first refusals stay.
            if let Ok((again, _)) = Box::pin(self.send_batch(&reads, false, &Identity::None)).await
            {
                lost.into_iter().zip(again).for_each(|(index, result)| results[index] = result);
            }
        }
        Ok(results)
    }

    async fn attempt_batch(
        &self,
        operations: &[Operation],
        atomic: bool,
        identity: &Identity,
    ) -> Result<BatchResults, Error> {
        if !operations.iter().any(Operation::is_write) {
            return Ok(self.send_batch(operations, atomic, &Identity::None).await?.0);
        }
        let (mut results, mut refused) =
            self.batch_in_session(operations, atomic, identity).await?;
        // The caller of a gateway can repeat a batch itself.
        let repeats = if self.client.is_gateway() { 1 } else { BATCH_PAUSES_MS.len() };
        for pause in BATCH_PAUSES_MS.map(Duration::from_millis).into_iter().take(repeats) {
            // A repetition that runs out of time would turn a known outcome into an unknown one.
            let left = self.bounds.deadline.saturating_duration_since(Instant::now() + pause);
            if refused.is_empty() || left < self.bounds.timeout / 5 {
                break;
            }
            tokio::time::sleep(pause).await;
            let rest: Vec<_> = refused.iter().map(|index| operations[*index].clone()).collect();
            let repeated = self.batch_in_session(&rest, atomic, identity).await;
            let (repeated, again) =
                repeated.unwrap_or_else(|error| (all_refused(&rest, error), Vec::new()));
            for (index, result) in refused.iter().zip(repeated) {
                results[*index] = result;
            }
            refused = again.into_iter().map(|index| refused[index]).collect();
        }
        Ok(results)
    }

    /// Returns the results, and the positions of the operations that can be repeated because only their shards lost the session or the leader.
    async fn batch_in_session(
        &self,
        operations: &[Operation],
        atomic: bool,
        identity: &Identity,
    ) -> Result<(BatchResults, Vec<usize>), Error> {
        let mut replacements = 0;
        let (ticket, mut results) = loop {
            let Some(ticket) = self.ticket(identity).await else {
                let (mut results, is_repeated) =
                    self.send_batch(operations, atomic, identity).await?;
                if is_repeated && !atomic {
                    refuse_late_reads(operations, &mut results);
                }
                return Ok((results, Vec::new()));
            };
            match self.send_batch(operations, atomic, &ticket.identity()).await {
                Ok((results, _)) => break (ticket, results),
                Err(error) => self.handle_error(&ticket, error, &mut replacements).await?,
            }
        };
        let mut refused = Vec::new();
        if !atomic {
            refused = refused_positions(operations, &results);
            refuse_late_reads(operations, &mut results);
        }
        for result in &mut results {
            match result {
                Ok(result) => result.replayed = false,
                Err(refusal) => handle_refusal(&ticket, refusal),
            }
        }
        Ok((results, refused))
    }

    /// The number for a write. `None`: it has the caller's identity, or there are no sessions.
    async fn ticket(&self, identity: &Identity) -> Option<Ticket> {
        let sessions = self.client.sessions.as_ref().filter(|_| *identity == Identity::None)?;
        let now = Instant::now();
        let scope = sessions.scope(self.envelope.scope, now);
        if let Some(ticket) = scope.ticket(now) {
            return Some(ticket);
        }
        // The other half of the time is for the write.
        let deadline = now + (self.bounds.deadline - now) / 2;
        let opener = Self { bounds: Bounds { deadline, ..self.bounds }, ..self.clone() };
        Box::pin(scope.open(deadline, opener.open_session())).await
    }

    /// Returns the error for the caller, unless the write is to be repeated in another session.
    async fn handle_error(
        &self,
        ticket: &Ticket,
        mut error: Error,
        replacements: &mut u32,
    ) -> Result<(), Error> {
        let is_expired = error.code() == Some(Code::SessionExpired);
        if let Failure::Refused(rejection) = &mut error.failure {
            handle_refusal(ticket, &mut rejection.refusal);
            if is_expired {
                rejection.status = rejection.refusal.code.status();
            }
        }
        *replacements += 1;
        let is_safe = is_expired && error.outcome == Some(Outcome::NotApplied);
        match &self.client.routing {
            _ if is_safe && *replacements <= REPLACEMENTS_MAX => Ok(()),
            // Routers of two clusters refuse each other's sessions, until the client has told them apart.
            Some(routing)
                if is_safe && Box::pin(routing.await_primary(self.bounds.deadline)).await =>
            {
                Ok(())
            }
            _ => Err(error),
        }
    }
}

fn handle_refusal(ticket: &Ticket, refusal: &mut Refusal) {
    refusal.replayed = false;
    if refusal.code == Code::SessionExpired {
        ticket.expire();
        refusal.code = Code::Unavailable;
        refusal.detail = "the session for retries expired during the write".into();
    }
}

/// The positions that a cluster has refused because it is not the primary. One before a write of its key that is not repeated is left out,
/// because it would then follow that write.
fn positions_for_primary(operations: &[Operation], results: &BatchResults) -> Vec<usize> {
    let is_refused = |refusal: &Refusal| {
        refusal.code == Code::NotPrimary && refusal.outcome != Some(Outcome::Unknown)
    };
    let is_refused = |index: &usize| results[*index].as_ref().is_err_and(is_refused);
    let keeps_order = |index: &usize| {
        let mut later = operations.iter().enumerate().skip(*index);
        later.all(|(at, of)| {
            !of.is_write() || of.key() != operations[*index].key() || is_refused(&at)
        })
    };
    (0..results.len()).filter(is_refused).filter(keeps_order).collect()
}

fn all_refused(operations: &[Operation], error: Error) -> BatchResults {
    let refusal = Refusal::from(error);
    let refuse = |operation: &Operation| {
        let outcome = refusal.outcome.filter(|_| operation.is_write());
        Err(Refusal { outcome, ..refusal.clone() })
    };
    operations.iter().map(refuse).collect()
}

/// The positions of the last operations on each key, as far as all their writes were refused for a cause that passes. Repeating them
/// keeps the order, unless an earlier write of the key may still be applied.
fn refused_positions(operations: &[Operation], results: &BatchResults) -> Vec<usize> {
    let is_passing = |refusal: &Refusal| {
        matches!(refusal.code, Code::SessionExpired | Code::Unavailable)
            && refusal.outcome == Some(Outcome::NotApplied)
            && !refusal.has_cause(&Cause::Restoring)
    };
    if !results.iter().any(|result| result.as_ref().is_err_and(is_passing)) {
        return Vec::new();
    }
    let (mut last, mut in_doubt) = (HashMap::<&Key, Vec<usize>>::new(), HashSet::new());
    for (index, (operation, result)) in operations.iter().zip(results).enumerate() {
        let (key, refusal) = (operation.key(), result.as_ref().err());
        in_doubt.extend(refusal.filter(|it| it.outcome == Some(Outcome::Unknown)).map(|_| key));
        if operation.is_write() && !refusal.is_some_and(is_passing) || in_doubt.contains(key) {
            last.remove(key);
        } else {
            last.entry(key).or_default().push(index);
        }
    }
    let has_write = |of_key: &Vec<usize>| of_key.iter().any(|index| operations[*index].is_write());
    let mut positions: Vec<_> = last.into_values().filter(has_write).flatten().collect();
    positions.sort_unstable();
    positions
}

/// A retry executes reads again. One that precedes a write of its key may then have seen that write.
fn refuse_late_reads(operations: &[Operation], results: &mut BatchResults) {
    let mut written = HashSet::new();
    for (operation, result) in operations.iter().zip(results).rev() {
        let key = operation.key().as_bytes();
        let may_be_earlier = match &*result {
            Ok(result) => result.replayed,
            Err(refusal) => refusal.outcome == Some(Outcome::Unknown),
        };
        if operation.is_write() && may_be_earlier {
            written.insert(key);
        } else if !operation.is_write() && result.is_ok() && written.contains(key) {
            let detail = "the read may have been repeated after a later write of the same batch";
            *result = Err(Refusal::new(Code::Unavailable, detail));
        }
    }
}

/// The positions of reads that were lost with their leader, and that can be repeated without changing the order on their key: no write
/// of it follows, or may still be applied.
fn lost_reads(operations: &[Operation], results: &BatchResults) -> Vec<usize> {
    let mut lost: HashMap<&Key, Vec<usize>> = HashMap::new();
    let mut in_doubt = HashSet::new();
    for (index, (operation, result)) in operations.iter().zip(results).enumerate() {
        let (key, refusal) = (operation.key(), result.as_ref().err());
        if operation.is_write() {
            lost.remove(key);
            in_doubt.extend(refusal.filter(|it| it.outcome == Some(Outcome::Unknown)).map(|_| key));
        } else if refusal.is_some_and(|it| it.code == Code::Unavailable) && !in_doubt.contains(key)
        {
            lost.entry(key).or_default().push(index);
        }
    }
    lost.into_values().flatten().collect()
}

#[cfg(test)]
mod tests {
    use ringfort_request::{Condition, Done};

    use super::*;

    #[test]
    fn a_read_is_not_repeated_at_the_primary_behind_a_later_write() {
        let key = Key::new("k").unwrap();
        let (get, delete) = (
            Operation::Get { key: key.clone() },
            Operation::Delete { key, condition: Condition::Always },
        );
        let operations = [get.clone(), delete, get];
        let refused = || Err(Refusal::of(Cause::not_primary("")));
        let replayed = Ok(OperationResult { done: Done::Deleted(None), replayed: true });
        assert_eq!(positions_for_primary(&operations, &vec![refused(), replayed, refused()]), [2]);
        assert_eq!(positions_for_primary(&operations, &vec![refused(); 3]), [0, 1, 2]);
    }

    #[test]
    fn a_lost_read_is_repeated_unless_that_could_reorder_its_key() {
        let get = |key| {
            (
                Operation::Get { key: Key::new(key).unwrap() },
                Err(Refusal::new(Code::Unavailable, "")),
            )
        };
        let delete = |key, result| {
            (
                Operation::Delete { key: Key::new(key).unwrap(), condition: Condition::Always },
                result,
            )
        };
        let done = || Ok(OperationResult { done: Done::Deleted(None), replayed: false });
        let unknown = Err(Refusal::unknown(Code::Timeout, ""));
        let batch = [get("a"), delete("a", done()), get("a"), delete("b", unknown), get("b")];
        let (operations, results): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
        assert_eq!(lost_reads(&operations, &results), [2]);
    }

    #[test]
    fn a_write_that_found_no_leader_is_repeated_unless_that_could_reorder_its_key() {
        let delete =
            |key| Operation::Delete { key: Key::new(key).unwrap(), condition: Condition::Always };
        let refused = || Err(Refusal::not_applied(Code::Unavailable, ""));
        let done = || Ok(OperationResult { done: Done::Deleted(None), replayed: false });
        let unknown = Err(Refusal::unknown(Code::Unavailable, ""));
        let results = vec![refused(), refused(), done(), unknown, refused(), done(), refused()];
        let keys = ["a", "b", "b", "c", "c", "d", "d"];
        assert_eq!(refused_positions(&keys.map(delete), &results), [0, 6]);
    }
}
