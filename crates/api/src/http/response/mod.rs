//! Writes a response: its headers, its body, JSON, and refusals.

pub(crate) mod auth_json;
pub(crate) mod body;
pub(crate) mod exchange;
pub(crate) mod json;
pub(crate) mod lines;
pub(crate) mod pieces;
pub(crate) mod problem;
pub(crate) mod reply;
