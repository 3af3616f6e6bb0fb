//! Rounds in which faults stay, so that the cluster has to notice them and work around them.
//!
//! Each round has its own seed, [`plan`] and [`cluster`]. While the faults are [`injected`], [`probes`] send every kind of request
//! through every node, and [`views`] of the cluster are collected from every node. The [`properties`] judge both.

mod cluster;
mod delay;
mod injected;
mod plan;
mod probes;
mod properties;
mod repeated;
mod round;
mod views;

pub(crate) use injected::begin_any;
pub(crate) use plan::Kind;
pub(crate) use properties::GRACE;
pub(crate) use round::run;
