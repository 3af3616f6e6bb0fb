//! The replicas of one worker: their table, and how they are created, repaired and removed.

pub(super) mod backlog;
pub(super) mod closed;
pub(super) mod downtime;
pub(super) mod install;
pub(super) mod installing;
pub(super) mod lifecycle;
pub(super) mod outgrown;
pub(super) mod placement;
mod placing;
pub(super) mod removal;
pub(super) mod settings;
pub(super) mod spilling;
pub(super) mod stores;
pub(super) mod table;
