//! The metrics that nodes and routers have in common, and their text.

pub mod auth;
pub mod certificates;
pub mod encoding;
pub mod histogram;
pub mod process;
pub mod requests;
mod text;
