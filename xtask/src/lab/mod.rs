//! Benchmarks, slow tests and releases on this machine. They start servers, load them over loopback, and always stop them again.

mod builds;
mod cluster;
mod compare;
mod deploy;
mod dist;
mod earlier;
mod engines;
mod failover;
mod http;
mod load;
mod options;
mod peers;
mod perf;
mod process;
mod restart;
mod router;
mod security;
mod servers;
mod slow;
mod still;
mod upgrade;

pub(crate) use builds::compare_builds;
pub(crate) use cluster::compare_cluster;
pub(crate) use compare::compare;
pub(crate) use deploy::{chart, chart_test, deploy_test, package_test, release};
pub(crate) use dist::dist;
pub(crate) use engines::engines;
pub(crate) use failover::failover;
pub(crate) use peers::peers;
pub(crate) use perf::perf;
pub(crate) use restart::restart;
pub(crate) use router::router;
pub(crate) use security::security;
pub(crate) use slow::slow_tests;
pub(crate) use upgrade::upgrade_test;
