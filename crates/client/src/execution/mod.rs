//! Executes a call in attempts.

pub(crate) mod attempt;
pub(crate) mod retry;
pub(crate) mod tokens;
