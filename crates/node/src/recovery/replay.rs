//! Brings the store of a stopped replica up to date, in memory.

use ringfort_engine::{EngineError, StorageEngine};
use ringfort_env::{Disk, DiskError};
use ringfort_log::RecoveredGroup;
use ringfort_raft::Configuration;
use ringfort_replica::command::DecodeError;
use ringfort_replica::{Machine, MachineError};
use ringfort_types::{Entry, FeatureLevel, GroupId, ReplicaId};

use crate::control::InitialGroups;
use crate::long_log::{LongLogOptions, apply_long_log};
use crate::open::OpenError;
use crate::worker::describe;

/// About this many bytes of a long log are read at once.
const LOADED_BYTES_MAX: u64 = 16 << 20;

/// Why a replica cannot be read or rebuilt.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// The replica is damaged.
    #[error("{0}")]
    Damaged(String),
    /// The cause may pass, or another executable can read the replica. It must not be given up.
    #[error("{0}")]
    Failed(String),
}

impl From<EngineError> for CopyError {
    fn from(error: EngineError) -> Self {
        match error {
            EngineError::Damaged { .. } => Self::Damaged(error.to_string()),
            _ => Self::Failed(error.to_string()),
        }
    }
}

impl From<DiskError> for CopyError {
    fn from(error: DiskError) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<OpenError> for CopyError {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::Disk(error) => error.into(),
            OpenError::Engine(error) => error.into(),
        }
    }
}

impl From<MachineError> for CopyError {
    fn from(error: MachineError) -> Self {
        match error {
            MachineError::Engine(error) => error.into(),
            MachineError::Entry { source: DecodeError::Newer { .. }, .. } => {
                Self::Failed(describe(&error))
            }
            _ => Self::Damaged(describe(&error)),
        }
    }
}

/// Applies the entries that are known to be committed to the open store of a group. Returns its state machine and the other entries.
pub(super) fn replay(
    disk: &mut dyn Disk,
    engine: &mut dyn StorageEngine,
    (group, mut recovered): (GroupId, RecoveredGroup),
    initial_groups: &InitialGroups,
    seed: u64,
) -> Result<(Machine, Vec<Entry>), CopyError> {
    let initial = initial_groups.get(&group);
    let initial = initial.filter(|of| [of.replica, ReplicaId(0)].contains(&recovered.replica));
    let initial = initial.map_or_else(Configuration::default, |of| of.configuration.clone());
    let known = FeatureLevel::NEWEST;
    let options = LongLogOptions { initial, known, seed, loaded_bytes_max: LOADED_BYTES_MAX };
    ringfort_log::load_payloads_of(disk, [&mut recovered], LOADED_BYTES_MAX);
    apply_long_log(disk, engine, group, &mut recovered, &options);
    recovered.load_payloads(disk).map_err(|error| CopyError::Failed(describe(&error)))?;
    let applied = engine.applied(group)?.index;
    let mut machine = Machine::open(engine, group, options.initial, known, seed)?;
    let (commit, mut entries) = (recovered.hard_state.commit, recovered.entries);
    entries.retain(|entry| entry.index > applied);
    let unconfirmed = entries.split_off(entries.partition_point(|entry| entry.index <= commit));
    machine.apply_all(engine, &entries)?;
    Ok((machine, unconfirmed))
}
