//! Tests of the tables. Each one runs for every implementation.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod backlog;
mod contract;
mod crash;
mod damage;
mod engine;
mod fixture;
mod full_disk;
mod needed;
mod scale;
mod skips;
mod support;
mod sweeps;

/// Runs the tests for one implementation.
macro_rules! contract_tests {
    ($module:ident, $open:expr, [$($(#[$attribute:meta])* $group:ident::$test:ident),* $(,)?]) => {
        mod $module {
            $(
                #[test]
                $(#[$attribute])*
                fn $test() {
                    crate::$group::$test(&$open);
                }
            )*
        }
    };
}

/// Runs the tests for every implementation.
macro_rules! for_each_store {
    ($tests:tt) => {
        contract_tests!(lsm, crate::support::open_lsm, $tests);
        #[cfg(feature = "rocksdb")]
        contract_tests!(rocks, crate::support::open_rocks, $tests);
    };
}

for_each_store!([
    contract::changes_are_read_back_after_restarts_and_compactions,
    contract::ranges_have_exact_bounds,
    contract::large_keys_and_values_are_stored,
    contract::rows_outlive_changes_and_removal,
    contract::tables_are_created_once_and_removed,
    contract::deleted_rows_return_their_space,
    #[ignore = "needs strace"]
    crash::a_power_loss_leaves_a_complete_state,
    damage::damage_is_never_returned_as_data,
    engine::an_engine_never_returns_damaged_data,
    engine::random_operations_agree_with_ordered_maps,
    engine::the_engine_passes_the_suite,
    scale::many_stores_share_few_descriptors,
    #[ignore = "needs root, to mount a tmpfs"]
    full_disk::a_full_disk_changes_nothing,
    #[ignore = "needs root, to mount a tmpfs"]
    full_disk::a_compaction_without_space_fails,
    contract::stores_have_sizes_of_their_own,
    needed::the_needed_files_exist_and_suffice,
]);
