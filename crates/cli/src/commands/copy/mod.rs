//! `ringfort kv export` and `ringfort kv import`. [`ringfort_import::kv`] does the work.

pub(super) mod console;
mod export;
mod import;

pub(crate) use export::run as export;
pub(crate) use import::run as import;
