//! The table of routes, and their handlers.

pub(crate) mod auth;
mod backup;
pub(crate) mod batch;
pub(crate) mod change;
pub(crate) mod cluster;
mod dashboard;
mod delete;
mod diagnostics;
mod in_place;
pub(crate) mod kv;
pub(crate) mod list;
pub(crate) mod messages;
mod mirror;
mod overview;
mod queues;
mod quotas;
pub(crate) mod redis;
pub(crate) mod relay;
pub(crate) mod rest;
pub(crate) mod route;
pub(crate) mod session;
mod stream;
mod stream_list;
mod txn;
pub(crate) mod update;
pub(crate) mod watch;
