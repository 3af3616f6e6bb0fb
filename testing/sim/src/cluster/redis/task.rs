//! What the clients do. Counters and the log only grow, so each reply shows its place in the order of all commands.

use std::time::Duration;

use bytes::Bytes;
use ringfort_node::KeyRequest;
use ringfort_request::redis::keys;
use ringfort_request::{Batch, Condition, DeleteRange, Identity, Operation, Step, Write};
use ringfort_sim_random::Random;
use ringfort_types::Key;

use super::{edits, functions};

/// The length of an id in the log.
pub(super) const ID_BYTES: usize = 6;
/// How many equal elements a [`Task::Cache`] pushes.
pub(super) const GROUP: usize = 4;
/// Creates the consumer group of the stream `work`, unless the group exists.
pub(super) const CREATE_GROUP: &str =
    r#"EVAL "redis.pcall('xgroup', 'create', 'work', 'g', 0, 'mkstream')" 0"#;
/// The hash whose only field expires.
pub(in crate::cluster) const FIELD_LEASES: &str = "leases";
/// The two names of the key that moves.
const PLACES: [&str; 2] = ["here", "there"];

/// A client that only reads never waits for a write, so it keeps asking a leader that is cut off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Writer,
    Reader,
    Mover,
    MovesReader,
    Editor,
    Producer,
    /// Pushes at the same moments as the other clients of this role, so that their requests can share a series.
    Pusher,
    Consumer,
    /// A consumer of a consumer group.
    Worker,
    /// Blocks without a timeout for a push that comes only once, so a lost wake-up stops this client for ever.
    Sleeper,
    Killer,
    /// Replaces the library of functions.
    Loader,
    Caller,
    /// Calls functions in the other database.
    MovesCaller,
    /// Sends native requests instead of Redis commands.
    Native,
}

impl Role {
    pub(super) const CLIENTS: [Self; 27] = [
        Self::Writer,
        Self::Writer,
        Self::Writer,
        Self::Reader,
        Self::Reader,
        Self::Reader,
        Self::Mover,
        Self::MovesReader,
        Self::Editor,
        Self::Editor,
        Self::Producer,
        Self::Consumer,
        Self::Consumer,
        Self::Worker,
        Self::Worker,
        Self::Sleeper,
        Self::Killer,
        Self::Native,
        Self::Native,
        Self::Native,
        Self::Pusher,
        Self::Pusher,
        Self::Pusher,
        Self::Pusher,
        Self::Loader,
        Self::Caller,
        Self::MovesCaller,
    ];

    pub(super) fn sees_moves(self) -> bool {
        matches!(self, Self::Mover | Self::MovesReader | Self::MovesCaller)
    }

    /// Chooses a pipeline. The last pipeline of a writer reads all that the writer has appended.
    pub(super) fn choose(self, random: &mut Random, is_last: bool) -> Vec<Task> {
        use Task as T;
        let (moving, ms) = (T::Move(random.index(2)), random.between(5, 200));
        let lease = if ms % 2 == 0 { T::Lease(ms) } else { T::FieldLease(ms) };
        let list = random.index(3);
        // Only an eviction or a native write ends the longest time to live.
        let cache = T::Cache(list, [20, 200, 800, 600_000][random.index(4)]);
        let choices: &[Task] = match self {
            Self::Writer if is_last => return vec![T::Append, T::ReadLog],
            Self::Writer => {
                &[T::Count, T::CountWatched, T::CountPair, T::Append, T::ReadLog, T::Ghost, lease]
            }
            Self::Reader => &[T::ReadCount, T::ReadPair, T::ReadLease, T::ReadFieldLease, T::Look],
            Self::Mover => &[moving, T::ReadSize],
            Self::MovesReader => &[T::ReadSize],
            Self::Editor => &[T::Edit, T::Edit, T::Look, cache],
            Self::Producer => return vec![T::Push, T::Enqueue],
            Self::Pusher => return vec![T::Push],
            Self::Consumer => return vec![T::Pop],
            Self::Worker => return vec![T::Take],
            Self::Sleeper => return vec![T::Sleep],
            Self::Killer => return vec![T::Kill],
            Self::Loader => return vec![T::Load],
            Self::Caller => &[T::CallCount, T::CallVersion, T::ReadCount],
            Self::MovesCaller => &[T::CallVersion],
            Self::Native if random.one_in(16) => &[T::Overwrite(list), T::DeleteRange],
            Self::Native => &[T::Count, T::CountPair, moving],
        };
        let count = if self == Self::Native { 1 } else { random.between(1, 3) };
        (0..count).map(|_| choices[random.index(choices.len())]).collect()
    }
}

/// A few commands whose replies are checked together.
#[derive(Clone, Copy, Debug)]
pub(super) enum Task {
    Count,
    /// Increments the counter unless it has changed since it was read.
    CountWatched,
    ReadCount,
    /// Increments two counters atomically.
    CountPair,
    ReadPair,
    Append,
    ReadLog,
    /// Watches a key, which is then created and removed.
    Ghost,
    /// Sets a key that expires after so many milliseconds, unless it exists.
    Lease(u64),
    ReadLease,
    /// The same with a field of the hash [`FIELD_LEASES`].
    FieldLease(u64),
    ReadFieldLease,
    /// Moves a key to the place with this number, and counts the move.
    Move(usize),
    ReadSize,
    /// See [`edits`].
    Edit,
    Look,
    /// Pushes a group to the list with this number, and reads the list. A new list expires after so many milliseconds.
    Cache(usize, u64),
    /// Replaces such a list by a string. Only native clients do that.
    Overwrite(usize),
    /// Deletes all collections that have a time to live. Only native clients do that.
    DeleteRange,
    Push,
    Pop,
    /// Adds an entry to the stream `work`, and reads one through its consumer group.
    Enqueue,
    Take,
    /// Waits for an element of a new key.
    Sleep,
    /// Adds the element for the [`Self::Sleep`] with this id.
    Wake(u64),
    /// Stops whichever long program holds the database.
    Kill,
    /// Loads a version of the [`functions`], whose number is the id of the task.
    Load,
    CallVersion,
    CallCount,
}

impl Task {
    /// The inline commands, separated by semicolons. The last one returns the id, so that a reply to another task is noticed.
    pub(super) fn commands(self, id: u64) -> String {
        let commands = match self {
            Self::Count => "INCR count".into(),
            Self::CountWatched => "WATCH count;GET count;MULTI;INCR count;EXEC".into(),
            Self::ReadCount => "GET count".into(),
            Self::CountPair => "MULTI;INCR left;INCR right;EXEC".into(),
            Self::ReadPair => "MULTI;GET left;GET right;EXEC".into(),
            Self::Append => format!("APPEND log {id:0ID_BYTES$}"),
            Self::ReadLog => "GET log".into(),
            // `SELECT` waits for the earlier replies, so the block runs in a later round.
            Self::Ghost => {
                format!("WATCH g{id};SET g{id} 1;DEL g{id};SELECT 0;MULTI;GET count;EXEC")
            }
            Self::Lease(ms) => format!("MULTI;SET lease {id} NX PX {ms};GET lease;EXEC"),
            Self::ReadLease => "GET lease".into(),
            Self::FieldLease(ms) => format!(
                "MULTI;HSETEX {FIELD_LEASES} FNX PX {ms} FIELDS 1 f {id};HLEN {FIELD_LEASES};HGET {FIELD_LEASES} f;EXEC"
            ),
            Self::ReadFieldLease => format!("MULTI;HLEN {FIELD_LEASES};HGET {FIELD_LEASES} f;EXEC"),
            Self::Move(to) => {
                format!("MULTI;DEL {};SET {} 1;INCR moves;EXEC", PLACES[1 - to], PLACES[to])
            }
            Self::ReadSize => "MULTI;DBSIZE;GET moves;EXEC".into(),
            Self::Edit => edits::sent_edit(id),
            Self::Look => edits::sent_look(id),
            Self::Kill => "SCRIPT KILL".into(),
            Self::Load => functions::sent_load(id),
            Self::CallVersion => functions::CALL_VERSION.into(),
            Self::CallCount => functions::CALL_COUNT.into(),
            Self::Cache(list, ms) => {
                let (key, group) = (format!("v{list}"), format!(" {id:020}").repeat(GROUP));
                let push = format!("RPUSH {key}{group};LTRIM {key} -{} -1", 6 * GROUP);
                format!("MULTI;{push};PEXPIRE {key} {ms} NX;LRANGE {key} 0 -1;EXEC")
            }
            Self::Push => format!("RPUSH jobs {id}"),
            Self::Pop => format!("BLPOP nothing jobs 0.{}", 1 + id % 9),
            Self::Enqueue => format!("XADD work * job {id}"),
            Self::Take => format!(
                "{CREATE_GROUP};XREADGROUP GROUP g c{} COUNT 2 BLOCK {}00 STREAMS work >",
                id % 2,
                1 + id % 9
            ),
            Self::Sleep => match id % 4 {
                0 => format!("BRPOP w{id} 0"),
                1 => format!("BZPOPMIN w{id} 0"),
                2 => format!(
                    "XGROUP CREATE w{id} g 0 MKSTREAM;XREADGROUP GROUP g c BLOCK 0 STREAMS w{id} >;DEL w{id}"
                ),
                _ => format!("XREAD BLOCK 0 STREAMS w{id} 0;DEL w{id}"),
            },
            Self::Wake(id) => match id % 4 {
                0 => format!("RPUSH w{id} 1"),
                1 => format!("ZADD w{id} 1 1"),
                _ => format!("XADD w{id} * 1 1"),
            },
            Self::Overwrite(_) | Self::DeleteRange => unreachable!("{self:?} is a native task"),
        };
        format!("{commands};ECHO {id}")
    }

    /// The counter that the task increments.
    pub(super) fn counter(self) -> Option<&'static str> {
        match self {
            Self::Count | Self::CountWatched | Self::CallCount => Some("count"),
            Self::CountPair => Some("pair"),
            Self::Move(_) => Some("moves"),
            Self::Append => Some("log"),
            Self::Edit => Some("order"),
            _ => None,
        }
    }

    /// The same task for a native client. The first operation is the increment, and transactions also write a key of the other database.
    pub(super) fn native_request(self, moves_database: u32) -> KeyRequest {
        let operations = match self {
            Self::CountPair => {
                // The key has the shard of the database, but is no Redis key, so the size of the database stays.
                let other = [keys::tag(moves_database), b"other".into()].concat();
                let other = Key::new(other).expect("the name is short");
                vec![count(key(0, "left")), count(key(0, "right")), put(other)]
            }
            Self::Move(to) => vec![
                count(key(moves_database, "moves")),
                put(key(moves_database, PLACES[to])),
                Operation::Delete {
                    key: key(moves_database, PLACES[1 - to]),
                    condition: Condition::Always,
                },
                put(key(0, "other")),
            ],
            Self::Overwrite(list) => {
                return write(Operation::Put {
                    key: key(0, &format!("v{list}")),
                    value: "1".into(),
                    ttl: Some(Duration::from_millis(100)),
                    condition: Condition::Always,
                });
            }
            Self::DeleteRange => return delete_range(0, "v"),
            _ => return write(count(key(0, "count"))),
        };
        txn(operations)
    }
}

pub(super) fn key(database: u32, name: &str) -> Key {
    Key::new(keys::key(database, name.as_bytes()).to_vec()).expect("the name is short")
}

pub(super) fn count(key: Key) -> Operation {
    Operation::Increment { key, step: Step::by(1), ttl: None, condition: Condition::Always }
}

pub(super) fn put(key: Key) -> Operation {
    Operation::Put { key, value: "1".into(), ttl: None, condition: Condition::Always }
}

pub(super) fn write(operation: Operation) -> KeyRequest {
    KeyRequest::Write(Write { operation, identity: Identity::None })
}

pub(super) fn txn(operations: Vec<Operation>) -> KeyRequest {
    KeyRequest::Txn(Batch { operations, atomic: true, identity: Identity::None })
}

pub(super) fn delete_range(database: u32, prefix: &str) -> KeyRequest {
    KeyRequest::DeleteRange(DeleteRange {
        prefix: keys::key(database, prefix.as_bytes()),
        start: Bytes::new(),
        end: None,
        keys_max: 100,
        dry_run: false,
        identity: Identity::None,
    })
}
