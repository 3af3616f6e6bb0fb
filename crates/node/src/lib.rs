//! A node as a pure core, without clock, files, sockets or threads: its workers, how it starts from its log, and its part in managing the
//! cluster.
//!
//! ```text
//!      requests        frames, durable, completions, ticks, stop
//!         │                          │ Input
//!         ▼                          ▼
//!   ┌───────────────────────── Driver ─────────────────────────┐
//!   │ Coordinator  what spans workers: batches, listings,      │
//!   │              sessions, eviction, waits                   │
//!   │ Worker       admission ▸ shard ▸ Replica (raft + machine)│
//!   │                               over one StorageEngine     │
//!   │ Member       the node's part in the catalog, on worker 0 │
//!   └───────────────────────────┬──────────────────────────────┘
//!                               │ Output
//!                               ▼
//!        frames, submissions to the log, disk operations, answers
//! ```
//!
//! A node has one log and one or more workers, and each shard belongs to one worker. None of them depends on threads: the server runs the
//! log and each driver on a thread of its own, and the simulator runs all of them in one thread.
//!
//! # A host
//!
//! A host passes in what has happened, polls once, and executes all outputs. It has sockets, disks and clocks, and makes no decisions.
//!
//! ```
//! use ringfort_node::host::Submission;
//! use ringfort_node::{Driver, Handle, Input, KeyRequest, Output, Stages, WorkerError};
//! use ringfort_request::{Context, RequestResult};
//! use ringfort_types::Monotonic;
//! # use ringfort_disk::DiskRequest;
//! # use ringfort_cluster::control::{CommandId, CommandResult, Record};
//! # use ringfort_node::host::Job;
//! # use ringfort_node::{AdmissionReport, DiskOwner, Part, Shortage, WaitId, WaitResult, WorkerMessage};
//! # use ringfort_proto::peer::{Channel, Frame};
//! # use ringfort_types::NodeNumber;
//! # trait Host {
//! #     fn send(&mut self, to: NodeNumber, channel: Channel, frame: Frame);
//! #     fn submit(&mut self, submission: Submission);
//! #     fn execute(&mut self, owner: DiskOwner, request: DiskRequest);
//! #     fn run(&mut self, job: Job);
//! #     fn answer(&mut self, waiter: Handle, result: RequestResult, stages: Stages);
//! #     fn deliver(&mut self, stream: ringfort_node::StreamId, event: ringfort_request::StreamEvent);
//! #     fn pull(&mut self, _: ringfort_node::WatchId);
//! #     fn tell(&mut self, worker: usize, message: WorkerMessage);
//! #     fn pass(&mut self, worker: usize, part: Box<Part>);
//! #     fn report(&mut self, report: AdmissionReport);
//! #     fn measure(&mut self);
//! #     fn log(&mut self, shortage: &Shortage);
//! #     fn stop(&mut self);
//! #     fn wake(&mut self, wait: WaitId, result: WaitResult);
//! #     fn ask(&mut self, node: NodeNumber, address: String);
//! #     fn probe_link(&mut self, node: NodeNumber);
//! #     fn probe_disk(&mut self);
//! #     fn introduce(&mut self, node: NodeNumber, records: Vec<Record>);
//! #     fn end(&mut self, command: CommandId, result: CommandResult);
//! #     fn show(&mut self, message: String);
//! #     fn exit(&mut self, reason: String);
//! # }
//!
//! fn turn(
//!     driver: &mut Driver,
//!     now: Monotonic,
//!     requests: Vec<(Handle, Context, KeyRequest)>,
//!     inputs: Vec<Input>,
//!     host: &mut dyn Host,
//! ) -> Result<(), WorkerError> {
//!     for (waiter, context, request) in requests {
//!         let mut waiter = Some(waiter);
//!         // Most reads are answered at once. The others keep the waiter.
//!         let result = driver.request(now, &context, request, &mut || waiter.take().unwrap());
//!         if let (Some(result), Some(waiter)) = (result, waiter) {
//!             host.answer(waiter, result, Stages::default());
//!         }
//!     }
//!     for input in inputs {
//!         driver.handle(now, input)?;
//!     }
//!     driver.poll(now);
//!     while let Some(output) = driver.poll_output() {
//!         match output {
//!             Output::Frame(to, channel, frame) => host.send(to, channel, *frame),
//!             Output::Submit(submission) => host.submit(submission),
//!             Output::Disk(owner, request) => host.execute(owner, request),
//!             Output::Job(job) => host.run(job),
//!             Output::Response { waiter, result, stages } => host.answer(waiter, result, stages),
//!             Output::Scan(stream, event) => host.deliver(stream, *event),
//!             Output::Watch(watch) => host.pull(watch),
//!             Output::ToWorker(worker, message) => host.tell(worker, message),
//!             Output::Part(worker, part) => host.pass(worker, part),
//!             Output::Admission(report) => host.report(report),
//!             Output::MeasureForEviction => host.measure(),
//!             Output::Evicting(shortage) => host.log(&shortage),
//!             Output::HandedOver => host.stop(),
//!             Output::WaitEnded(wait, result) => host.wake(wait, result),
//!             Output::ProbeAddress(node, address) => host.ask(node, address),
//!             Output::ProbeLink(node) => host.probe_link(node),
//!             Output::ProbeDisk => host.probe_disk(),
//!             Output::Introduce(node, records) => host.introduce(node, records),
//!             Output::CommandEnded(command, result) => host.end(command, result),
//!             Output::Message(message) | Output::CatalogError(message) => host.show(message),
//!             Output::Stop(reason) => host.exit(reason),
//!         }
//!     }
//!     Ok(())
//! }
//! ```
//!
//! # Invariants
//!
//! - Each request is answered exactly once: with its result, at its deadline, or when its replica is closed.
//! - An answer that depends on durability is sent only after the log has reported its submission durable.
//! - A closed shard answers every request with `unavailable`. All other shards are served.
//! - A replica that transfers its leadership accepts no further requests for its shard. It first answers its proposed writes and its
//!   waiting reads, and its transactions begin again at the next leader.
//! - No input from a client or another node causes a panic. A broken invariant of the node itself ends the process.
//!
//! # Load
//!
//! - **Bounded queues.** Every queue has a limit of its own, or is limited by the requests and disk operations in progress. A request that
//!   cannot be admitted is refused early, with a true outcome.
//! - **Memory.** Values that were read count like values to be written until the client has received them, except those below 16 KiB.
//!   The bytes that wait for another node are limited for each node.
//! - **Size.** Every admitted request fits into one message to other nodes, and into their logs, whatever the size of their segments.
//! - **Turns.** A turn applies a limited part of the committed entries. Groups that it did not reach come first in the next turn.
//! - **Disk space.** A write may grow a shard only if the leader's disk and those of a quorum have space, and only while the log gets new
//!   segments. Without them puts are refused, and before the last space is used, every request that would wait for it.
//! - **Room.** A replica moves only to a node that has the memory and the disk space for it. A node with a full disk hands its
//!   leaderships to nodes with space. The limits for clients never refuse a proposal to the catalog.
//! - **Snapshots** are sent at a limited rate, one after the other, and only to nodes that respond. For a node that is down, a leader keeps
//!   neither a snapshot nor the log that would follow it.
//! - **Elections.** A request for a shard without a leader waits as long as an election may take. After that, such requests are refused at
//!   once.

mod batching;
mod bulk;
mod catch_up;
mod checkpoint;
mod clocks;
mod conversion;
mod coordinator;
mod downtime;
mod driver;
mod eviction;
mod forward;
mod guard;
mod handle;
mod heartbeats;
mod laggards;
mod large_window;
mod limits;
pub mod lineage;
mod listing;
mod long_log;
mod member;
mod member_input;
mod open;
mod outbox;
mod pace;
mod page_shape;
mod pending;
mod readiness;
mod reclaim;
pub mod recovery;
pub mod report;
mod resend;
mod snapshot_rate;
mod spills;
mod worker;

pub use catch_up::{CatchUp, PeerReports};
pub use conversion::{
    ConversionError, EngineFiles, ExclusiveEngine, Progress as ConversionProgress, convert_stores,
};
pub use coordinator::{
    CoordinatorMessage, KeyRequest, Layout, Part, ScanInput, ScanStats, Shortage, TxnStats, Wait,
    WaitId, WaitResult, Waited, WatchId, WatchStats,
};
pub use driver::{Connection, DiskOwner, Driver, Input, Output, WorkerMessage};
pub use eviction::{EvictionState, EvictionSurvey, Room};
pub use forward::{ForwardConfig, ForwardRequest, ForwardStats, Forwarded, Forwarder, Returned};
pub use guard::{NodeGuard, NodeGuards};
pub use handle::{Handle, PartId, Waiter};
pub use laggards::Laggards;
pub use limits::{WORKERS_MAX, WorkerLimits};
pub use member::{Member, MemberEffect};
pub use member_input::MemberInput;
pub use open::{
    CREATION_SOURCE, OpenError, OpenOptions, Opened, WorkerPart, creation_submission,
    expected_groups, open, split_by_worker,
};
pub use outbox::UnsentReason;
pub use pace::Pacing;
pub use readiness::Routes;
pub use ringfort_proto::StreamId;
pub use ringfort_replica::QueueFigures;
pub use ringfort_request::Stages;

pub use ringfort_replica::{ProgramPhase, ProgramRecord, Tally};
pub use worker::admission::{
    AdmissionReport, Budgets, Fullness, FullnessMonitor, Holdings, Measurement, Memory,
    MemoryReport, MemoryShare, Space, log_takes, log_target, memory_remedy, room_of,
};
pub use worker::maintenance::queues::LedQueues;
pub use worker::maintenance::stream_space::StreamSpace;
pub use worker::{
    HistoryLimits, LifecycleError, LongProgram, Reach, RoundStats, ShardLead, ShardSummary, Stores,
    Worker, WorkerConfig, WorkerError, WorkerStats, WorkerView,
};

/// What a host runs next to the workers: the log, and the engines that it creates for them.
pub mod host {
    pub use ringfort_engine::{
        EngineError, EngineStats, Job, JobDone, JobLane, MemoryEngine, MemoryOptions,
        SharedTableStats, StorageEngine, TableEngine, TableError, TableOptions, TableStore,
        TablesId,
    };
    pub use ringfort_log::{
        FileLog, GroupWrite, Headroom, LogError, LogEvent, LogOptions, LogStats, SourceId,
        Submission, SubmissionId, inspect as inspect_log, reopen,
    };
    pub use ringfort_placement::{
        Capacity, MemberState, Replica, ReplicationFactor, Role as ReplicaRole, ShardPlacement,
        Zone,
    };
    pub use ringfort_raft::{Counters, Guards, LeaderHint, Reads, Role, Settings, Status};
}
