//! The record of the backups in the catalog, and its warnings. The scheduler that writes the record is in `ringfort_backup::schedule`.
//!
//! [`BackupClock::view`] gives the record with the times of this node, and [`BackupsView::problems`] judges that record.
//! [`BackupsView::status`] has the words in which the command line and the dashboard show it.

mod clock;
mod record;
mod status;
#[cfg(test)]
mod tests;
mod warnings;

pub use clock::{BackupClock, SETTLING_TIME};
pub use record::{
    BackupRun, BackupsView, GoodBackup, HEAD_START_MS, LostBackup, ManualBackup, Schedule,
    ScheduleUpdate, ScheduledBackup, WantedBackup,
};
pub use status::{BackupStatus, Line};
pub use warnings::BackupProblem;
