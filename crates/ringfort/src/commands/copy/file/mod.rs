//! The files of export and import: JSON Lines and CSV. Nothing here knows a cluster.
//!
//! What an export writes is read back without loss. What other programs write is read if it has one meaning, and otherwise refused with
//! its line. Keys and values are never normalised. What a reader leaves out, it reports in its [`Notes`].

mod csv_cells;
mod csv_header;
mod csv_rows;
mod decode;
mod fields;
mod formula;
mod jsonl;
mod problem;
mod read;
#[cfg(test)]
mod tests;
mod write;

pub(super) use fields::Row;
pub(super) use problem::{Notes, Problem, ReadError};
pub(super) use read::{Hints, Rows};
pub(super) use write::{header, write_item};
