//! Reads and writes `lineage.json` and `REFUSED`. Their content is defined by `ringfort_node::lineage`.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use ringfort_cluster::control::IdentityContent;
use ringfort_disk::{Disk, DiskError, DiskErrorKind, DiskOperation, FileName};
use ringfort_listener::clock;
use ringfort_node::NodeGuards;
use ringfort_node::lineage::{
    LINEAGE_FILE, LINEAGE_FILE_NEW, Ledger, LedgerOwner, REFUSAL_FILE, StoredRefusal,
};
use ringfort_types::{BootId, Incarnation};

use crate::fatal;
use crate::shell::directory::atomic_file::{self, run};
use crate::shell::peers::SharedLedger;
use crate::shell::storage::disk::FileDisk;

const REFUSAL_FILE_NEW: &str = "REFUSED.tmp";
const REFUSAL_BYTES_MAX: usize = 4 << 10;
/// How often the ledger is asked whether it has to be stored.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Reads the ledger of a directory.
pub(crate) fn read_ledger(
    disk: &mut dyn Disk,
    identity: &IdentityContent,
    boot: BootId,
) -> Result<Ledger, DiskError> {
    let (incarnation, recovery) = (identity.name.incarnation, identity.recovery);
    let owner = LedgerOwner { incarnation, recovery, boot, guards: NodeGuards::default() };
    let (ledger, finding) = Ledger::open(disk, owner, unix_ms())?;
    if let Some(finding) = finding {
        tracing::warn!("{finding}");
    }
    Ok(ledger)
}

pub(crate) fn write_ledger(disk: &mut dyn Disk, bytes: Bytes) -> Result<(), DiskError> {
    atomic_file::replace(disk, LINEAGE_FILE, LINEAGE_FILE_NEW, bytes)
}

/// Reads the ledger, and stores the mark of this start. The node also starts if that fails, as on a full disk.
pub(crate) fn start_ledger(
    disk: &mut dyn Disk,
    identity: &IdentityContent,
    boot: BootId,
    has_peers: bool,
) -> Result<SharedLedger, DiskError> {
    let ledger = SharedLedger::new(read_ledger(disk, identity, boot)?);
    if let Some(bytes) = ledger.with(|ledger| ledger.poll_store(clock::now(), has_peers)) {
        // `keep_stored` tries again, and reports the failure.
        drop(store(disk, &ledger, bytes));
    }
    Ok(ledger)
}

/// Stores the ledger whenever that is due, until the task is dropped.
pub(crate) async fn keep_stored(
    disk: FileDisk,
    ledger: SharedLedger,
    has_peers: impl Fn() -> bool,
) {
    let mut has_failed = false;
    let mut ticks = crate::ticks::every(POLL_INTERVAL);
    loop {
        ticks.tick().await;
        let has_peers = has_peers();
        let Some(bytes) = ledger.with(|ledger| ledger.poll_store(clock::now(), has_peers)) else {
            continue;
        };
        let (mut disk, ledger) = (disk.clone(), ledger.clone());
        let write = move || fatal::guard(|| store(&mut disk, &ledger, bytes));
        // The runtime cancels the write only when it ends.
        let Ok(stored) = tokio::task::spawn_blocking(write).await else { return };
        if let (Err(error), false) = (&stored, has_failed) {
            tracing::warn!(
                "{LINEAGE_FILE} could not be written and will be retried; until then, old copies of data directories may go unnoticed: {error}"
            );
        }
        has_failed = stored.is_err();
    }
}

fn store(disk: &mut dyn Disk, ledger: &SharedLedger, bytes: Bytes) -> Result<(), DiskError> {
    let written = write_ledger(disk, bytes);
    if let Err(error) = &written
        && error.operation == DiskOperation::SyncDirectory.verb()
        && error.kind != DiskErrorKind::Full
    {
        fatal::disk_failed(error);
    }
    ledger.with(|ledger| ledger.handle_stored(written.is_ok()));
    written
}

/// Why a directory is refused, if it is.
pub(crate) fn read_refusal(
    disk: &mut dyn Disk,
    directory: Incarnation,
) -> Result<Option<StoredRefusal>, DiskError> {
    let file = FileName::new(REFUSAL_FILE);
    if !disk.list()?.iter().any(|(name, _)| *name == file) {
        return Ok(None);
    }
    let bytes = disk.read(&file, 0, REFUSAL_BYTES_MAX)?;
    Ok(StoredRefusal::decode(&String::from_utf8_lossy(&bytes), directory))
}

pub(crate) fn write_refusal(
    disk: &mut dyn Disk,
    directory: Incarnation,
    refusal: &StoredRefusal,
) -> Result<(), DiskError> {
    atomic_file::replace(disk, REFUSAL_FILE, REFUSAL_FILE_NEW, refusal.encode(directory).into())
}

pub(crate) fn remove_refusal(disk: &mut dyn Disk) -> Result<(), DiskError> {
    run(disk, &DiskOperation::Delete(FileName::new(REFUSAL_FILE)))?;
    run(disk, &DiskOperation::SyncDirectory)
}

/// The wall clock in milliseconds of Unix time.
pub(crate) fn unix_ms() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
