//! Starts and stops a node.

use std::path::Path;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, RwLock};
use std::thread::JoinHandle;
use std::time::Duration;

use ringfort_cluster::control::{CreatedGroups, IdentityContent};
use ringfort_listener::certificates::{CertificateMonitor, Certificates};
use ringfort_listener::clock;
use ringfort_listener::limits;
use ringfort_node::creation_submission;
use ringfort_node::host::{GroupWrite, Headroom};
use tokio::sync::{mpsc, watch};

use crate::metrics::LogFigures;
use crate::options::{EngineKind, ServerOptions};
use crate::phase::Phase;
use crate::services::accounts::{AccountsCopy, files};
use crate::services::redis::state::RedisState;
use crate::shell::cluster::formation::Init;
use crate::shell::cluster::formation_status::FormationStatus;
use crate::shell::directory::data_dir::{DataDir, FOUNDER_MARKER};
use crate::shell::directory::identity;
use crate::shell::start::bootstrap::{Membership, bootstrap};
use crate::shell::start::listeners::Listeners;
use crate::shell::start::reopen::{Reopened, reopen_node, report};
use crate::shell::start::start_error::{StartError, system};
use crate::shell::start::startup_responder;
use crate::shell::start::worker_spawner::WorkerSpawner;
use crate::shell::storage::background;
use crate::shell::storage::disk::FileDisk;
use crate::shell::storage::disk_space::DiskSpace;
use crate::shell::storage::engine_jobs::EngineJobs;
use crate::shell::storage::log_events::LogEvents;
use crate::shell::storage::log_thread::{LogInput, LogThread};
use crate::shell::storage::memory::MemoryMonitor;
use crate::shell::worker::host::{DiskNeeds, Shared};
use crate::shell::worker::inbox::Inbox;
use crate::shell::worker::worker_thread::OpenedPart;

type ClientEnds = (mpsc::Sender<Init>, watch::Receiver<FormationStatus>);
type FormationEnds = (mpsc::Receiver<Init>, watch::Sender<FormationStatus>);

/// A running node.
pub struct Server {
    startup_responder: JoinHandle<()>,
    phase: watch::Sender<Phase>,
    /// Each worker signals the end of its hand-over, and the end of its connections.
    workers_done: Receiver<()>,
    log: Sender<LogInput>,
    workers: Vec<JoinHandle<()>>,
    log_thread: JoinHandle<()>,
    disk_threads: Vec<JoinHandle<()>>,
    _certificate_monitor: Option<CertificateMonitor>,
    _data_dir: DataDir,
}

impl Server {
    /// Starts a node: locks its data directory, replays its log, and listens. Returns once every open shard can be read and
    /// written. Blocks; not for use within an asynchronous runtime.
    ///
    /// Afterwards the threads alone hold the listeners' sockets, which close when the last of them stops accepting.
    ///
    /// # Errors
    /// See [`StartError`]. Damage of a shard is no error: the shard is closed, and the reason is logged.
    pub fn start(options: &ServerOptions, certificates: &Certificates) -> Result<Self, StartError> {
        limits::raise_open_files();
        let (memory, ref options) = MemoryMonitor::start(options);
        let data_dir = DataDir::hold(&options.node.data_dir)?;
        let accounts = Arc::new(AccountsCopy::open(options)?);
        // Before the log is touched: a start fails early if an address is in use.
        let listeners = Listeners::bind(options, certificates)?;
        let certificate_monitor = monitor_certificates(options, certificates)?;
        // An error below drops the sender, and the threads that follow the phase end.
        let (phase, phases) = watch::channel(Phase::Forming);
        let (to_formation, inits) = formation_channels();
        let formation = to_formation.1.clone();
        let (startup_responder, handoffs) =
            startup_responder::start(&listeners, options, &accounts, phases.clone(), to_formation)
                .map_err(no_thread)?;
        let mut disk = open_disk(options)?;
        let mut membership =
            bootstrap(&mut disk, options, certificates, &listeners, inits, phases.clone())?
                .ok_or(StartError::Stopped)?;
        phase.send_replace(Phase::Opening);
        let Reopened { log, parts, opener, control, info, tables, refusals } =
            reopen_node(options, &mut disk, &mut membership, &phase, &memory)?;
        let ((to_log, log_inbox), (groups_created, creation_durable)) = (channel(), channel());
        let (engine_jobs, mut disk_threads) = EngineJobs::start().map_err(no_thread)?;
        let to_background = start_background(&disk, &engine_jobs, &mut disk_threads)?;
        let started = clock::now();
        let shared = Arc::new(Shared {
            workers: parts.iter().map(|_| Inbox::new()).collect(),
            ticks: parts.iter().map(|_| Default::default()).collect(),
            disk_needs: parts.iter().map(|_| DiskNeeds::default()).collect(),
            log: to_log.clone(),
            log_stats: Arc::default(),
            lock_file: data_dir.lock_file(),
            disk_space: DiskSpace::new(&options.node.data_dir, parts.len()),
            files: Default::default(),
            memory,
            formation,
            started,
            tables,
            redis: Arc::new(RedisState::new(options, info.number, membership.boot, started)),
            info,
            accounts,
            refusals,
            found: Default::default(),
            mirror: crate::services::mirror::state::Mirror::new(options),
            quota_turn: tokio::sync::Mutex::default(),
            is_slow: false.into(),
            laggards: Mutex::default(),
            catch_up: Mutex::default(),
            certificates: certificates.clone(),
            map: RwLock::new(Arc::clone(control.map())),
        });
        let ((opened, openings), (done, workers_done)) = (channel(), channel());
        let spawner = WorkerSpawner {
            options,
            listeners: &listeners,
            membership: &membership,
            opener: &opener,
            disk: &disk,
            shared: &shared,
            background: &to_background,
            engine_jobs: &engine_jobs,
            phases: &phases,
            opened: &opened,
            done: &done,
        };
        let workers = spawner.spawn(parts, control, handoffs)?;
        drop((opened, done, engine_jobs)); // Now the receivers notice if a worker ends early.
        let created = await_openings(&openings, workers.len())?;
        let log_thread = LogThread {
            log,
            disk: disk.clone(),
            inbox: log_inbox,
            to_self: to_log.clone(),
            background: to_background,
            published: Arc::clone(&shared.log_stats),
            listener: LogEvents { shared, groups_created },
            log_bytes_min: options.storage.log_bytes,
            flushes_stores: options.storage.engine == EngineKind::Memory,
            segment_bytes: options.storage.segment_bytes,
            headroom: Headroom::default(),
            figures: LogFigures::default(),
        };
        let log_thread = log_thread.start().map_err(no_thread)?;
        write_creations(created, &to_log, &creation_durable)?;
        let pause = note_pause(&membership, &options.node.data_dir)?;
        note_created_groups(&mut disk, &mut membership.identity)?;
        await_serving(&phase, &workers_done, workers.len(), pause, options, &listeners)?;
        Ok(Self {
            startup_responder,
            phase,
            workers_done,
            log: to_log,
            workers,
            log_thread,
            disk_threads,
            _certificate_monitor: certificate_monitor,
            _data_dir: data_dir,
        })
    }

    /// Stops the node: hands leadership over, accepts no more connections, answers requests in flight, and ends the threads.
    /// Every acknowledged write is durable already. Blocks.
    pub fn stop(self) {
        self.phase.send_replace(Phase::HandingOver);
        self.await_workers();
        self.phase.send_replace(Phase::Stopping);
        self.await_workers();
        self.phase.send_replace(Phase::Stopped);
        join(self.startup_responder);
        for worker in self.workers {
            join(worker);
        }
        drop(self.log.send(LogInput::Stop));
        drop(self.log);
        join(self.log_thread);
        for thread in self.disk_threads {
            join(thread);
        }
        tracing::info!("stopped");
    }

    /// Waits for one signal of each worker. A worker that panics ends the process.
    fn await_workers(&self) {
        for _ in &self.workers {
            let _ = self.workers_done.recv();
        }
    }
}

/// Starts the background thread, whose operations are watched like the flushes of engines.
fn start_background(
    disk: &FileDisk,
    jobs: &EngineJobs,
    threads: &mut Vec<JoinHandle<()>>,
) -> Result<Sender<background::Job>, StartError> {
    let (sender, thread) =
        background::start(disk.clone(), jobs.watched.flushes.add()).map_err(no_thread)?;
    threads.push(thread);
    Ok(sender)
}

/// The ends for clients and for the formation of two channels: `init`, one request at a time, and the formation's status.
fn formation_channels() -> (ClientEnds, FormationEnds) {
    let (to_formation, inits) = mpsc::channel(1);
    let (status, statuses) = watch::channel(FormationStatus::default());
    ((to_formation, statuses), (inits, status))
}

fn open_disk(options: &ServerOptions) -> Result<FileDisk, StartError> {
    FileDisk::new(&options.node.data_dir).map_err(system("the data directory"))
}

/// Monitors the files of TLS, if there are any.
fn monitor_certificates(
    options: &ServerOptions,
    certificates: &Certificates,
) -> Result<Option<CertificateMonitor>, StartError> {
    if let Some(path) = &options.mirror.cert {
        crate::shell::certificates::follow_mirror(path, certificates);
    }
    let has_tls =
        options.client_tls.is_some() || options.peer_tls.is_some() || options.mirror.cert.is_some();
    has_tls.then(|| certificates.monitor()).transpose().map_err(no_thread)
}

/// Writes the creation of new groups to the log, and waits until it is durable.
fn write_creations(
    created: Vec<GroupWrite>,
    to_log: &Sender<LogInput>,
    durable: &Receiver<()>,
) -> Result<(), StartError> {
    if let Some(creation) = creation_submission(created) {
        drop(to_log.send(LogInput::Submit(creation)));
        // The log thread ends the process if the write fails.
        receive(durable)?;
    }
    Ok(())
}

/// Returns the pause before serving, and marks it in the data directory, so that the next start repeats a pause that was interrupted.
/// The mark has to be durable before the groups are recorded as created, because the node no longer counts as new from then on.
fn note_pause(membership: &Membership, data_dir: &Path) -> Result<Option<Duration>, StartError> {
    let failed = system("the data directory");
    let is_marked = data_dir.join(FOUNDER_MARKER).try_exists().map_err(&failed)?;
    let pause = membership.pause_before_serving(is_marked);
    match (pause, is_marked) {
        (Some(_), _) => files::write(data_dir, FOUNDER_MARKER, "").map_err(failed)?,
        (None, true) => files::remove(data_dir, FOUNDER_MARKER).map_err(failed)?,
        (None, false) => {}
    }
    Ok(pause)
}

/// Records that all groups were created: from now on, a group that the log does not contain is lost, not new.
fn note_created_groups(
    disk: &mut FileDisk,
    identity: &mut IdentityContent,
) -> Result<(), StartError> {
    if identity.created_groups != CreatedGroups::All {
        identity.created_groups = CreatedGroups::All;
        identity::write(disk, identity)?;
    }
    Ok(())
}

/// Waits until every worker has opened its part. Returns the groups whose creation has to be written.
fn await_openings(
    openings: &Receiver<OpenedPart>,
    workers: usize,
) -> Result<Vec<GroupWrite>, StartError> {
    let mut created = Vec::new();
    for _ in 0..workers {
        let (writes, findings) = receive(openings)??;
        created.extend(writes);
        report(&findings);
    }
    Ok(created)
}

/// Lets the workers elect, and then serve. In between it waits for one signal of each, and for the one that says that other nodes were asked
/// about recoveries. The node answers other nodes during the `pause`.
fn await_serving(
    phase: &watch::Sender<Phase>,
    done: &Receiver<()>,
    workers: usize,
    pause: Option<Duration>,
    options: &ServerOptions,
    listeners: &Listeners,
) -> Result<(), StartError> {
    phase.send_replace(Phase::Electing);
    (0..=workers).try_for_each(|_| receive(done))?;
    if let Some(pause) = pause {
        tracing::info!(
            "this node has created a new cluster, and serves after {pause:?} unless an earlier cluster calls it"
        );
        std::thread::sleep(pause);
        files::remove(&options.node.data_dir, FOUNDER_MARKER)
            .map_err(system("the data directory"))?;
    }
    phase.send_replace(Phase::Serving);
    log_addresses(listeners);
    Ok(())
}

/// The next message of a thread. A thread that ends without one has logged the reason, or panicked.
fn receive<T>(messages: &Receiver<T>) -> Result<T, StartError> {
    messages.recv().map_err(|_| system("a thread")(std::io::ErrorKind::BrokenPipe.into()))
}

fn join(thread: JoinHandle<()>) {
    if thread.join().is_err() {
        // The thread reported the panic itself.
        tracing::error!("a thread panicked");
    }
}

fn log_addresses(listeners: &Listeners) {
    tracing::info!(address = %listeners.clients.address(), "serving clients");
    if let Some(redis) = &listeners.redis {
        tracing::info!(address = %redis.address, "serving Redis clients");
    }
}

fn no_thread(error: std::io::Error) -> StartError {
    system("a thread")(error)
}
