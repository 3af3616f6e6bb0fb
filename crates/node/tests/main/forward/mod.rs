//! Tests of forwarding.

mod model;
mod nearest;
mod rules;
mod scripts;
mod support;
