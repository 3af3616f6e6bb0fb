//! The rules for requests that hold in every protocol. A protocol module parses its syntax and calls these.
//!
//! Permissions are in [`crate::access`].

pub(crate) mod admission;
pub(crate) mod batch;
pub(crate) mod cluster;
pub(crate) mod cursor;
pub(crate) mod deadline;
pub(crate) mod folders;
pub(crate) mod identity;
pub(crate) mod listing;
pub(crate) mod operation;
pub(crate) mod outcome;
pub(crate) mod range_delete;
pub(crate) mod restore;
pub(crate) mod staleness;
pub(crate) mod streams;
pub(crate) mod txn;
pub(crate) mod writes;
