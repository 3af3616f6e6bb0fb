//! A machine to which tests apply entries directly.

use bytes::Bytes;
use ringfort_engine::{MemoryEngine, MemoryOptions, StorageEngine};
use ringfort_raft::Configuration;
use ringfort_replica::command::{CommandIdentity, POSITION_SINGLE, PayloadBuilder};
use ringfort_replica::{
    Answer, ApplyOutput, Machine, MachineError, Replica, Reply, Submitted, Ticket,
};
use ringfort_request::{Condition, Done, Operation};
use ringfort_types::ReplicaId;
use ringfort_types::{
    Applied, Entry, FeatureLevel, GroupId, Index, Key, Monotonic, NamespaceId, ShardTime, Term,
    Version,
};

pub(crate) const GROUP: GroupId = GroupId(1);

pub(crate) struct Bench {
    pub(crate) engine: MemoryEngine,
    pub(crate) machine: Machine,
    pub(crate) now: ShardTime,
    pub(crate) index: u64,
    /// The feature level of the next entries.
    pub(crate) level: FeatureLevel,
}

pub(crate) fn engine() -> MemoryEngine {
    let mut engine = MemoryEngine::new(MemoryOptions { hash_seed: 1 });
    engine.create(GROUP).unwrap();
    engine
}

/// The state machine of a group with one replica.
pub(crate) fn machine(engine: &MemoryEngine, hash_seed: u64) -> Machine {
    let initial = Configuration::initial([ReplicaId(1)]);
    Machine::open(engine, GROUP, initial, FeatureLevel::NEWEST, hash_seed).unwrap()
}

impl Bench {
    pub(crate) fn new() -> Self {
        let engine = engine();
        let machine = machine(&engine, 1);
        Self { engine, machine, now: ShardTime(1000), index: 0, level: FeatureLevel::NEWEST }
    }

    /// Applies an entry with the commands that `fill` adds.
    pub(crate) fn entry(&mut self, fill: impl FnOnce(&mut PayloadBuilder)) -> Vec<Answer> {
        let mut payload = PayloadBuilder::new();
        fill(&mut payload);
        self.index += 1;
        let entry = Entry {
            term: Term(1),
            index: Index(self.index),
            payload: payload.finish(self.now, self.level),
        };
        let mut out = ApplyOutput::default();
        self.machine.apply(&mut self.engine, &[entry], &mut out).unwrap();
        let position = Applied { index: Index(self.index), term: Term(1) };
        assert_eq!(self.engine.applied(GROUP).unwrap(), position);
        assert_eq!(out.entries, [(position, out.answers.len())]);
        out.answers
    }

    /// How many of 1,000 equal entries the machine applies at once.
    pub(crate) fn applied_at_once(&mut self, fill: impl FnOnce(&mut PayloadBuilder)) -> usize {
        let mut payload = PayloadBuilder::new();
        fill(&mut payload);
        let payload = payload.finish(self.now, FeatureLevel::NEWEST);
        let entry =
            |n| Entry { term: Term(1), index: Index(self.index + n), payload: payload.clone() };
        let entries = Vec::from_iter((1..=1000).map(entry));
        self.machine.apply(&mut self.engine, &entries, &mut ApplyOutput::default()).unwrap()
    }

    /// Applies one command.
    pub(crate) fn command(
        &mut self,
        identity: &CommandIdentity,
        atomic: bool,
        operations: &[Operation],
    ) -> Answer {
        let mut answers = self.entry(|payload| {
            payload.operations(NamespaceId::default(), identity, atomic, operations);
        });
        assert_eq!(answers.len(), 1);
        answers.remove(0)
    }

    /// Applies one operation without identity.
    pub(crate) fn run(&mut self, operation: Operation) -> Reply {
        self.command(&CommandIdentity::None, false, &[operation]).reply
    }

    pub(crate) fn value(&mut self, key: &str) -> Option<(Version, Bytes)> {
        match self.run(Operation::Get { key: self::key(key) }) {
            Reply::Done(Done::Read(found)) => found.map(|found| (found.version, found.value)),
            other => panic!("{other:?}"),
        }
    }
}

pub(crate) fn key(text: &str) -> Key {
    Key::new(text.to_owned()).unwrap()
}

pub(crate) fn put(name: &str, value: &str) -> Operation {
    put_if(name, value, Condition::Always)
}

pub(crate) fn put_if(name: &str, value: &str, condition: Condition) -> Operation {
    Operation::Put { key: key(name), value: Bytes::from(value.to_owned()), ttl: None, condition }
}

pub(crate) fn delete(name: &str) -> Operation {
    Operation::Delete { key: key(name), condition: Condition::Always }
}

pub(crate) fn get(name: &str) -> Operation {
    Operation::Get { key: key(name) }
}

pub(crate) fn idempotent(name: &'static str) -> CommandIdentity {
    CommandIdentity::Key {
        principal: Bytes::from_static(b"ann"),
        key: Bytes::from_static(name.as_bytes()),
        position: POSITION_SINGLE,
    }
}

pub(crate) fn done_put(version: u64) -> Reply {
    Reply::Done(Done::Put(Version(version)))
}

/// Submits operations that are no step of a transaction, and that wait for locks without a limit.
pub(crate) trait Enqueue {
    fn enqueue(
        &mut self,
        engine: &dyn StorageEngine,
        now: Monotonic,
        ticket: Ticket,
        identity: &CommandIdentity,
        atomic: bool,
        operations: &[Operation],
    ) -> Result<(), MachineError>;
}

impl Enqueue for Replica {
    fn enqueue(
        &mut self,
        engine: &dyn StorageEngine,
        now: Monotonic,
        ticket: Ticket,
        identity: &CommandIdentity,
        atomic: bool,
        operations: &[Operation],
    ) -> Result<(), MachineError> {
        let (step, until) = (None, Monotonic(u64::MAX));
        self.submit(engine, now, Submitted { ticket, identity, atomic, operations, step, until })
    }
}
