//! The scenarios, by name.

mod bytes;
mod configuration;
mod failures;
mod gathering;
mod keys;
mod load;
mod locks;
mod messages;
mod mirrors;
mod transactions;
mod watches;

use crate::scene::Scene;

pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    pub(crate) run: fn(&Scene<'_>) -> anyhow::Result<()>,
}

/// Where a scenario runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Against the nodes, and through the router.
    Both,
    /// As `Both`, and alone, because it kills a node.
    Kills,
    /// Only against the nodes.
    Direct,
    /// As `Direct`, except in a browser, which has neither files nor variables.
    Files,
    /// As `Direct`, except in Rust, which gathers calls in pipes.
    Batches,
}

macro_rules! scenarios {
    ($($kind:ident $module:ident::$name:ident,)*) => {
        &[$(Scenario {
            name: concat!(stringify!($module), "::", stringify!($name)),
            kind: Kind::$kind,
            run: $module::$name,
        }),*]
    };
}

pub(crate) const ALL: &[Scenario] = scenarios![
    Files configuration::tls_and_credentials,
    Direct configuration::urls,
    Files configuration::variables,
    Direct configuration::trace_context,
    Both keys::reads_and_writes,
    Both keys::conditions,
    Both keys::times_to_live,
    Both keys::counters,
    Both keys::listings,
    Both bytes::any_key,
    Direct bytes::large_values,
    Both transactions::batches,
    Both transactions::checks,
    Both transactions::retry_loops,
    Both watches::changes,
    Both watches::resuming,
    Both watches::local_copy,
    Both messages::channels,
    Both messages::streams,
    Both messages::consumers,
    Both locks::exclusion,
    Both locks::loss,
    Both locks::election,
    Both failures::lost_answers,
    Direct failures::outcomes,
    Direct failures::expired_sessions,
    Direct failures::foreign_answers,
    Direct failures::failover,
    Direct failures::budget,
    Both gathering::own_results,
    Batches gathering::few_requests,
    Batches gathering::refusals_within_a_batch,
    Files mirrors::switchover,
    Kills load::exact_under_faults,
];
