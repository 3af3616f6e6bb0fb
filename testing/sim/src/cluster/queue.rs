//! The event queue, ordered by time, then by insertion.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use ringfort_disk::{DiskCompletion, Lane};
use ringfort_engine::{Job, JobDone};
use ringfort_node::MemberInput;

use super::clients::Wake;
use super::clones::Cloning;
use super::faults::{Fault, Undo};
use super::network::{Arrival, LinkId};
use super::node::{ClientRequest, Reply, Thread};
use super::operator::Act;
use super::outages::Outage;

/// An event. Events in a process name its boot and are ignored after it has ended.
#[derive(Debug)]
pub(super) enum Event {
    /// A thread takes a turn.
    Turn {
        node: usize,
        boot: u64,
        thread: Thread,
    },
    /// A worker's timer fires.
    Tick {
        node: usize,
        boot: u64,
    },
    /// The log's timer fires, or a worker's alarm rings.
    Timer {
        node: usize,
        boot: u64,
    },
    /// The operation at the head of a disk lane completes.
    Disk {
        node: usize,
        boot: u64,
        lane: Lane,
    },
    /// A job of a worker's engine runs.
    Job {
        node: usize,
        boot: u64,
        worker: usize,
        job: Job,
    },
    /// The result of a job is delivered.
    JobDone {
        node: usize,
        boot: u64,
        worker: usize,
        done: JobDone,
    },
    /// A delayed disk completion is delivered.
    Late {
        node: usize,
        boot: u64,
        lane: Lane,
        completion: DiskCompletion,
    },
    /// A probe of a link or of the disk ends.
    Probed {
        node: usize,
        boot: u64,
        result: MemberInput,
    },
    /// A frame arrives at its node.
    Arrive(Arrival),
    /// A connection between two nodes is attempted.
    Connect(LinkId),
    /// A client's request arrives at a node.
    Request {
        node: usize,
        inbound: ClientRequest,
    },
    /// An answer arrives at its client.
    Reply {
        client: usize,
        request: u64,
        reply: Reply,
    },
    /// A client notices that its connection is broken. `sent` is true if it had already sent the request.
    Broken {
        client: usize,
        request: u64,
        sent: bool,
    },
    /// A client acts on its own timer.
    Client {
        client: usize,
        wake: Wake,
    },
    /// A watcher acts.
    Watcher(usize),
    /// A process starts.
    Start {
        node: usize,
    },
    /// A fault begins.
    Fault(Fault),
    /// A fault ends.
    Undo(Undo),
    /// The replicas are compared.
    Check,
    Operator(Act),
    /// The timer of the outages.
    Outage(Outage),
    /// The timer of the clones.
    Cloning(Cloning),
}

impl Event {
    /// A number for the trace hash.
    pub(super) fn mark(&self) -> u64 {
        match self {
            Self::Turn { node, thread, .. } => mark(1, *node, thread.number()),
            Self::Tick { node, .. } => mark(2, *node, 0),
            Self::Timer { node, .. } => mark(3, *node, 0),
            Self::Disk { node, lane, .. } => mark(4, *node, usize::from(*lane == Lane::Log)),
            Self::Job { node, worker, .. } => mark(17, *node, *worker),
            Self::JobDone { node, worker, .. } => mark(18, *node, *worker),
            Self::Arrive(arrival) => mark(5, arrival.link.0, arrival.bytes.len()),
            Self::Connect(link) => mark(6, link.0, 0),
            Self::Request { node, inbound } => mark(7, *node, inbound.client),
            Self::Reply { client, .. } => mark(8, *client, 0),
            Self::Broken { client, sent, .. } => mark(9, *client, usize::from(*sent)),
            Self::Client { client, .. } => mark(10, *client, 0),
            Self::Start { node } => mark(11, *node, 0),
            Self::Fault(fault) => mark(12, *fault as usize, 0),
            Self::Undo(_) => mark(13, 0, 0),
            Self::Probed { node, .. } => mark(20, *node, 0),
            Self::Check => mark(14, 0, 0),
            Self::Operator(_) => mark(16, 0, 0),
            Self::Outage(_) => mark(19, 0, 0),
            Self::Watcher(watcher) => mark(51, *watcher, 0),
            Self::Cloning(_) => mark(50, 0, 0),
            Self::Late { node, lane, .. } => mark(15, *node, usize::from(*lane == Lane::Log)),
        }
    }
}

fn mark(kind: u64, one: usize, other: usize) -> u64 {
    kind << 56 | (one as u64) << 32 | other as u64
}

/// The time, the insertion count, and the event's slot, in the order of comparison.
type Entry = (u64, u64, usize);

/// The queue. Events are large, so they stay in their slots while the heap moves.
#[derive(Debug, Default)]
pub(super) struct Queue {
    heap: BinaryHeap<Reverse<Entry>>,
    events: Vec<Option<Event>>,
    free: Vec<usize>,
    count: u64,
}

impl Queue {
    pub(super) fn push(&mut self, at: u64, event: Event) {
        self.count += 1;
        let place = self.free.pop().unwrap_or_else(|| {
            self.events.push(None);
            self.events.len() - 1
        });
        self.events[place] = Some(event);
        self.heap.push(Reverse((at, self.count, place)));
    }

    pub(super) fn peek(&self) -> Option<(u64, &Event)> {
        let Reverse((at, _, place)) = self.heap.peek()?;
        self.events[*place].as_ref().map(|event| (*at, event))
    }

    /// Takes the next event.
    pub(super) fn pop(&mut self) -> Option<(u64, Event)> {
        let Reverse((at, _, place)) = self.heap.pop()?;
        self.free.push(place);
        self.events[place].take().map(|event| (at, event))
    }
}
