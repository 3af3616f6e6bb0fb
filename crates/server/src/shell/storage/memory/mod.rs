//! The memory of the process, as admission, the log, `/readyz`, `/v1/cluster` and metrics see it.

mod limits;
mod reusable;

use std::sync::{Mutex, MutexGuard, PoisonError};

use ringfort_api::{Budget, ConnectionMemory};
use ringfort_listener::clock;
use ringfort_node::{Fullness, FullnessMonitor, Memory, MemoryReport, MemoryShare, memory_remedy};
use ringfort_request::ReadyCheck;

use self::limits::{Bound, MemoryLimits, Source, deciding};
use self::reusable::Reusable;
use crate::options::{EngineKind, LimitOptions, ServerOptions};
use crate::shell::storage::failed_measurement::FailedMeasurement;

/// The lowest limit on the memory of this process, in bytes; `None` if the system shows none. `setting`: `limits.memory_bytes`.
#[must_use]
pub fn memory_limit(setting: u64) -> Option<u64> {
    MemoryLimits::find(setting).at_start().into_iter().map(|bound| bound.limit).min()
}

/// Fits the workers and the limits of a router into its memory, by the rules of a node. Also returns the memory for the connections of
/// each worker, in bytes.
#[must_use]
pub fn fit_router(options: &ServerOptions) -> (ServerOptions, usize) {
    let mut options = options.clone();
    // A router has no cache whose size could be lowered.
    options.storage.engine = EngineKind::Memory;
    let (_, mut fitted) = MemoryMonitor::start(&options);
    let limit = memory_limit(options.limits.memory_bytes).unwrap_or(u64::MAX);
    let connection_bytes = size(limit / ROUTER_CONNECTION_SHARE / u64::from(fitted.worker_count()));
    let connections =
        connection_bytes / ConnectionMemory::bytes_of_one(options.client_tls.is_some());
    if fitted.limits.watchers > connections / 2 {
        fitted.limits.watchers = connections / 2;
        tracing::info!(
            "limits.watchers is lowered to {}, because a router's watchers have two connections",
            connections / 2
        );
    }
    (fitted, connection_bytes)
}

/// The connections of a router's clients get this fraction of its memory. Each of them may need a further connection to a node.
const ROUTER_CONNECTION_SHARE: u64 = 4;

/// Without a setting, there is at most one worker for this much memory. Each needs memory for requests of the greatest size, and its share of
/// the free memory must be enough for a large value.
const WORKER_BYTES: u64 = 128 << 20;

/// The options with the number of workers that fits into the memory, if none is set. To be called once, because limits may change while the
/// process runs.
fn fit_workers(options: &ServerOptions) -> ServerOptions {
    let limit = memory_limit(options.limits.memory_bytes);
    with_workers(options, limit.unwrap_or(u64::MAX))
}

fn with_workers(options: &ServerOptions, limit: u64) -> ServerOptions {
    let mut fitted = options.clone();
    if options.server.workers == 0 {
        fitted.server.workers = size(limit / WORKER_BYTES).clamp(1, options.worker_count().into());
    }
    fitted
}

/// The part of the free memory that the log may take at start, as a fraction. The data needs the rest.
const REOPEN_SHARE: u64 = 16;
/// The caches leave room for so many values of the greatest size. The write of one value is charged for four of them if its shard records
/// history, and the rest is for the process itself. Caches never shrink, so the write would otherwise wait for ever.
const VALUES_BESIDE_CACHES: u64 = 8;
/// `storage.cache_bytes` is at most this fraction of the memory that is left then. The rest is for files, requests, and unflushed changes.
const CACHE_SHARE: u64 = 2;
/// However small the memory is, `storage.cache_bytes` may be this fraction of it.
const CACHE_SHARE_ASSURED: u64 = 8;

/// The state of the process's memory, from measurements of the workers.
#[derive(Debug)]
pub(crate) struct MemoryMonitor {
    limits: MemoryLimits,
    pub(crate) failure: FailedMeasurement,
    /// All data is in memory, not only buffers and caches.
    holds_data: bool,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// Bytes of the stores of each worker.
    stored: Vec<u64>,
    /// Whether puts are refused.
    monitor: FullnessMonitor,
    reusable: Reusable,
    /// The limits at the last measurement that succeeded, and the bytes of all stores at that time.
    measured: (Vec<Bound>, u64),
    figures: MemoryFigures,
}

/// The last measurement: of the limit that leaves the least.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MemoryFigures {
    /// The limit, in bytes; 0 if the system shows none.
    pub(crate) limit: u64,
    /// What counts towards it. `None`: there was no measurement yet, or it has failed.
    pub(crate) used: Option<u64>,
    /// What puts leave free.
    pub(crate) reserve: u64,
    /// Puts are refused.
    pub(crate) is_full: bool,
    /// Puts refused because the memory of a node was full, since the start.
    pub(crate) refused: u64,
    source: Option<Source>,
}

impl MemoryFigures {
    /// The bytes below the limit, if they were measured.
    pub(crate) fn free(&self) -> Option<u64> {
        self.used.map(|used| self.limit.saturating_sub(used))
    }
}

impl MemoryMonitor {
    /// Also returns the options with workers, buffers and caches that fit into the memory.
    pub(crate) fn start(options: &ServerOptions) -> (Self, ServerOptions) {
        let options = fit_workers(options);
        let monitor = Self::new(&options);
        let fitted = monitor.fit(&options);
        (monitor, fitted)
    }

    fn new(options: &ServerOptions) -> Self {
        let workers = usize::from(options.worker_count());
        let limits = MemoryLimits::find(options.limits.memory_bytes);
        let state = State {
            measured: (deciding(limits.at_start()), 0),
            stored: vec![0; workers],
            monitor: FullnessMonitor::new(workers),
            reusable: Reusable::default(),
            figures: MemoryFigures::default(),
        };
        Self {
            limits,
            failure: FailedMeasurement::of("the memory"),
            holds_data: options.storage.engine == EngineKind::Memory,
            state: Mutex::new(state),
        }
    }

    /// The options with buffers and caches that fit into the memory.
    fn fit(&self, options: &ServerOptions) -> ServerOptions {
        let mut fitted = options.clone();
        let bounds = self.limits.at_start().into_iter();
        let Some(lowest) = bounds.min_by_key(|bound| bound.limit) else { return fitted };
        fit(&mut fitted, self.memory(lowest, options.worker_count().into()));
        let (limits, defaults) = (&options.limits, LimitOptions::default());
        if limits.inflight_bytes != defaults.inflight_bytes {
            note_lowered(
                "limits.inflight_bytes",
                limits.inflight_bytes,
                fitted.limits.inflight_bytes,
                lowest,
            );
        }
        for (name, configured, now) in [
            ("connections", limits.connections, fitted.limits.connections),
            ("watchers", limits.watchers, fitted.limits.watchers),
        ] {
            if now < configured {
                tracing::info!("limits.{name} is lowered from {configured} to {now} by the memory");
            }
        }
        if !self.holds_data {
            let (configured, now) = (options.storage.cache_bytes, fitted.storage.cache_bytes);
            note_lowered("storage.cache_bytes", configured, now, lowest);
        }
        fitted
    }

    fn memory(&self, Bound { source, limit, used }: Bound, workers: u64) -> Memory {
        let is_shared = source == Source::Machine;
        Memory { limit, used, workers, holds_data: self.holds_data, is_shared }
    }

    /// How many bytes of the log a start may hold in memory, before the data is there.
    pub(crate) fn reopen_bytes(&self) -> u64 {
        let free = |bound: Bound| bound.limit.saturating_sub(bound.used) / REOPEN_SHARE;
        self.limits.at_start().into_iter().map(free).min().unwrap_or(u64::MAX)
    }

    /// Measures the memory. Returns what this worker, with so many bytes in its stores, may use of it.
    ///
    /// While a limit cannot be measured, its last measurement counts, with the growth of the stores since then. Without any limit, the kernel would end the process.
    pub(crate) fn measure(&self, worker: usize, stored: u64) -> MemoryShare {
        let (mut bounds, result) = self.limits.measure();
        let is_measured = self.failure.note(result).is_some();
        let mut state = self.state();
        // Deleted records of engines on disk leave no memory that others could reuse.
        state.stored[worker] = if self.holds_data { stored } else { 0 };
        let (stored, workers) = (state.stored.iter().sum::<u64>(), state.stored.len() as u64);
        let (earlier, stored_then) = std::mem::take(&mut state.measured);
        for then in earlier.into_iter().filter(|_| !is_measured) {
            if bounds.iter().all(|now| (now.source, now.limit) != (then.source, then.limit)) {
                bounds
                    .push(Bound { used: (then.used + stored).saturating_sub(stored_then), ..then });
            }
        }
        state.measured = (deciding(bounds), stored);
        let memory = |bound| self.memory(bound, workers);
        let bounds = state.measured.0.iter().copied();
        let tightest = bounds.min_by_key(|bound| memory(*bound).share().growth_max);
        let Some(bound) = tightest else { return MemoryShare::default() };
        let Bound { source, limit, used } = bound;
        let memory = memory(bound);
        let reserve = memory.reserve();
        let source = Some(source);
        state.figures = MemoryFigures {
            limit,
            used: is_measured.then_some(used),
            reserve,
            source,
            ..state.figures
        };
        let reusable = state.reusable.observe(used, stored, reserve);
        let share = Memory { used: used.saturating_sub(reusable), ..memory }.share();
        MemoryShare { overdraft: bound.overdraft(), ..share }
    }

    /// Takes what a worker has refused for lack of memory.
    pub(crate) fn handle_worker(
        &self,
        worker: usize,
        MemoryReport { refused, is_full }: MemoryReport,
    ) {
        let mut state = self.state();
        state.figures.refused += refused;
        let change = state.monitor.handle_worker(clock::now(), worker, is_full);
        state.figures.is_full = state.monitor.reported() != Fullness::HasSpace;
        match change {
            None => {}
            Some(Fullness::HasSpace) => {
                tracing::info!("there is free memory again: puts are accepted");
            }
            Some(Fullness::NoPuts | Fullness::Nothing) => {
                tracing::warn!("the memory is full, {}", self.explain(&state.figures));
            }
        }
    }

    /// For metrics and the status of the cluster.
    pub(crate) fn figures(&self) -> MemoryFigures {
        self.state().figures
    }

    /// For `/readyz`. It takes no node out of service.
    pub(crate) fn check(&self) -> ReadyCheck {
        let figures = self.figures();
        let problem =
            if figures.is_full { Some(self.explain(&figures)) } else { self.failure.warning() };
        let ok = problem.is_none();
        let detail = problem.unwrap_or_else(|| "there is free memory for puts".to_owned());
        ReadyCheck { name: ReadyCheck::MEMORY, ok, detail }
    }

    fn explain(&self, figures: &MemoryFigures) -> String {
        let [limit, reserve] = [figures.limit, figures.reserve].map(|bytes| bytes >> 20);
        let used = figures
            .used
            .map_or_else(|| "probably most".to_owned(), |used| (used >> 20).to_string());
        let source = figures.source.map_or_else(String::new, |source| format!(" ({source})"));
        let remedy = memory_remedy(self.holds_data);
        format!(
            "puts are refused, reads and deletes continue: {used} of {limit} MiB{source} are in use, and {reserve} MiB are kept free; \
             {remedy}"
        )
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Changed by single assignments: valid even after a panic.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Sets how much memory the clients of a worker may take until the next measurement.
pub(crate) fn cap_clients(budget: &Budget, memory: Memory) {
    budget.cap(size(memory.inflight_cap(budget.bytes() as u64)));
    let connections = budget.connections();
    connections.set_limit(size(memory.connections_cap(connections.bytes() as u64)));
}

/// Lowers sizes that are too large for the memory.
fn fit(options: &mut ServerOptions, memory: Memory) {
    // A request of the greatest size must be admitted, and so must such an answer beside the keys that ask for it.
    let inflight_max =
        size(memory.inflight_max()).max(options.limits.max_request_bytes + (1 << 20));
    options.limits.inflight_bytes = options.limits.inflight_bytes.min(inflight_max);
    options.storage.cache_bytes = options.storage.cache_bytes.min(cache_max(memory.limit, options));
    // Idle clients must not fill the node: connections get half of it, and watchers a quarter.
    let client_bytes = ConnectionMemory::bytes_of_one(options.client_tls.is_some()) as u64;
    let clients = size(memory.limit / client_bytes / memory.workers.max(1));
    options.limits.connections = options.limits.connections.min(clients / 2);
    options.limits.watchers = options.limits.watchers.min(clients / 4);
}

/// The greatest `storage.cache_bytes` for this limit on the memory.
pub(super) fn cache_max(limit: u64, options: &ServerOptions) -> usize {
    let memory = Memory { limit, used: 0, workers: 1, holds_data: false, is_shared: false };
    let kept = memory.reserve() + VALUES_BESIDE_CACHES * options.limits.max_value_bytes as u64;
    size((limit.saturating_sub(kept) / CACHE_SHARE).max(limit / CACHE_SHARE_ASSURED))
}

fn size(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

fn note_lowered(setting: &str, configured: usize, now: usize, bound: Bound) {
    if now < configured {
        let [configured, now] = [configured, now].map(|bytes| bytes >> 20);
        let (limit, source) = (bound.limit >> 20, bound.source);
        tracing::warn!(
            "{setting} is lowered from {configured} to {now} MiB: the process may use {limit} MiB ({source})"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn buffers_and_caches_fit_into_the_memory() {
        let fitted = |limit: u64, cache_mib: usize| {
            let mut options = ServerOptions::default();
            options.storage.cache_bytes = cache_mib << 20;
            let limit = limit * MIB;
            let memory = Memory { limit, used: 0, workers: 2, holds_data: false, is_shared: false };
            fit(&mut options, memory);
            [options.limits.inflight_bytes, options.storage.cache_bytes].map(|bytes| bytes >> 20)
        };
        assert_eq!(fitted(16 << 10, 4000), [256, 4000]);
        assert_eq!(fitted(1 << 10, 100), [32, 100]);
        assert_eq!(fitted(1 << 10, 600), [32, 416]);
        assert_eq!([64, 128, 192].map(|limit| fitted(limit, 100)[1]), [8, 16, 48]);
        assert_eq!(fitted(128, 0), [17, 0], "a request of 16 MiB is admitted");
    }

    #[test]
    fn idle_clients_fit_into_the_memory() {
        let fitted = |limit| {
            let mut options = ServerOptions::default();
            fit(
                &mut options,
                Memory { limit, used: 0, workers: 1, holds_data: true, is_shared: false },
            );
            [options.limits.connections, options.limits.watchers]
        };
        assert_eq!([256 * MIB, 2048 * MIB].map(fitted), [[5461, 2730], [10_000, 16_384]]);
    }

    #[test]
    fn little_memory_has_few_workers() {
        let cores = usize::from(ServerOptions::default().worker_count());
        let workers = |set, limit| {
            let mut options = ServerOptions::default();
            options.server.workers = set;
            with_workers(&options, limit).server.workers
        };
        assert_eq!([0, 255 * MIB].map(|limit| workers(0, limit)), [1, 1]);
        assert_eq!(workers(0, 512 * MIB), cores.min(4));
        assert_eq!(workers(0, u64::MAX), cores);
        assert_eq!(workers(64, 512 * MIB), 64, "the setting counts");
    }

    #[test]
    fn a_failed_measurement_is_reported_and_keeps_the_limit() {
        let cgroup = tempfile::tempdir().unwrap();
        let write =
            |file, mib: u64| std::fs::write(cgroup.path().join(file), (mib * MIB).to_string());
        write("memory.max", 256).and(write("memory.current", 100)).unwrap();
        let mut options = ServerOptions::default();
        options.server.workers = 1;
        let limits = MemoryLimits::of_cgroups(&[cgroup.path()]);
        let monitor = MemoryMonitor { limits, ..MemoryMonitor::new(&options) };
        let measure = |stored: u64| {
            let growth = monitor.measure(0, stored * MIB).growth_max;
            (growth / MIB, monitor.figures().used, monitor.check().ok)
        };
        assert_eq!(measure(10), (124, Some(100 * MIB), true));
        std::fs::remove_file(cgroup.path().join("memory.current")).unwrap();
        assert_eq!(measure(34), (100, None, false));
        assert!(monitor.check().detail.contains("memory.current is missing"));
        write("memory.current", 130).unwrap();
        assert_eq!(measure(34), (94, Some(130 * MIB), true));
    }

    #[test]
    fn a_limit_holds_although_another_limit_cannot_be_read() {
        let [own, parent] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        for (file, mib) in [("memory.max", 256), ("memory.current", 100)] {
            std::fs::write(own.path().join(file), (mib * MIB).to_string()).unwrap();
        }
        std::fs::create_dir(parent.path().join("memory.stat")).unwrap();
        let mut options = ServerOptions::default();
        options.server.workers = 1;
        let limits = MemoryLimits::of_cgroups(&[own.path(), parent.path()]);
        let monitor = MemoryMonitor { limits, ..MemoryMonitor::new(&options) };
        assert_eq!((monitor.measure(0, 0).growth_max / MIB, monitor.check().ok), (124, false));
    }

    #[test]
    fn engines_on_disk_have_another_remedy() {
        let said = |engine| {
            let mut options = ServerOptions::default();
            options.storage.engine = engine;
            let monitor = MemoryMonitor::new(&options);
            assert!(monitor.check().ok);
            monitor.handle_worker(0, MemoryReport { refused: 3, is_full: true });
            assert!(!monitor.check().ok && monitor.figures().refused == 3);
            monitor.check().detail
        };
        assert!(said(EngineKind::Memory).contains("delete keys"));
        assert!(said(EngineKind::Lsm).contains("storage.cache_bytes"));
    }
}
