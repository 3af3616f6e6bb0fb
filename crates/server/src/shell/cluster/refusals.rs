//! What a running node knows about copies of data directories and about other clusters, and how it refuses its own directory (RFD 20).

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use ringfort_cluster::control::{ClusterMap, NodeName};
use ringfort_node::lineage::{ForeignCall, LoneFounder, REFUSAL_FILE, StoredRefusal};

use crate::shell::directory::identity;
use crate::shell::directory::lineage_files::{unix_ms, write_refusal};
use crate::shell::peers::SharedLedger;
use crate::shell::storage::disk::FileDisk;

/// How long the warning about another cluster outlasts its last connection. Its nodes dial every two seconds.
const CONTACT_SHOWN: Duration = Duration::from_secs(15);

/// Shared by all threads.
pub(crate) struct Refusals {
    pub(crate) ledger: SharedLedger,
    name: NodeName,
    data_dir: PathBuf,
    disk: FileDisk,
    is_refused: AtomicBool,
    /// The warning about the latest contact of another cluster, and its time.
    contact: Mutex<Option<(Instant, String)>>,
    last_call: Mutex<Option<ForeignCall>>,
    /// Whether this node has the peer address with which it founded its cluster.
    is_at_first_address: bool,
}

impl Refusals {
    pub(crate) fn new(
        ledger: SharedLedger,
        name: NodeName,
        data_dir: PathBuf,
        disk: FileDisk,
        is_at_first_address: bool,
    ) -> Self {
        let (is_refused, contact, last_call) = Default::default();
        Self { ledger, name, data_dir, disk, is_refused, contact, last_call, is_at_first_address }
    }

    /// Notes a call to this node, which is a lone founder. Returns whether the node has to give way to the calling cluster.
    pub(crate) fn yields_to(&self, call: &ForeignCall) -> bool {
        if self.ledger.with(|ledger| ledger.ignores(call.cluster)) {
            return false;
        }
        // The identity is written when the cluster is founded, and stays unchanged at later starts.
        let written = self.data_dir.join(identity::FILE).metadata().and_then(|it| it.modified());
        let age = written.ok().and_then(|written| written.elapsed().ok());
        let (id, is_at_first_address) = (&self.name.id, self.is_at_first_address);
        let previous =
            self.last_call.lock().unwrap_or_else(PoisonError::into_inner).replace(call.clone());
        LoneFounder { id, is_at_first_address, age }.is_emptied_member(call, previous.as_ref())
    }

    /// Refuses this node's directory durably. Returns the explanation, with which the caller has to end the process. `None`: another
    /// caller does that.
    pub(crate) fn refuse(&self, refusal: &StoredRefusal) -> Option<String> {
        if self.is_refused.swap(true, Ordering::SeqCst) {
            return None;
        }
        if let Err(error) = write_refusal(&mut self.disk.clone(), self.name.incarnation, refusal) {
            tracing::error!(
                "{REFUSAL_FILE} cannot be written, so the next start has to be refused again: {error}"
            );
        }
        Some(refusal.explain(&self.name.id, &self.data_dir))
    }

    /// Shows for a while that another cluster takes this node for its member.
    pub(crate) fn handle_contact(&self, evidence: &str, call: &ForeignCall) {
        let warning = format!(
            "{evidence}: remove or replace {} in that cluster, or give this node another listen.peer",
            call.expected
        );
        let mut contact = self.contact.lock().unwrap_or_else(PoisonError::into_inner);
        if contact.as_ref().is_none_or(|(at, _)| at.elapsed() >= CONTACT_SHOWN) {
            tracing::warn!("{warning}");
        }
        *contact = Some((Instant::now(), warning));
    }

    pub(crate) fn warnings(&self, map: &ClusterMap) -> Vec<String> {
        let mut warnings = self.ledger.with(|ledger| ledger.warnings(map, unix_ms()));
        let contact = self.contact.lock().unwrap_or_else(PoisonError::into_inner);
        let recent = contact.iter().filter(|(at, _)| at.elapsed() < CONTACT_SHOWN);
        warnings.extend(recent.map(|(_, warning)| warning.clone()));
        warnings
    }
}
