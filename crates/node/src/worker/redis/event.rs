//! What the programs of a turn leave to the other parts of the worker.

use ringfort_replica::{MachineError, Ticket};
use ringfort_request::{Refusal, RequestResult};

use super::queue::Waiting;
use crate::worker::admission::Limit;

/// What the worker has to handle after the programs have run.
pub(super) enum Event {
    Finished(Box<Waiting>, RequestResult),
    Refused(Box<Waiting>, Limit),
    /// A node has no room for this growth.
    LacksRoom(Box<Waiting>, u64),
    /// A node has no room for this growth of the long program of this database.
    ProgramLacksRoom(u32, u64),
    /// The long program of this database has to fail.
    ProgramIsRefused(u32, Limit),
    RoundIsRefused(Ticket, Refusal),
    /// The engine has failed, and the replica must stop.
    Failed(MachineError),
}
