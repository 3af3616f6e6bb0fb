//! Responses, from the replica that serves a request to the client's connection.

use std::time::Duration;

use prost::Message;

use crate::redis::{RedisAnswer, RedisWoken};
use crate::{
    BackupPage, Code, Cut, Done, GetResult, HistoryPage, Item, MirrorAnswer, Prepared,
    RangeDeleted, Refusal, RestoreState, ShardState, SnapshotResults, StreamAnswer,
};

/// The response to a request that was served. Otherwise the result is a [`Refusal`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// The result of a read of one key.
    Read(GetResult),
    /// The result of a write of one key, or of one operation.
    Operation(OperationResult),
    Batch(BatchResults),
    /// A page of a listing.
    Page(Page),
    /// The result of the delete of a range.
    RangeDeleted(RangeDeleted),
    /// The answer to a [`ShardRequest`](crate::ShardRequest). [`Expected`](crate::Expected) takes it out.
    Shard(Box<ShardAnswer>),
    /// A cut of all shards.
    Cut(Box<Cut>),
}

pub type RequestResult = Result<Response, Refusal>;

/// The results of a batch, in the order of its operations.
pub type BatchResults = Vec<Result<OperationResult, Refusal>>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperationResult {
    /// What the operation did.
    pub done: Done,
    /// An earlier request with the same identity caused the effect, and this is its remembered result.
    pub replayed: bool,
}

impl OperationResult {
    /// The answer to an [`Operation::Consume`](crate::Operation::Consume).
    ///
    /// # Errors
    /// The result belongs to another operation.
    pub fn into_consumed(self) -> Result<StreamAnswer, Refusal> {
        let Done::Consumed(messages) = self.done else { return Err(mismatch()) };
        Ok(*messages)
    }

    /// The size of the values that the operation read, in bytes.
    #[must_use]
    pub fn read_bytes(&self) -> usize {
        self.done.read_bytes()
    }
}

/// One page of a listing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The items, in the order of the listing.
    pub items: Vec<Item>,
    /// More items may follow.
    pub more: bool,
    /// For a stale listing: an upper bound of the age of every item, in milliseconds.
    pub staleness_ms: Option<u64>,
}

/// The bound of a stale answer's age, after the answer was under way or has waited for some time.
#[must_use]
pub fn aged(staleness_ms: Option<u64>, time: Duration) -> Option<u64> {
    let time_ms = u64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
    staleness_ms.map(|staleness_ms| staleness_ms.saturating_add(time_ms))
}

/// The refusal of a stale read for which no replica is recent enough.
#[must_use]
pub fn too_stale(max_staleness: Duration) -> Refusal {
    let limit = ringfort_types::format_duration(max_staleness);
    let detail = format!(
        "no replica that can be reached is known to be at most {limit} behind (max_staleness)"
    );
    Refusal::new(crate::Code::Unavailable, detail)
}

/// The same as [`aged`], if the result is within the limit of its read.
///
/// # Errors
/// The answer may be older.
pub fn aged_within(
    staleness_ms: Option<u64>,
    time: Duration,
    max_staleness: Option<Duration>,
) -> Result<Option<u64>, Refusal> {
    let staleness_ms = aged(staleness_ms, time);
    match staleness_ms.zip(max_staleness) {
        Some((age_ms, limit)) if Duration::from_millis(age_ms) > limit => Err(too_stale(limit)),
        _ => Ok(staleness_ms),
    }
}

impl Response {
    /// The response to an operation that was executed for this request.
    #[must_use]
    pub fn done(done: Done) -> Self {
        Self::Operation(OperationResult { done, replayed: false })
    }

    /// Returns the result of a read.
    ///
    /// # Errors
    /// The response belongs to another kind of request.
    pub fn into_read(self) -> Result<GetResult, Refusal> {
        match self {
            Self::Read(got) => Ok(got),
            Self::Operation(OperationResult { done: Done::Read(found), .. }) => {
                Ok(GetResult { found, staleness_ms: None })
            }
            _ => Err(Refusal { outcome: None, ..mismatch() }),
        }
    }

    /// Returns the result of an operation.
    ///
    /// # Errors
    /// The response belongs to another kind of request.
    pub fn into_operation(self) -> Result<OperationResult, Refusal> {
        match self {
            Self::Operation(result) => Ok(result),
            Self::Read(got) => Ok(OperationResult { done: Done::Read(got.found), replayed: false }),
            _ => Err(mismatch()),
        }
    }

    /// Returns the results of a batch.
    ///
    /// # Errors
    /// The response belongs to another kind of request.
    pub fn into_batch(self) -> Result<BatchResults, Refusal> {
        match self {
            Self::Batch(results) => Ok(results),
            _ => Err(mismatch()),
        }
    }

    /// Returns a page of a listing.
    ///
    /// # Errors
    /// The response belongs to another kind of request.
    pub fn into_page(self) -> Result<Page, Refusal> {
        match self {
            Self::Page(page) => Ok(page),
            _ => Err(Refusal { outcome: None, ..mismatch() }),
        }
    }

    /// Returns the result of the delete of a range.
    ///
    /// # Errors
    /// The response belongs to another kind of request.
    pub fn into_range_deleted(self) -> Result<RangeDeleted, Refusal> {
        let Self::RangeDeleted(deleted) = self else { return Err(mismatch()) };
        Ok(deleted)
    }

    /// Returns a cut.
    ///
    /// # Errors
    /// The response belongs to another kind of request.
    pub fn into_cut(self) -> Result<Cut, Refusal> {
        let Self::Cut(cut) = self else { return Err(Refusal { outcome: None, ..mismatch() }) };
        Ok(*cut)
    }

    /// The size of the keys and values that were read, in bytes.
    #[must_use]
    pub fn read_bytes(&self) -> usize {
        match self {
            Self::Read(got) => got.found.as_ref().map_or(0, |found| found.value.len()),
            Self::Operation(result) => result.read_bytes(),
            Self::Batch(results) => results.iter().flatten().map(OperationResult::read_bytes).sum(),
            Self::Shard(answer) => answer.read_bytes(),
            Self::Cut(cut) => prost::Message::encoded_len(&**cut),
            Self::RangeDeleted(_) => 0,
            Self::Page(page) => {
                let bytes = |item: &Item| item.key.as_bytes().len() + item.value.len();
                page.items.iter().map(bytes).sum()
            }
        }
    }

    /// The refusal that takes the place of this response if there is no memory for it. A claim has leased its messages all the same, and
    /// Redis programs have run, so their refusals must not promise that nothing has happened.
    #[must_use]
    pub fn dropped(&self, why: Refusal) -> Refusal {
        match self {
            Self::Operation(OperationResult { done: Done::Consumed(_), .. }) => {
                Refusal::unknown(Code::Unavailable, why.detail)
            }
            Self::Shard(answer) if matches!(**answer, ShardAnswer::Redis(_)) => {
                Refusal::unknown(Code::Overloaded, why.detail)
            }
            _ => why,
        }
    }

    /// Applies a memory limit to the values that were read. Of a batch, the results of writes remain, and reads that exceed the limit are
    /// refused with `why`.
    ///
    /// # Errors
    /// The whole request was a read, and exceeds the limit.
    pub fn limit_values(self, bytes_max: usize, why: &Refusal) -> RequestResult {
        let why = || Refusal { outcome: None, ..why.clone() };
        match self {
            Self::Batch(mut results) => {
                let mut left = bytes_max;
                for result in &mut results {
                    let bytes = result.as_ref().map_or(0, OperationResult::read_bytes);
                    match left.checked_sub(bytes) {
                        Some(rest) => left = rest,
                        None => *result = Err(why()),
                    }
                }
                Ok(Self::Batch(results))
            }
            response if response.read_bytes() > bytes_max => Err(response.dropped(why())),
            response => Ok(response),
        }
    }
}

/// Any answer to a [`ShardRequest`](crate::ShardRequest) on its way to the sender, except that to the delete of a range.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "it travels in a box")]
pub enum ShardAnswer {
    History(HistoryPage),
    Stream(StreamAnswer),
    State(ShardState),
    Backup(BackupPage),
    Restore(RestoreState),
    Mirror(MirrorAnswer),
    Prepared(Prepared),
    Snapshot(SnapshotResults),
    Redis(RedisAnswer),
    Woken(RedisWoken),
}

impl ShardAnswer {
    /// Whether this is the answer to a step of a transaction. Like the results of an atomic batch, such an answer was admitted with its
    /// request.
    #[must_use]
    pub fn is_of_transaction(&self) -> bool {
        matches!(self, Self::Prepared(_) | Self::Snapshot(_))
    }

    /// The size of what was read.
    #[must_use]
    pub fn read_bytes(&self) -> usize {
        match self {
            Self::History(page) => page.encoded_len(),
            Self::Stream(answer) => answer.encoded_len(),
            Self::State(state) => state.encoded_len(),
            Self::Backup(page) => page.encoded_len(),
            Self::Restore(state) => state.encoded_len(),
            Self::Mirror(answer) => answer.encoded_len(),
            Self::Redis(answer) => answer.bytes(),
            Self::Woken(woken) => woken.encoded_len(),
            Self::Prepared(Prepared { results, .. })
            | Self::Snapshot(SnapshotResults { results, .. }) => {
                results.iter().map(Done::read_bytes).sum()
            }
        }
    }
}

impl From<ShardAnswer> for Response {
    fn from(answer: ShardAnswer) -> Self {
        Self::Shard(Box::new(answer))
    }
}

pub(crate) fn mismatch() -> Refusal {
    Refusal::unknown(Code::Internal, "the response belongs to another kind of request")
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ringfort_types::Version;

    use super::*;
    use crate::Found;

    fn found(value: &'static str) -> Option<Found> {
        let value = Bytes::from_static(value.as_bytes());
        Some(Found { version: Version(1), value, ttl_ms: None })
    }

    #[test]
    fn a_read_is_one_whichever_way_it_went() {
        let got = GetResult { found: found("v"), staleness_ms: None };
        assert_eq!(Response::Read(got.clone()).into_read(), Ok(got.clone()));
        assert_eq!(Response::done(Done::Read(found("v"))).into_read(), Ok(got));
        assert!(Response::done(Done::Put(Version(1))).into_read().is_err());
    }

    #[test]
    fn values_without_room_are_refused_and_writes_stay() {
        let full = Refusal::not_applied(Code::Overloaded, "full");
        let results = [Done::Put(Version(2)), Done::Read(found("value")), Done::Read(None)];
        let results = results.map(|done| Ok(OperationResult { done, replayed: false }));
        let batch = Response::Batch(results.to_vec());
        assert_eq!(batch.read_bytes(), 5);
        let left = batch.clone().limit_values(4, &full).unwrap().into_batch().unwrap();
        assert_eq!((&left[0], &left[2]), (&results[0], &results[2]));
        let refusal = left[1].as_ref().unwrap_err();
        assert_eq!((refusal.code, refusal.outcome), (Code::Overloaded, None));
        let read = Response::Read(GetResult { found: found("value"), staleness_ms: None });
        assert!(read.limit_values(4, &full).is_err());
    }
}
