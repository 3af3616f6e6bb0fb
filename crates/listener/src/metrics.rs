//! The metrics that nodes and routers have in common, and their text.

mod auth;
mod certificates;
pub mod credentials;
pub mod encoding;
pub mod histogram;
pub mod process;
pub mod requests;
mod text;
pub mod traces;
