//! Tests of whole nodes on simulated disks: alone, in groups of three, and each part against mocks.

#![expect(clippy::unwrap_used, reason = "a test that fails says where")]
#![expect(clippy::cast_possible_truncation, reason = "small numbers of the tests' own")]
#![expect(clippy::disallowed_methods, reason = "tests take their size from the environment")]

mod bit_flips;
mod catalog;
mod clocks;
mod compactions;
mod control;
mod eviction;
mod feature_levels;
mod forward;
mod limits;
mod listing;
mod long_log;
mod long_programs;
mod malformed_stores;
mod member;
mod owner;
mod packed_values;
mod peer_requests;
mod power_loss;
mod readiness;
mod reconciler;
mod restored_log;
mod support;
mod three_members;
mod trio;
