//! A node's part in backups: it answers their calls, keeps their record, and runs the schedule.

pub(crate) mod calls;
pub(crate) mod record;
mod run;
pub(crate) mod schedule;
pub(crate) mod scheduler;
mod thread;
