//! The requests of clients on one worker, from their arrival to their answers.

pub(super) mod answers;
pub(super) mod batch;
pub(super) mod command;
mod delayed;
pub(super) mod dispatch;
pub(super) mod fetch;
mod fetched;
pub(super) mod follows;
pub(super) mod gatherings;
pub(super) mod large;
pub(super) mod list;
pub(super) mod listings;
pub(super) mod routing;
pub(super) mod stale;
pub(super) mod table;
pub(super) mod transactions;
pub(super) mod waiter;
