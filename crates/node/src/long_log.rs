//! Logs of single groups that are too long for the memory, for example because a few large values were overwritten many times. A start applies
//! their first entries in parts, before the replica exists.
//!
//! ```text
//!   base                                      commit      last
//!    │ applied │ applied │ applied │ stays in memory │      │
//! ───┴─────────┴─────────┴─────────┴─────────────────┴──────┴──▶ index
//! ```
//!
//! The last part is left to the replica, which may have to send its entries to others.

use ringfort_disk::Disk;
use ringfort_engine::StorageEngine;
use ringfort_log::{ReopenedGroup, load_payloads_of};
use ringfort_raft::Configuration;
use ringfort_replica::{ApplyOutput, Machine, MachineError};
use ringfort_types::{Entry, FeatureLevel, GroupId};

/// What the state machine of a group needs, and how much is read at once.
pub(crate) struct LongLogOptions {
    /// The configuration to use if the group's store contains no configuration.
    pub(crate) initial: Configuration,
    /// The newest feature level to apply.
    pub(crate) known: FeatureLevel,
    pub(crate) seed: u64,
    pub(crate) loaded_bytes_max: u64,
}

/// Applies committed entries to the open store of a group while payloads are still on disk. Those of applied entries are removed, except
/// configurations. Returns their size in bytes.
///
/// Stops at an entry that cannot be read or applied. The caller meets the same error, and closes the replica.
pub(crate) fn apply_long_log(
    disk: &mut dyn Disk,
    engine: &mut dyn StorageEngine,
    group: GroupId,
    reopened: &mut ReopenedGroup,
    options: &LongLogOptions,
) -> u64 {
    let commit = reopened.hard_state.commit;
    let committed = reopened.entries.partition_point(|entry| entry.index <= commit);
    let (mut done, mut bytes) = (0, 0);
    while reopened.has_payloads_on_disk() {
        let end = reopened.loaded().min(committed);
        if end <= done {
            break;
        }
        let part = &mut reopened.entries[done..end];
        if apply(engine, group, part, options).is_err() {
            break;
        }
        bytes += part.iter_mut().map(remove_payload).sum::<u64>();
        done = end;
        load_payloads_of(disk, [&mut *reopened], options.loaded_bytes_max);
    }
    bytes
}

fn apply(
    engine: &mut dyn StorageEngine,
    group: GroupId,
    entries: &[Entry],
    options: &LongLogOptions,
) -> Result<(), MachineError> {
    let applied = engine.applied(group)?;
    let initial = options.initial.clone();
    let mut machine = Machine::open(engine, group, initial, options.known, options.seed)?;
    for entry in entries.iter().filter(|entry| entry.index > applied.index) {
        machine.apply(engine, std::slice::from_ref(entry), &mut ApplyOutput::default())?;
    }
    Ok(())
}

/// Removes the payload of an applied entry, and returns its size. Configurations stay: they show which other replicas exist.
fn remove_payload(entry: &mut Entry) -> u64 {
    match Configuration::of_entry(entry) {
        Ok(None) => std::mem::take(&mut entry.payload).len() as u64,
        Ok(Some(_)) | Err(_) => 0,
    }
}
