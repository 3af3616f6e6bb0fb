//! Tests of the checker with written, small random and large histories.
#![allow(clippy::unwrap_used)] // a test may; its helpers are part of it

mod anomalies;
mod batches;
mod brute;
mod command;
mod counters;
mod generate;
mod large;
mod model;
mod rules;
mod script;
mod small;
mod stores;
