//! The files of export and import: JSON Lines and CSV, and for an import also JSON documents. Nothing here knows a cluster.
//!
//! What an export writes is read back without loss. What other programs write is read if it has one meaning, and otherwise refused with
//! its line. Keys and values are never normalised. What a reader leaves out, it reports in its [`Notes`](problem::Notes).

mod columns;
mod csv_cells;
mod csv_header;
mod csv_rows;
mod decode;
mod drawn;
mod fields;
mod formula;
mod hints;
mod json;
mod problem;
mod read;
#[cfg(test)]
mod tests;
mod write;

pub use columns::check_hints;
pub(super) use fields::Row;
pub use hints::{FileFormat, Hints, ImportFormat, TtlUnit};
pub use problem::Problem;
pub(super) use problem::{ReadError, shown};
pub(super) use read::Rows;
pub(super) use write::{header, write_item};
