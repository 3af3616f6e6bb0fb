//! Quick tests of the executable: one for each feature. `cargo xtask system-tests` runs the thorough ones, which are in `testing/system`.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod cluster;
mod keys;
mod messages;
mod redis;
mod reference;
mod security;
mod storage;
mod support;
mod tools;
