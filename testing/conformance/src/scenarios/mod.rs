//! The scenarios, by name.

mod bytes;
mod calls;
mod configuration;
mod consumer_handlers;
mod consumer_outages;
mod consumer_shutdown;
mod consumers;
mod failures;
mod gathering;
mod held;
mod keys;
mod load;
mod locks;
mod messages;
mod mirrors;
mod queues;
mod recovery;
mod safe_defaults;
mod transactions;
mod watches;

use crate::scene::Scene;

pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    pub(crate) run: fn(&Scene<'_>) -> anyhow::Result<()>,
}

/// Where a scenario runs. The command line runs only the safe defaults, and the scenarios with `consumer` in their name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Against the nodes, and through the router.
    Both,
    /// As `Both`, and alone, because it kills a node.
    Kills,
    /// Only against the nodes.
    Direct,
    /// As `Direct`, except in a browser, which has no files, variables or control of its connections.
    Files,
    /// As `Direct`, except in Rust, which gathers calls in pipes.
    Batches,
    /// As `Direct`, except on the command line.
    Library,
    /// As `Direct`, and in a thread of its own, because it only waits for a client's timers.
    Waits,
    /// As `Waits`, except in Rust and on the command line, where a handler cannot ignore its cancellation.
    Hangs,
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
    Files configuration::files_that_are_not_text,
    Direct configuration::trace_context,
    Both safe_defaults::table,
    Both keys::reads_and_writes,
    Both keys::conditions,
    Both keys::times_to_live,
    Both keys::counters,
    Both keys::listings,
    Direct calls::safe_condition,
    Direct calls::many_keys,
    Both calls::pages,
    Direct calls::json_and_kept_deadline,
    Direct calls::client_prefix,
    Direct calls::hook_and_ping,
    Direct calls::changes_of_a_copy,
    Direct calls::kept_keys,
    Files calls::test_server,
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
    Both queues::deliveries,
    Both queues::retention,
    Both queues::delays_and_generations,
    Both queues::listings,
    Both queues::dead_jobs,
    Direct consumers::long_jobs,
    Both consumers::concurrency,
    Direct consumers::failed_jobs,
    Direct consumers::refusals,
    Direct consumers::interruptions,
    Direct consumer_handlers::bad_jobs,
    Library consumer_handlers::no_function_for_errors,
    Direct consumer_handlers::timeout,
    Hangs consumer_handlers::late_success,
    Hangs consumer_handlers::one_stuck,
    Hangs consumer_handlers::all_stuck,
    Hangs consumer_handlers::bad_callback,
    Direct consumer_shutdown::running_jobs,
    Direct consumer_shutdown::claim_under_way,
    Direct consumer_shutdown::interruption,
    Waits consumer_shutdown::during_an_outage,
    Waits consumer_outages::failing_requests,
    Waits consumer_outages::silence_from_the_start,
    Waits consumer_outages::deletions,
    Direct consumer_outages::replaced_stream,
    Direct consumer_outages::full_group,
    Direct consumer_outages::lasting_refusal,
    Both locks::exclusion,
    Both locks::loss,
    Both locks::election,
    Both failures::lost_answers,
    Direct failures::outcomes,
    Both failures::full_quota,
    Direct failures::expired_sessions,
    Direct failures::foreign_answers,
    Direct failures::failover,
    Direct failures::budget,
    Files recovery::silent_connections,
    Batches recovery::refusal_of_another_call,
    Direct recovery::repeated_release,
    Direct recovery::cancelled_acquisition,
    Both gathering::own_results,
    Batches gathering::few_requests,
    Batches gathering::refusals_within_a_batch,
    Files mirrors::switchover,
    Kills load::exact_under_faults,
];
