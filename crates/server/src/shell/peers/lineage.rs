//! The node's [`Ledger`], shared by all threads. Frames and writes take no lock unless a mark changes.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use ringfort_node::lineage::{Ledger, LedgerOwner};
use ringfort_proto::peer::Refused;
use ringfort_types::{BootId, Incarnation};

use super::hello::{Hello, RefusalCode};

/// The ledger of this process. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct SharedLedger(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    ledger: Mutex<Ledger>,
    /// [`Ledger::announced`].
    announced: AtomicU64,
    /// [`Ledger::knows_of_writes`].
    knows_of_writes: AtomicBool,
}

impl SharedLedger {
    pub(crate) fn new(ledger: Ledger) -> Self {
        let (announced, knows_of_writes) = Default::default();
        Self(Arc::new(Inner { ledger: Mutex::new(ledger), announced, knows_of_writes }))
    }

    pub(crate) fn with<T>(&self, used: impl FnOnce(&mut Ledger) -> T) -> T {
        // Changed by single calls: valid even after a panic.
        let mut ledger = self.0.ledger.lock().unwrap_or_else(PoisonError::into_inner);
        let result = used(&mut ledger);
        self.0.announced.store(ledger.announced(), Ordering::SeqCst);
        self.0.knows_of_writes.store(ledger.knows_of_writes(), Ordering::SeqCst);
        result
    }

    /// See [`Ledger::handle_write`].
    pub(crate) fn handle_write(&self) {
        if !self.0.knows_of_writes.load(Ordering::SeqCst) {
            self.with(Ledger::handle_write);
        }
    }

    pub(super) fn announced(&self) -> u64 {
        self.0.announced.load(Ordering::SeqCst)
    }

    /// Checks the lineage in the hello of a member.
    ///
    /// # Errors
    /// It runs on an outdated copy of its data directory.
    pub(super) fn admit(&self, hello: &Hello) -> Result<(), Refused> {
        if self.with(|ledger| ledger.admits(hello.incarnation, hello.boot_id, &hello.lineage)) {
            return Ok(());
        }
        Err(RefusalCode::OutdatedCopy.because(format_args!(
            "another process has acknowledged writes as {} that this copy of its data directory lacks",
            hello.node_id
        )))
    }

    /// Handles the mark in a frame. Returns whether its sender is still admitted.
    pub(super) fn handle_mark(&self, from: &Hello, count: u64) -> bool {
        self.with(|ledger| ledger.handle_mark(from.incarnation, from.boot_id, &from.lineage, count))
    }
}

/// The ledger of a node without a cluster: it has no marks, and is never stored.
impl Default for SharedLedger {
    fn default() -> Self {
        let (recovery, guards) = Default::default();
        let (incarnation, boot) = (Incarnation(0), BootId(0));
        Self::new(Ledger::new(LedgerOwner { incarnation, recovery, boot, guards }))
    }
}
