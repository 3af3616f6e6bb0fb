//! The types that all crates share: keys, tokens, ids, terms, indexes, versions, limits, durations, conditions and refusals.
//!
//! These types are plain data. This crate depends on no other crate of the project. A value is valid by construction: after a
//! request was parsed, no code checks the length of its [`Key`] again.

#![warn(missing_docs)]

mod cause;
mod code;
mod consensus;
mod duration;
mod id;
pub mod idempotency;
mod key;
mod level;
pub mod limits;
#[cfg(feature = "mutants")]
mod mutant;
#[doc(hidden)]
#[allow(missing_docs)]
pub mod random;
mod refusal;
pub mod request;
mod sentence;
mod session;
pub mod text_file;
mod time;

pub use cause::Cause;
pub use code::{Code, is_transient};
pub use consensus::{Applied, Entry, GroupId, HardState, Index, Term};
pub use duration::{DurationError, format_duration, parse_duration};
pub use id::{
    BootId, ClusterId, Epoch, Incarnation, NODE_NUMBER_MAX, NamespaceId, NodeId, NodeIdError,
    NodeNumber, ReplicaId, SessionId, ShardId,
};
pub use key::{
    Key, KeyError, Token, TokenRange, Version, shard_of_token, token_of, token_of_prefix,
    token_range_of_shard,
};
pub use level::{FeatureLevel, Levels};
pub use refusal::{AtFault, Outcome, Refusal};
pub use sentence::join_names;
pub use time::{Monotonic, ShardTime};
