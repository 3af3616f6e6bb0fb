//! A node's own marks, and those that it has seen of other nodes. Decides who is admitted.

use std::time::Duration;

use bytes::Bytes;
use ringfort_cluster::control::{ClusterMap, RecoveryId};
use ringfort_disk::{Disk, DiskError};
use ringfort_types::{BootId, ClusterId, Incarnation, Monotonic};

use super::file::{self, Content, Found, LINEAGE_FILE};
use super::marks::{Lineage, Mark};
use super::refusal::Cause;
use crate::guard::{NodeGuard, NodeGuards};

/// The shortest time between two writes of the file, unless another node has started.
const STORE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a refused copy is shown.
const SHOWN_MS: u64 = 24 * 60 * 60 * 1000;

/// The process that a ledger belongs to.
#[derive(Clone, Copy, Debug)]
pub struct LedgerOwner {
    /// Identifies the data directory of the process.
    pub incarnation: Incarnation,
    /// The latest recovery that the process has taken part in.
    pub recovery: RecoveryId,
    /// Identifies this start of the process.
    pub boot: BootId,
    /// The safety checks that are enabled. Only tests disable a check.
    pub guards: NodeGuards,
}

/// The marks that one process knows. The host replaces [`LINEAGE_FILE`] atomically whenever [`Self::poll_store`] returns content.
#[derive(Clone, Debug)]
pub struct Ledger {
    boot: BootId,
    guards: NodeGuards,
    /// The content of the file. The lineage in it is durable, but the other fields may be newer than the file.
    content: Content,
    /// The lineage that is being stored.
    storing: Option<Lineage>,
    /// Whether this process has written to its log.
    is_writer: bool,
    needs_mark: bool,
    is_changed: bool,
    next_store: Monotonic,
}

impl Ledger {
    /// The ledger of a directory without marks.
    #[must_use]
    pub fn new(owner: LedgerOwner) -> Self {
        let content = Content {
            incarnation: owner.incarnation.to_string(),
            recovery: (owner.recovery.number, owner.recovery.random),
            ..Content::default()
        };
        Self {
            boot: owner.boot,
            guards: owner.guards,
            content,
            storing: None,
            is_writer: false,
            needs_mark: true,
            is_changed: false,
            next_store: Monotonic::default(),
        }
    }

    /// Reads the ledger of a directory. Also returns a finding for the operator if the file is damaged.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub fn open(
        disk: &mut dyn Disk,
        owner: LedgerOwner,
        unix_ms: u64,
    ) -> Result<(Self, Option<String>), DiskError> {
        let mut ledger = Self::new(owner);
        let new = &mut ledger.content;
        match file::read(disk)? {
            Found::Content(found) if found.incarnation != new.incarnation => {}
            Found::Content(found) if found.recovery == new.recovery => *new = found,
            // The operator has chosen the survivors' directories, which may be older than the marks that were seen.
            Found::Content(found) => new.lineage = found.lineage,
            Found::Missing => {}
            Found::Unreadable => {
                new.lineage.forget(unix_ms);
                ledger.is_changed = true;
                let finding = format!(
                    "{LINEAGE_FILE} is damaged and is being rewritten; no data is affected, but this start cannot be told from that of an old copy"
                );
                return Ok((ledger, Some(finding)));
            }
        }
        Ok((ledger, None))
    }

    /// The lineage for hellos.
    #[must_use]
    pub fn lineage(&self) -> &Lineage {
        &self.content.lineage
    }

    /// The count of the mark for frames. 0: none.
    #[must_use]
    pub fn announced(&self) -> u64 {
        let mark = self.content.lineage.mark_of(self.boot).filter(|_| self.is_writer);
        mark.map_or(0, |mark| mark.count)
    }

    /// The newest mark that another directory has announced.
    #[must_use]
    pub fn seen(&self, directory: Incarnation) -> Option<Mark> {
        self.content.seen.get(&directory.to_string()).copied()
    }

    /// Whether a process may act as the node of this directory: it has the newest mark that this node has seen.
    #[must_use]
    pub fn admits(&self, directory: Incarnation, boot: BootId, lineage: &Lineage) -> bool {
        // The process that made the mark may have sent its hello before.
        let has = |seen: Mark| seen == Mark::new(boot, seen.count) || lineage.contains(seen);
        self.seen(directory).is_none_or(has) || !self.guards.has(NodeGuard::CopiesAreRefused)
    }

    /// Handles the mark in a frame of a process that said hello with this lineage. Returns whether the process is still admitted.
    pub fn handle_mark(
        &mut self,
        directory: Incarnation,
        boot: BootId,
        lineage: &Lineage,
        count: u64,
    ) -> bool {
        let (mark, seen) = (Mark::new(boot, count), self.seen(directory));
        let is_admitted = self.admits(directory, boot, lineage);
        if is_admitted && count > seen.map_or(0, |seen| seen.count) {
            if seen.is_none_or(|seen| seen.start != mark.start) {
                // Most copies are taken between two starts.
                self.next_store = Monotonic::default();
            }
            self.content.seen.insert(directory.to_string(), mark);
            self.is_changed = true;
        }
        is_admitted
    }

    /// Handles a write to the log that has become durable. To be called before anything is sent that depends on it.
    pub fn handle_write(&mut self) {
        (self.is_writer, self.needs_mark) = (true, true);
    }

    /// Whether [`Self::handle_write`] would change nothing.
    #[must_use]
    pub fn knows_of_writes(&self) -> bool {
        self.is_writer && self.needs_mark
    }

    /// Handles the message of a copy of another directory that it was refused, and ends.
    pub fn handle_refused_copy(&mut self, directory: Incarnation, unix_ms: u64) {
        self.content.refused_copies.insert(directory.to_string(), unix_ms);
        self.is_changed = true;
    }

    /// A warning for each member of which a copy was refused recently.
    #[must_use]
    pub fn warnings(&self, map: &ClusterMap, unix_ms: u64) -> Vec<String> {
        let is_recent = |directory: Incarnation| {
            let refused = self.content.refused_copies.get(&directory.to_string());
            refused.is_some_and(|at| unix_ms.abs_diff(*at) < SHOWN_MS)
        };
        let names = map.members().map(|member| &member.info.name);
        let warning = |id| {
            format!(
                "a copy of the data directory of {id} was refused within the last day, and has ended: it lacks what {id} has acknowledged. \
                 Run {id} only on its newest directory. If that is lost, start {id} on an empty directory with `--replace {id}`"
            )
        };
        names.filter(|name| is_recent(name.incarnation)).map(|name| warning(&name.id)).collect()
    }

    /// Whether an operator lets this node carry on beside a cluster.
    #[must_use]
    pub fn ignores(&self, cluster: ClusterId) -> bool {
        self.content.ignored_clusters.contains(&cluster.to_string())
    }

    /// Lifts a refusal of this directory. Returns the new content of the file. If the cause was a copy, other nodes admit this directory
    /// from now on, and refuse all its other copies.
    #[must_use]
    pub fn lift(mut self, cause: Cause, unix_ms: u64) -> Bytes {
        match cause {
            Cause::Copy => self.content.lineage.forget(unix_ms),
            Cause::SecondCluster(other) => self.content.ignored_clusters.push(other.to_string()),
        }
        file::encode(self.content).into()
    }

    /// Returns the content to store, if any is due. [`Self::handle_stored`] has to follow. A node without peers makes no marks.
    pub fn poll_store(&mut self, now: Monotonic, has_peers: bool) -> Option<Bytes> {
        let makes_mark = self.needs_mark && has_peers;
        if self.storing.is_some() || now < self.next_store || !(makes_mark || self.is_changed) {
            return None;
        }
        let mut content = self.content.clone();
        if makes_mark {
            content.lineage.advance(self.boot);
            self.needs_mark = false;
        }
        (self.is_changed, self.next_store) = (false, now + STORE_INTERVAL);
        self.storing = Some(content.lineage.clone());
        Some(file::encode(content).into())
    }

    /// Handles the end of a write of the file. One that has failed is repeated later.
    pub fn handle_stored(&mut self, is_durable: bool) {
        let Some(lineage) = self.storing.take() else { return };
        if is_durable {
            self.content.lineage = lineage;
        } else {
            self.needs_mark |= lineage != self.content.lineage;
            self.is_changed = true;
        }
    }
}
