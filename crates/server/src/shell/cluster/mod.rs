//! The node's part in its cluster: formation, changes, upgrades and recovery, and how operators see them.

pub(crate) mod catalog_waits;
pub(crate) mod dns;
pub(crate) mod formation;
pub(crate) mod formation_status;
pub(crate) mod introductions;
pub(crate) mod recovery;
pub(crate) mod refusals;
pub(crate) mod removed;
pub(crate) mod upgrade;
pub(crate) mod view;
pub(crate) mod waiting_changes;
