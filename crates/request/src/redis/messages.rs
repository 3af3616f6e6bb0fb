//! The messages between a Redis connection and the leader of its database. Between nodes, they are protobuf messages.

use bytes::Bytes;

use super::libraries::{Library, LibraryNote, Revocation};
use super::programs::{Programs, Watched};

/// The programs that a connection has received for one database, in their order. Other nodes get the fields that `wire/mod.rs` encodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RedisRequest {
    pub database: u32,
    /// Whether the replies are encoded in RESP3 instead of RESP2.
    pub is_resp3: bool,
    /// The session under which the shard remembers the answer. A read has a random number here, by which the leader recognises a retry.
    pub session: u64,
    /// The number of the request in its session. 0: the request only reads, and has no session.
    pub sequence: u64,
    /// Without a program, the request only makes the shard forget the previous answer of the session.
    pub programs: Programs,
    /// `None`: the caller may read and write every key.
    pub grants: Option<Grants>,
    /// The longest value that a program may store.
    pub value_bytes_max: u64,
    /// The most bytes that the writes of a short program may have, and also its reply.
    pub program_bytes_max: u64,
    /// The name for which a [`RedisWait`] has woken the first program.
    pub woken_for: Option<Bytes>,
    /// The consumer group of that wait.
    pub woken_group: Option<Bytes>,
    /// Whether a program runs a script. Only the connection repeats such a request, because a script might crash each leader.
    pub has_script: bool,
    /// In a request with a script: the user for whom scripts are stored. Empty: the anonymous user.
    pub user: Bytes,
    /// Whether the sender understands [`Ending::Running`]. Otherwise no program of the request becomes long.
    pub may_be_long: bool,
    /// Whether the sender takes [`Ending::Pieces`]. Otherwise `program_bytes_max` also limits the reply of a long program.
    pub takes_pieces: bool,
    /// A request with this field has no programs.
    pub piece: Option<PieceRequest>,
    /// Asks for [`RedisAnswer::empty_databases`]. Such a request has no programs.
    pub finds_empty: bool,
    /// The programs may write, but the request has no session, and runs as a read. See [`Ending::NeedsSession`].
    pub is_trial: bool,
    /// The libraries of the functions that the programs call.
    pub libraries: Vec<Library>,
    /// Asks for [`UsedKeys::read`].
    pub reports_reads: bool,
    /// Asks for [`UsedKeys::written`].
    pub reports_writes: bool,
    pub library_note: Option<Box<LibraryNote>>,
}

impl RedisRequest {
    /// Whether the request may change something.
    #[inline]
    #[must_use]
    pub fn is_write(&self) -> bool {
        self.sequence > 0
    }

    /// The approximate memory that the request occupies, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.programs.bytes() + self.libraries.iter().map(Library::bytes).sum::<usize>()
    }
}

/// The prefixes of Ringfort keys that a caller may use.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Grants {
    #[prost(bytes = "bytes", repeated, tag = 1)]
    pub read: Vec<Bytes>,
    #[prost(bytes = "bytes", repeated, tag = 2)]
    pub write: Vec<Bytes>,
}

/// The replies to the first programs of a request. The connection sends the other programs again, as a new request.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RedisAnswer {
    /// The encoded replies, one after another.
    #[prost(bytes = "bytes", tag = 1)]
    pub replies: Bytes,
    /// The length of each reply.
    #[prost(uint32, repeated, tag = 2)]
    pub lengths: Vec<u32>,
    /// What the next program has returned instead of a reply.
    #[prost(oneof = "Ending", tags = "3, 4, 5, 7, 8, 22, 32, 33")]
    pub ending: Option<Ending>,
    /// `None`: there is nothing to report.
    #[prost(message, optional, tag = 6)]
    pub activity: Option<Activity>,
    /// Whether a quota has refused one of the programs. Its reply is `OOM`, as on a full node.
    #[prost(bool, tag = 9)]
    pub exceeds_quota: bool,
    /// Databases of the shard that store no key. The list may be incomplete.
    #[prost(uint32, repeated, tag = 20)]
    pub empty_databases: Vec<u32>,
    /// Whether a request with a session has had no effect. Is set only if all nodes understand [`RedisRequest::is_trial`].
    #[prost(bool, tag = 21)]
    pub changed_nothing: bool,
    #[prost(message, optional, boxed, tag = 23)]
    pub used_keys: Option<Box<UsedKeys>>,
    /// If the request has a [`LibraryNote`]: the leader's epoch. Otherwise 0.
    #[prost(fixed64, tag = 30)]
    pub library_epoch: u64,
    /// At least so many replicas have synced the request's writes, and all earlier writes of the shard. 0: the number is unknown.
    #[prost(uint32, tag = 31)]
    pub copies: u32,
}

/// The names of keys that a connection with tracking cannot find in its commands.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct UsedKeys {
    /// The keys that scripts have read, if `has_all_reads` is true.
    #[prost(bytes = "bytes", repeated, tag = 1)]
    pub read: Vec<Bytes>,
    #[prost(bool, tag = 2)]
    pub has_all_reads: bool,
    /// Keys that the request has changed, and that no other request of its round has written. A remembered answer lacks them.
    #[prost(bytes = "bytes", repeated, tag = 3)]
    pub written: Vec<Bytes>,
}

impl RedisAnswer {
    /// At least the length of the encoding, unless a reply has megabytes. Unlike the exact length, this takes no time for each reply.
    #[inline]
    #[must_use]
    pub fn bytes(&self) -> usize {
        const OTHER_FIELDS_BYTES_MAX: usize = 64;
        let ending = self.ending.as_ref().map_or(0, Ending::encoded_len);
        let numbers = self.lengths.len() + self.empty_databases.len();
        let keys = self.used_keys.as_ref().map_or(0, |it| 8 + prost::Message::encoded_len(it));
        OTHER_FIELDS_BYTES_MAX + self.replies.len() + 3 * numbers + ending + keys
    }
}

/// What the programs of an answer have done, for the figures and the logs of the connection's node.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Activity {
    /// How many keys the reading commands have found, and how many they have missed.
    #[prost(uint64, tag = 1)]
    pub hits: u64,
    #[prost(uint64, tag = 2)]
    pub misses: u64,
    /// The estimated time of the last program in microseconds, if that program was slow. A slow program is always the last of its answer.
    #[prost(uint64, optional, tag = 3)]
    pub slow_us: Option<u64>,
    /// If a program has begun to empty the database: the leader's Unix time at which the keys still existed, in milliseconds.
    #[prost(uint64, optional, tag = 4)]
    pub flushed_unix_ms: Option<u64>,
}

/// The result of a program that needs more work from its connection.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum Ending {
    #[prost(message, tag = 3)]
    Blocked(Blocked),
    #[prost(message, tag = 4)]
    Part(Part),
    #[prost(message, tag = 5)]
    Watched(WatchedKeys),
    /// The program is long, and has not finished. The connection sends the same request again.
    #[prost(message, tag = 7)]
    Running(()),
    #[prost(message, tag = 8)]
    Pieces(ReplyPieces),
    /// The program of a trial would write, or needs a round for another reason. The connection sends the program again with a session.
    #[prost(message, tag = 22)]
    NeedsSession(()),
    /// The program calls a function, and the leader lacks its library or has another epoch. The connection sends the library.
    #[prost(message, tag = 32)]
    NeedsLibraries(()),
    /// The program would replace or delete a library. The connection sends the program again after the revocation.
    #[prost(message, tag = 33)]
    NeedsRevocation(Revocation),
}

/// A large reply, which the connection fetches piece by piece.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ReplyPieces {
    #[prost(fixed64, tag = 1)]
    pub id: u64,
    #[prost(uint32, tag = 2)]
    pub count: u32,
}

/// Asks for one of the [`ReplyPieces`], which returns in [`RedisAnswer::replies`].
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct PieceRequest {
    #[prost(fixed64, tag = 1)]
    pub id: u64,
    /// The number of the piece, from 0. `None`: the connection has all pieces, so the leader frees them.
    #[prost(uint32, optional, tag = 2)]
    pub number: Option<u32>,
}

/// A blocking command has found nothing.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Blocked {
    #[prost(message, required, tag = 1)]
    pub wait: RedisWait,
    /// 0: the command waits without a limit.
    #[prost(uint64, tag = 2)]
    pub timeout_ms: u64,
    /// If there are any, they replace the name and the arguments of the command. `XREAD` resolves `$` in this way.
    #[prost(bytes = "bytes", repeated, tag = 3)]
    pub arguments: Vec<Bytes>,
}

/// One step of a command that is too large for one round.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Part {
    /// `None`: this was the last step.
    #[prost(bytes = "bytes", optional, tag = 1)]
    pub resume_after: Option<Bytes>,
    #[prost(enumeration = "Shape", tag = 2)]
    pub shape: i32,
    /// What the step adds to the integer, or to the length of the array.
    #[prost(uint64, tag = 3)]
    pub count: u64,
    /// The encoded elements that the step adds to the array.
    #[prost(bytes = "bytes", tag = 4)]
    pub elements: Bytes,
}

/// The reply that the parts of a command add up to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub enum Shape {
    Status = 0,
    Integer = 1,
    Array = 2,
}

/// The answer to `WATCH`.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct WatchedKeys {
    #[prost(message, repeated, tag = 1)]
    pub keys: Vec<Watched>,
}

/// A read that waits until a blocked command may succeed. It takes nothing: the connection then sends the command again.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RedisWait {
    #[prost(uint32, tag = 1)]
    pub database: u32,
    #[prost(bytes = "bytes", repeated, tag = 2)]
    pub names: Vec<Bytes>,
    /// The number of the [kind](super::keys::Kind) of collection that the command needs.
    #[prost(uint32, tag = 3)]
    pub kind: u32,
    /// With a revision, every change of a key after that revision ends the wait. Without one, each element ends one wait.
    #[prost(uint64, optional, tag = 4)]
    pub after_revision: Option<u64>,
    /// How long the command has already waited. The command that has waited longest is woken first.
    #[prost(uint64, tag = 5)]
    pub waited_ms: u64,
    /// With a consumer group, only the entries that the group has not delivered count as elements, and the loss of the group ends the wait.
    #[prost(bytes = "bytes", optional, tag = 6)]
    pub group: Option<Bytes>,
}

/// The answer to a [`RedisWait`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RedisWoken {
    /// The name of the key that has ended the wait. `None`: the time has passed.
    #[prost(bytes = "bytes", optional, tag = 1)]
    pub name: Option<Bytes>,
}
