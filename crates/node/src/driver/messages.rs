//! What passes between a driver and its host.

use std::sync::Arc;

use ringfort_cluster::control::{
    ClusterMap, CommandId, CommandResult, GroupReport, MembershipChange, Record,
};
use ringfort_cluster::{Distances, Relays, SlowNodes, Vitals};
use ringfort_disk::{DiskCompletion, DiskRequest};
use ringfort_engine::{Job, JobDone};
use ringfort_log::{Headroom, SourceId, Submission, SubmissionId};
use ringfort_proto::StreamId;
use ringfort_proto::peer::{Channel, Frame};
use ringfort_request::{RequestResult, Stages, StreamEvent};
use ringfort_types::{Epoch, GroupId, NodeNumber};

use crate::coordinator::{
    CoordinatorMessage, Effect, Part, ScanInput, Shortage, WaitId, WaitResult, WatchId,
};
use crate::handle::{Handle, PartId};
use crate::member_input::MemberInput;
use crate::outbox::UnsentReason;
use crate::worker::admission::{AdmissionReport, Measurement};
use crate::worker::maintenance::stream_space::StreamSpace;

/// The inputs of a driver, besides the requests of clients: see [`Driver::request`](crate::Driver::request).
#[derive(Debug)]
pub enum Input {
    /// Another node sent a frame for this worker.
    Frame { from: NodeNumber, frame: Box<Frame> },
    /// No connection accepted a frame.
    Unsent {
        /// The node to which the frame was addressed.
        to: NodeNumber,
        channel: Channel,
        frame: Box<Frame>,
        why: UnsentReason,
    },
    /// A connection with another node changed.
    Connection(NodeNumber, Connection),
    /// This many bytes are waiting to be sent on the consensus connection to this node.
    Backlog(NodeNumber, usize),
    /// This submission and all earlier ones from the same source are durable.
    Durable(SourceId, SubmissionId),
    /// The log needs these stores flushed so that it can be compacted.
    CompactionNeeded(Arc<[GroupId]>),
    /// How much more the log can be written.
    Headroom(Headroom),
    /// Files that the node needs are gone. The host sends this to every worker.
    FilesLost,
    /// A disk operation has completed.
    Disk(DiskOwner, DiskCompletion),
    /// A job of the worker has ended.
    Job(JobDone),
    /// Another worker of this node sent a message.
    FromWorker(WorkerMessage),
    /// The response to a part of a request that this worker has split.
    PartResult(PartId, RequestResult),
    /// Credit for a scan that was opened with [`Driver::open_scan`](crate::Driver::open_scan), or its cancellation.
    Scan(StreamId, ScanInput),
    /// Something for the node's member of the catalog.
    Member(MemberInput),
    /// The wall clock, in milliseconds of Unix time. The host reads that clock before each turn and after the turn's other inputs, so that the
    /// driver notices a pause of the machine before it logs anything that arrived after the pause.
    WallClock(u64),
    /// The disk and the memory were measured. The host sends this about every 500 ms, and gets an [`Output::Admission`].
    Measured(Measurement),
    /// Begins the surveys of streams that are due, with the space of the node's other workers. A host that shows them sends this about every 500 ms.
    SurveyStreams { elsewhere: StreamSpace },
    /// For the first worker: from now on the node evicts keys when it is short of room.
    StartEviction,
    /// The answer to [`Output::MeasureForEviction`]. `None`: the disk has a fault that eviction does not mend.
    MeasuredForEviction(Option<Measurement>),
    /// Time has passed. The host sends this about every 20 ms.
    Tick,
    /// Transfer all leaderships to these nodes, which can be reached. A transfer may fail, so a host that stops repeats this in each turn
    /// until it gets [`Output::HandedOver`].
    HandOver(Vec<NodeNumber>),
    /// The node is about to stop. Other nodes learn this, and transfer no leadership back to it.
    Stop,
}

/// A change of a connection with another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Connection {
    /// The connection was established.
    Up,
    /// A connection for requests or answers broke: what was sent on it may be lost.
    RequestsDown,
    /// No connection for requests could be established: no request for the node has left this one.
    RequestsUnreached,
    /// The connection for consensus broke.
    ConsensusDown,
    /// The connection for snapshots and large appends broke.
    SnapshotsDown,
}

/// The owner of a disk operation. Each owner has its own operation ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskOwner {
    Worker,
    /// The file with this node's copy of the catalog.
    CatalogFile,
}

/// A message from one worker of a node to another. Hosts pass these between threads.
#[derive(Clone, Debug)]
pub enum WorkerMessage {
    /// A newer map of the cluster.
    Map(Arc<ClusterMap>),
    /// A membership change of a shard that this worker owns.
    ChangeMembers(MembershipChange),
    /// A request for the reports of the worker's groups, and for its vitals.
    ReportRequest,
    /// The reports, for the first worker.
    Reports(Vec<(GroupId, Option<GroupReport>)>),
    /// What the worker with this number has measured, for the first worker.
    Vitals(usize, Vitals),
    /// The relays have changed. The host of each worker dials through them from now on.
    Relays(Relays),
    /// The slow nodes have changed.
    SlowNodes(SlowNodes),
    /// The distances to other zones have changed.
    Distances(Distances),
    /// Another node routed a request by a shard map of this epoch.
    PeerEpoch(NodeNumber, Epoch),
    /// A message between coordinators.
    Coordinator(CoordinatorMessage),
}

/// What the host has to do.
#[derive(Debug)]
pub enum Output {
    /// Send this frame to another node. If no connection accepts it, it comes back as [`Input::Unsent`].
    Frame(NodeNumber, Channel, Box<Frame>),
    /// Pass this to the log, in the order of the outputs.
    Submit(Submission),
    /// Execute this in the background, each owner's operations in order.
    Disk(DiskOwner, DiskRequest),
    /// Run this job of the worker on a thread that may wait for the disk, and pass back its result.
    Job(Job),
    /// Answer a request that was accepted by [`Driver::request`](crate::Driver::request), or a part of one: see [`Waiter::part`](crate::Waiter::part).
    Response {
        /// The host's handle for the request.
        waiter: Handle,
        result: RequestResult,
        /// How long the request spent in each stage.
        stages: Stages,
    },
    /// Pass this to the reader of a scan. Nothing follows the last item or an end.
    Scan(StreamId, Box<StreamEvent>),
    /// The watch has more to deliver. Call [`Driver::pull_watch`](crate::Driver::pull_watch) again.
    Watch(WatchId),
    /// Pass this to a worker of this node, which may be this one, as [`Input::FromWorker`].
    ToWorker(usize, WorkerMessage),
    /// Pass this to [`Driver::handle_part`](crate::Driver::handle_part) of another worker of this node.
    Part(usize, Box<Part>),
    /// Show the operator what the worker has refused, and tell the log whether the disk is short.
    Admission(AdmissionReport),
    /// Measure the disk and the memory now, and answer with [`Input::MeasuredForEviction`].
    MeasureForEviction,
    /// Show the operator that keys are evicted.
    Evicting(Box<Shortage>),
    /// This worker leads no group that one of the nodes of [`Input::HandOver`] could lead.
    HandedOver,
    /// A wait that was begun with [`Driver::wait`](crate::Driver::wait) has ended.
    WaitEnded(WaitId, WaitResult),
    /// Connect to this address, find out the boot id of the node that answers there, and answer with [`MemberInput::Probed`].
    ProbeAddress(NodeNumber, String),
    /// Dial this node directly, and answer with [`MemberInput::LinkProbed`] in bounded time.
    ProbeLink(NodeNumber),
    /// Write and sync a block, read it past the cache, and answer with [`MemberInput::DiskProbed`] when that has succeeded.
    ProbeDisk,
    /// Send these records to a node, at its address in the map, as [`MemberInput::Introduction`]. They may be lost.
    Introduce(NodeNumber, Vec<Record>),
    /// Show this to the operator.
    Message(String),
    /// A command that was submitted with [`Driver::submit`](crate::Driver::submit) has ended.
    CommandEnded(CommandId, CommandResult),
    /// Show this to the operator: another node sent invalid catalog records.
    CatalogError(String),
    /// End the process, and give the operator this reason.
    Stop(String),
}

impl From<Effect> for Output {
    fn from(effect: Effect) -> Self {
        match effect {
            Effect::Part(worker, part) => Self::Part(worker, part),
            // The stages were reported with the parts.
            Effect::Response(waiter, result) => {
                Self::Response { waiter, result, stages: Stages::default() }
            }
            Effect::ToWorker(worker, message) => {
                Self::ToWorker(worker, WorkerMessage::Coordinator(message))
            }
            Effect::Scan(id, event) => Self::Scan(id, event),
            Effect::Watch(id) => Self::Watch(id),
            Effect::Measure => Self::MeasureForEviction,
            Effect::Evicting(shortage) => Self::Evicting(shortage),
            Effect::WaitEnded(id, result) => Self::WaitEnded(id, result),
        }
    }
}
