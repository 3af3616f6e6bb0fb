//! The node's part in its cluster: formation, the way to the catalog, upgrades and recovery, and how operators see them.

pub(crate) mod catalog;
pub(crate) mod dns;
pub(crate) mod formation;
pub(crate) mod formation_status;
pub(crate) mod introductions;
mod members;
pub(crate) mod recovery;
pub(crate) mod refusals;
pub(crate) mod removed;
pub(crate) mod upgrade;
pub(crate) mod view;
pub(crate) mod waiting_changes;
