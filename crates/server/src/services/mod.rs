//! What a node offers besides keys: the Redis protocol, backups, mirrors, quotas, accounts, and changes of the cluster.
//!
//! A service runs on the shell's threads, and reaches the shell only through traits. The bounds of a function's parameter `shell` thus say
//! what the function may touch. [`handles`] has all of these traits, and `cargo xtask tidy` refuses other ways to the shell's state.

pub(crate) mod accounts;
pub(crate) mod backups;
pub(crate) mod cluster;
pub(crate) mod handles;
pub(crate) mod mirror;
pub(crate) mod quotas;
pub(crate) mod redis;
