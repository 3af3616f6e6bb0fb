//! Executes a call in attempts.
//!
//! An [`attempt`] sends the call once, over the transport that suits it. [`retry`] decides whether another attempt follows, and [`tokens`]
//! repeats a call whose token was refused. [`endpoints`] tries the endpoints in turn; a client with a shard map uses
//! [`routing`](crate::routing) in its place.

pub(crate) mod attempt;
pub(crate) mod endpoints;
pub(crate) mod retry;
pub(crate) mod tokens;
