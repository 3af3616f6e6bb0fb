//! A replica of a test cluster with its engine, its durable log and pending writes.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use ringfort_engine::{MemoryEngine, StorageEngine};
use ringfort_log::{Base, GroupWrite, ReopenedGroup};
use ringfort_raft::{Configuration, DataLoss, Guards, Message, PersistId, Settings, SnapshotMeta};
use ringfort_replica::{ClockMark, Install, Output, Replica, ReplicaConfig};
use ringfort_types::{FeatureLevel, Levels, Monotonic, ReplicaId};

use super::log;
use crate::support::{GROUP, engine};

/// The configuration of all replicas in a cluster.
#[derive(Clone, Debug)]
pub(crate) struct Setup {
    pub(crate) initial: Configuration,
    pub(crate) settings: Settings,
}

/// What happens when a write is durable.
enum Then {
    Nothing,
    Compacted(Base, u64),
    Installed(SnapshotMeta, Base),
}

/// A pending write.
struct Pending {
    writes: Vec<GroupWrite>,
    persists: Vec<PersistId>,
    then: Then,
}

/// A replica, running or not.
pub(crate) struct Node {
    pub(crate) id: ReplicaId,
    pub(crate) replica: Option<Replica>,
    pub(crate) engine: MemoryEngine,
    /// While this is set, the disk writes nothing.
    pub(crate) stalled: bool,
    setup: Setup,
    starts: u64,
    log: ReopenedGroup,
    pending: VecDeque<Pending>,
    /// The content of each generation.
    files: BTreeMap<u64, Vec<Bytes>>,
    generation: u64,
    /// A snapshot in the store that is not durable yet.
    installing: Option<SnapshotMeta>,
    pub(crate) installed: u64,
    /// The clock as last saved by the host. The machine is never rebooted.
    pub(crate) clock: Option<ClockMark>,
}

impl Node {
    /// A new replica. It joins if the setup has no initial configuration.
    pub(crate) fn new(id: ReplicaId, setup: Setup) -> Self {
        Self {
            id,
            replica: None,
            engine: engine(),
            stalled: false,
            setup,
            starts: 0,
            log: ReopenedGroup::default(),
            pending: VecDeque::new(),
            files: BTreeMap::new(),
            generation: 0,
            installing: None,
            installed: 0,
            clock: None,
        }
    }

    /// Starts it with the durable state.
    pub(crate) fn start(&mut self, now: Monotonic) {
        self.starts += 1;
        let reopened = self.log.clone();
        self.engine = engine();
        if reopened.base.generation > 0 {
            let file = self.files[&reopened.base.generation].clone();
            let applied = self.engine.install(GROUP, &mut file.into_iter()).unwrap().unwrap();
            assert_eq!(applied, reopened.base.applied, "a base matches its generation");
        }
        let config = ReplicaConfig {
            group: GROUP,
            replica: self.id,
            hard_state: reopened.hard_state,
            base: reopened.base,
            entries: reopened.entries,
            lost: DataLoss::None,
            initial_configuration: self.setup.initial.clone(),
            clock: self.clock,
            settings: self.setup.settings,
            seed: self.id.0 << 8 | self.starts,
            levels: Levels::active(FeatureLevel::NEWEST),
            guards: Guards::default(),
            payload_bytes_target: 1 << 10,
            expire_keys_max: 256,
        };
        self.replica = Some(Replica::new(config, &self.engine, now).unwrap());
    }

    /// Stops it. The first `durable` pending writes became durable without being reported.
    pub(crate) fn crash(&mut self, durable: usize) {
        for pending in self.pending.drain(..).take(durable) {
            log::apply(&mut self.log, pending.writes);
        }
        self.replica = None;
        self.installing = None;
    }

    pub(crate) fn writes_pending(&self) -> usize {
        self.pending.len()
    }

    /// Runs a turn and returns the output that concerns the cluster.
    pub(crate) fn turn(&mut self, now: Monotonic) -> Output {
        let mut out = Output::default();
        let Some(replica) = &mut self.replica else { return out };
        replica.poll(&mut self.engine, now, &mut out).unwrap();
        while let Some(chunk) = out.chunks.pop() {
            replica.send_chunk(&mut self.engine, now, chunk.to, std::time::Duration::ZERO);
            replica.poll(&mut self.engine, now, &mut out).unwrap();
        }
        let persists: Vec<_> = out.persists.drain(..).map(|(_, id)| id).collect();
        let writes = std::mem::take(&mut out.writes);
        if !writes.is_empty() {
            self.pending.push_back(Pending { writes, persists, then: Then::Nothing });
        }
        for install in std::mem::take(&mut out.installs) {
            self.begin_install(install);
        }
        out
    }

    fn begin_install(&mut self, install: Install) {
        let Install { snapshot, .. } = install;
        let replica = self.replica.as_mut().unwrap();
        let applied = self.engine.install_staged(GROUP).unwrap().unwrap();
        assert_eq!(applied, snapshot.position.into());
        replica.handle_store_replaced(&self.engine, &snapshot).unwrap();
        assert!(self.installing.replace(snapshot).is_none());
    }

    /// Makes the store durable as a new generation and records it in the log. The store contains an
    /// installed snapshot, or the applied state as far as that is durable in the log.
    pub(crate) fn flush(&mut self) {
        let Some(replica) = &mut self.replica else { return };
        let compactions = |pending: &Pending| matches!(pending.then, Then::Compacted(..));
        let applied = replica.raft().applied();
        if self.installing.is_none()
            && (applied > replica.raft().durable()
                || applied <= replica.status().base.applied.index
                || self.pending.iter().any(compactions))
        {
            return;
        }
        let applied = self.engine.applied(GROUP).unwrap();
        self.generation += 1;
        let generation = self.generation;
        self.files.insert(generation, stream_of(&mut self.engine));
        let base = Base { applied, generation };
        let (write, then) = match self.installing.take() {
            Some(snapshot) => (replica.record_install(base), Then::Installed(snapshot, base)),
            None => {
                let bytes = replica.log_size().applied();
                (GroupWrite::Compact { group: GROUP, base }, Then::Compacted(base, bytes))
            }
        };
        self.pending.push_back(Pending { writes: vec![write], persists: Vec::new(), then });
    }

    /// Completes the oldest write. Returns whether there was one.
    pub(crate) fn sync(&mut self) -> bool {
        if self.stalled {
            return false;
        }
        let Some(pending) = self.pending.pop_front() else { return false };
        log::apply(&mut self.log, pending.writes);
        let replica = self.replica.as_mut().unwrap();
        for id in pending.persists {
            replica.handle_persisted(Monotonic::default(), id);
        }
        match pending.then {
            Then::Nothing => {}
            Then::Compacted(base, bytes) => replica.handle_compacted(base, bytes),
            Then::Installed(snapshot, base) => {
                replica.handle_installed(snapshot.id, base);
                self.installed += 1;
            }
        }
        true
    }

    pub(crate) fn receive(&mut self, now: Monotonic, message: Message) {
        if let Some(replica) = &mut self.replica {
            replica.handle_message(now, message);
        }
    }

    /// Bytes of the entries in the durable log, as the replica counts them.
    pub(crate) fn durable_log_bytes(&self) -> u64 {
        self.log.entries.iter().map(|entry| entry.payload.len() as u64 + 64).sum()
    }

    pub(crate) fn is_installing(&self) -> bool {
        self.installing.is_some()
    }

    pub(crate) fn hash(&self) -> u128 {
        self.replica.as_ref().unwrap().state().position_and_hash(&self.engine).unwrap().1
    }
}

fn stream_of(engine: &mut MemoryEngine) -> Vec<Bytes> {
    let (snapshot, _) = engine.snapshot(GROUP).unwrap();
    let mut parts = Vec::new();
    while let Some(part) = engine.read_snapshot(snapshot, 1 << 10).unwrap() {
        parts.push(part);
    }
    engine.release_snapshot(snapshot);
    parts
}
