//! The record of the backups in the catalog, and its warnings. The scheduler that writes the record is in `ringfort_backup::schedule`.
//!
//! [`BackupClock::view`] gives the record with the times of this node, and [`BackupsView::warnings`] judges that record.

mod clock;
mod record;
mod warnings;

pub use clock::{BackupClock, SETTLING_TIME};
pub use record::{
    BackupRun, BackupsView, GoodBackup, HEAD_START_MS, ManualBackup, Schedule, ScheduleUpdate,
    ScheduledBackup, WantedBackup,
};
