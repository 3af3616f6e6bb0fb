//! Warnings about the storage engine: settings that do not suit it, and compactions that fail.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use ringfort_listener::limits;
use ringfort_node::host::TableError;
use ringfort_types::GroupId;

use super::descriptors;
use crate::options::{EngineKind, StorageOptions, WhenFull};

/// Warnings about the engine with these settings and the limits of this process: the risk, and what helps.
#[must_use]
pub fn engine_warnings(storage: &StorageOptions) -> Vec<String> {
    of_settings(storage.engine, storage.when_full, limits::reserved_files())
}

fn of_settings(engine: EngineKind, when_full: WhenFull, reserved_files: usize) -> Vec<String> {
    let mut warnings = Vec::new();
    if (engine, when_full) == (EngineKind::RocksDb, WhenFull::Evict) {
        warnings.push(
            "eviction from a full disk is unreliable with the engine \"rocksdb\": puts may time out, or far too many keys may be evicted; \
             set storage.engine to \"lsm\", or storage.when_full to \"refuse\""
                .to_owned(),
        );
    }
    if engine != EngineKind::Memory && reserved_files < descriptors::NEEDED {
        warnings.push(format!(
            "the limit of open files is too low for the engine {:?}, and the node may end when it reaches it; raise the hard limit to at \
             least {} (`ulimit -Hn`, or LimitNOFILE= of a systemd unit)",
            engine.name(),
            2 * descriptors::NEEDED
        ));
    }
    warnings
}

/// The warnings of the workers that have a failed compaction, by their numbers.
#[derive(Debug, Default)]
pub(crate) struct FailedCompactions(Mutex<BTreeMap<usize, String>>);

impl FailedCompactions {
    /// Takes the present failure of a worker, if any. Logs when the first one appears, and when the last one ends.
    pub(crate) fn handle_worker(&self, worker: usize, failed: Option<(GroupId, &TableError)>) {
        let mut warnings = self.lock();
        let Some((group, error)) = failed else {
            if warnings.remove(&worker).is_some() && warnings.is_empty() {
                tracing::info!("compactions succeed again");
            }
            return;
        };
        let store =
            group.shard().map_or("the catalog".to_owned(), |shard| format!("shard {shard}"));
        let remedy = match error {
            TableError::Damaged(_) => {
                "read the keys that you need, and recover again with `--if-damaged empty`"
            }
            TableError::Full(_) | TableError::Disk(_) => {
                "free space, or raise the limit that was reached; the node then continues by itself"
            }
        };
        let warning = format!(
            "the files of {store} cannot be merged ({error}), and its puts are refused once there are too many; {remedy}"
        );
        if warnings.is_empty() {
            tracing::warn!("{warning}");
        }
        warnings.insert(worker, warning);
    }

    /// One warning for the node: the cause is usually the same for all workers.
    pub(crate) fn warning(&self) -> Option<String> {
        self.lock().values().next().cloned()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<usize, String>> {
        // Changed by single calls: valid even after a panic.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use ringfort_types::ShardId;

    use super::*;

    #[test]
    fn settings_that_do_not_suit_the_engine_get_a_warning() {
        assert!(of_settings(EngineKind::Lsm, WhenFull::Evict, 128).is_empty());
        assert!(of_settings(EngineKind::RocksDb, WhenFull::Refuse, 512).is_empty());
        assert!(of_settings(EngineKind::Memory, WhenFull::Evict, 32).is_empty());
        let evicts = of_settings(EngineKind::RocksDb, WhenFull::Evict, 512).concat();
        assert!(evicts.contains("set storage.engine to \"lsm\""), "{evicts}");
        let few = of_settings(EngineKind::Lsm, WhenFull::Refuse, 127).concat();
        assert!(few.contains("at least 256"), "{few}");
    }

    #[test]
    fn a_failed_compaction_is_shown_until_it_succeeds() {
        let (failed, error) = (FailedCompactions::default(), TableError::Full("no space".into()));
        failed.handle_worker(1, Some((GroupId::of_shard(ShardId(7)), &error)));
        failed.handle_worker(0, None);
        let warning = failed.warning().unwrap();
        assert!(warning.contains("shard 7 cannot be merged (no space)"), "{warning}");
        failed.handle_worker(1, None);
        assert_eq!(failed.warning(), None);
    }
}
