//! What a node offers besides keys.

pub(crate) mod accounts;
pub(crate) mod backups;
pub(crate) mod cluster;
pub(crate) mod mirror;
pub(crate) mod quotas;
pub(crate) mod redis;
