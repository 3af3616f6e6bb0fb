//! The schedule of backups: its record in the catalog, and what each node decides from that record.
//!
//! ```text
//!   every LOOK_EVERY:  Scheduler::look ─┬─ Step::Stop ────▶ the host stops its run
//!                                       ├─ Step::Check ───▶ the host lists the files of a backup, and calls Scheduler::handle_checked
//!                                       └─ Step::Change ──▶ the host applies the change to the newest record, stores the result if the
//!                                                           record is still the same, and calls Scheduler::handle_changed
//!   a backup reports:  Reporter::note, stored in the same way
//!   the status is read:  BackupClock::view gives the record with the times of this node, and BackupsView::warnings judges that record
//! ```

mod changes;
mod clock;
mod proof;
mod record;
mod reports;
mod scheduler;
#[cfg(test)]
mod tests;
mod warnings;

pub use changes::Change;
pub use clock::BackupClock;
pub use proof::Proof;
pub use record::{
    BackupRun, BackupsView, GoodBackup, ManualBackup, Schedule, ScheduleUpdate, ScheduledBackup,
    WantedBackup,
};
pub use reports::Reporter;
pub use scheduler::{
    LOOK_EVERY, LocalRun, RETRY_TIMEOUT, STALL_TIME, Scheduler, Situation, Step, stall,
};
