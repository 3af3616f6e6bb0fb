//! The scheduler of backups: what each node decides from the [record](ringfort_status::backups) in the catalog, and how it changes that record.
//!
//! ```text
//!   every LOOK_EVERY:  Scheduler::look ─┬─ Step::Stop ────▶ the host stops its run
//!                                       ├─ Step::Check ───▶ the host lists the files of a backup, and calls Scheduler::handle_checked
//!                                       └─ Step::Change ──▶ the host applies the change to the newest record, stores the result if the
//!                                                           record is still the same, and calls Scheduler::handle_changed
//!   a backup reports:  Reporter::note, stored in the same way
//! ```
//!
//! This module is a core: the time and the results of runs are inputs, so the nodes and the simulator run the same code.
#![warn(clippy::disallowed_methods)]

mod changes;
mod proof;
mod reports;
mod scheduler;
#[cfg(test)]
mod tests;

pub use changes::Change;
pub use proof::Proof;
pub use reports::Reporter;
pub use scheduler::{
    LOOK_EVERY, LocalRun, RETRY_TIMEOUT, STALL_TIME, Scheduler, Situation, Step, stall,
};
