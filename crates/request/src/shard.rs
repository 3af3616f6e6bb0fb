//! Requests that name a shard instead of a key, each paired with the type of its answer.
//!
//! ```
//! use ringfort_request::{CutRead, RequestResult, ShardRequest, ShardState};
//! # fn send(_: ringfort_request::Follow) -> RequestResult { Ok(ShardState::default().into()) }
//!
//! let (request, expected) = CutRead::default().to_shard(ringfort_types::ShardId(3));
//! let state: ShardState = expected.answer(send(request)).unwrap();
//! ```
//!
//! Only [`Expected`] takes the answer out of a result, so the wrong type of answer does not compile:
//!
//! ```compile_fail,E0308
//! use ringfort_request::{CutRead, HistoryPage, RequestResult, ShardRequest, ShardState};
//! # fn send(_: ringfort_request::Follow) -> RequestResult { Ok(ShardState::default().into()) }
//!
//! let (request, expected) = CutRead::default().to_shard(ringfort_types::ShardId(3));
//! let page: HistoryPage = expected.answer(send(request)).unwrap();
//! ```
//!
//! A new kind of request needs a line in `pairs!` below, and an encoding in `ringfort_proto`.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use ringfort_types::ShardId;

use crate::operation::ShardStep;
use crate::redis::{RedisAnswer, RedisRequest, RedisWait, RedisWoken};
use crate::response::{ShardAnswer, mismatch};
use crate::{
    BackupPage, BackupRead, CutRead, Follow, Followed, HistoryPage, HistoryRead, Identity,
    ListedKeys, MirrorAnswer, MirrorRead, MirrorStep, Prepare, Prepared, RangeDeleted, Refusal,
    RequestResult, Response, RestoreRead, RestoreState, RestoreStep, ShardState, SnapshotRead,
    SnapshotResults, StreamAnswer, StreamRead, TxnRequest,
};

/// A request to the leader of one shard.
pub trait ShardRequest: Sized {
    /// What the shard answers.
    type Answer: Answer;
    /// The request with its shard: a [`Follow`], a [`ShardWrite`], a [`TxnRequest`], or a pair of both.
    type Addressed;

    /// Addresses the request. The sender keeps the second value until the result arrives.
    fn to_shard(self, shard: ShardId) -> (Self::Addressed, Expected<Self>);
}

/// The answer to a [`ShardRequest`].
pub trait Answer: Into<Response> + sealed::FromResponse {}

mod sealed {
    pub trait FromResponse: Sized {
        fn from_response(response: crate::Response) -> Option<Self>;
    }
}

/// Proves that a request of the type `R` was made, and takes its answer out of the result.
pub struct Expected<R>(PhantomData<fn() -> R>);

impl<R: ShardRequest> Expected<R> {
    /// # Errors
    /// The request was refused, or the result belongs to another request.
    pub fn answer(self, result: RequestResult) -> Result<R::Answer, Refusal> {
        sealed::FromResponse::from_response(result?).ok_or_else(mismatch)
    }
}

impl<R> Default for Expected<R> {
    /// For a sender that has passed its request to a host, which addresses it.
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<R> Clone for Expected<R> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<R> Copy for Expected<R> {}

impl<R> fmt::Debug for Expected<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Expected")
    }
}

/// A write that concerns a whole shard.
#[derive(Clone, Debug)]
pub struct ShardWrite {
    pub shard: ShardId,
    pub step: ShardStep,
    /// Identifies the delete of a range for retries. The other steps have serial numbers instead.
    pub identity: Identity,
}

macro_rules! answers {
    ($($variant:ident($answer:ty),)*) => {$(
        impl Answer for $answer {}

        impl From<$answer> for Response {
            fn from(answer: $answer) -> Self {
                ShardAnswer::$variant(answer).into()
            }
        }

        impl sealed::FromResponse for $answer {
            fn from_response(response: Response) -> Option<Self> {
                let Response::Shard(answer) = response else { return None };
                if let ShardAnswer::$variant(answer) = *answer { Some(answer) } else { None }
            }
        }
    )*};
}

answers! {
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

impl Answer for RangeDeleted {}

impl From<RangeDeleted> for Response {
    fn from(deleted: RangeDeleted) -> Self {
        Self::RangeDeleted(deleted)
    }
}

impl sealed::FromResponse for RangeDeleted {
    fn from_response(response: Response) -> Option<Self> {
        response.into_range_deleted().ok()
    }
}

macro_rules! pairs {
    ($($request:ty => $answer:ty, in $addressed:ty = $address:expr;)*) => {$(
        impl ShardRequest for $request {
            type Answer = $answer;
            type Addressed = $addressed;

            fn to_shard(self, shard: ShardId) -> ($addressed, Expected<Self>) {
                ($address(self, shard), Expected(PhantomData))
            }
        }
    )*};
}

pairs! {
    HistoryRead => HistoryPage, in Follow = follow(Followed::History);
    StreamRead => StreamAnswer, in Follow = follow(Followed::Stream);
    CutRead => ShardState, in Follow = follow(Followed::Cut);
    BackupRead => BackupPage, in Follow = follow(Followed::Backup);
    RestoreRead => RestoreState, in Follow = follow(Followed::Restore);
    MirrorRead => MirrorAnswer, in Follow = follow(Followed::Mirror);
    RedisWait => RedisWoken, in Follow = follow(Followed::Redis);
    Arc<RedisRequest> => RedisAnswer, in (ShardId, Arc<RedisRequest>) = |request, shard| (shard, request);
    ListedKeys => RangeDeleted, in ShardWrite = write(ShardStep::DeleteListed);
    RestoreStep => RestoreState, in ShardWrite = write(ShardStep::Restore);
    MirrorStep => MirrorAnswer, in ShardWrite = write(ShardStep::Mirror);
    SnapshotRead => SnapshotResults, in TxnRequest = SnapshotRead::addressed;
    Prepare => Prepared, in TxnRequest = Prepare::addressed;
}

fn follow<R>(kind: fn(R) -> Followed) -> impl Fn(R, ShardId) -> Follow {
    move |read, shard| Follow { shard, wait: Duration::ZERO, what: kind(read) }
}

fn write<R>(kind: fn(Arc<R>) -> ShardStep) -> impl Fn(R, ShardId) -> ShardWrite {
    move |step, shard| ShardWrite { shard, step: kind(step.into()), identity: Identity::None }
}
