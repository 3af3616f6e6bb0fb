//! The messages between a Redis connection and the leader of its database. Other nodes get them as they are.

use bytes::Bytes;

/// The programs that a connection has received for one database, in their order.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RedisRequest {
    #[prost(uint32, tag = 1)]
    pub database: u32,
    /// Whether the replies are encoded in RESP3 instead of RESP2.
    #[prost(bool, tag = 2)]
    pub is_resp3: bool,
    /// The session under which the shard remembers the answer. A read has a random number here, by which the leader recognises a retry.
    #[prost(fixed64, tag = 3)]
    pub session: u64,
    /// The number of the request in its session. 0: the request only reads, and has no session.
    #[prost(uint64, tag = 4)]
    pub sequence: u64,
    /// Without a program, the request only makes the shard forget the previous answer of the session.
    #[prost(message, repeated, tag = 5)]
    pub programs: Vec<Program>,
    /// `None`: the caller may read and write every key.
    #[prost(message, optional, tag = 6)]
    pub grants: Option<Grants>,
    /// The longest value that a program may store.
    #[prost(uint64, tag = 7)]
    pub value_bytes_max: u64,
    /// The most bytes that the writes of a short program may have, and also its reply.
    #[prost(uint64, tag = 8)]
    pub program_bytes_max: u64,
    /// The name for which a [`RedisWait`] has woken the first program.
    #[prost(bytes = "bytes", optional, tag = 9)]
    pub woken_for: Option<Bytes>,
    /// The consumer group of that wait.
    #[prost(bytes = "bytes", optional, tag = 15)]
    pub woken_group: Option<Bytes>,
    /// Whether a program runs a script. Only the connection repeats such a request, because a script might crash each leader.
    #[prost(bool, tag = 10)]
    pub has_script: bool,
    /// In a request with a script: the user for whom scripts are stored. Empty: the anonymous user.
    #[prost(bytes = "bytes", tag = 11)]
    pub user: Bytes,
    /// Whether the sender understands [`Ending::Running`]. Otherwise no program of the request becomes long.
    #[prost(bool, tag = 12)]
    pub may_be_long: bool,
    /// Whether the sender takes [`Ending::Pieces`]. Otherwise `program_bytes_max` also limits the reply of a long program.
    #[prost(bool, tag = 13)]
    pub takes_pieces: bool,
    /// A request with this field has no programs.
    #[prost(message, optional, tag = 14)]
    pub piece: Option<PieceRequest>,
    /// Asks for [`RedisAnswer::empty_databases`]. Such a request has no programs.
    #[prost(bool, tag = 20)]
    pub finds_empty: bool,
}

impl RedisRequest {
    /// Whether the request may change something.
    #[must_use]
    pub fn is_write(&self) -> bool {
        self.sequence > 0
    }

    /// The approximate memory that the request occupies, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.programs.iter().map(Program::bytes).sum()
    }
}

/// One command, one script or one `MULTI` block. A program is atomic.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Program {
    /// Exactly one call, unless the program is a block.
    #[prost(message, repeated, tag = 1)]
    pub calls: Vec<Call>,
    /// Whether the program is a `MULTI` block.
    #[prost(bool, tag = 2)]
    pub is_block: bool,
    /// The block runs only if none of these keys has changed.
    #[prost(message, repeated, tag = 3)]
    pub watched: Vec<Watched>,
    /// For a command that works in steps: the name after which this step begins.
    #[prost(bytes = "bytes", optional, tag = 4)]
    pub resume_after: Option<Bytes>,
    /// Whether the command must not work in steps, because the connection cannot hold the sum of their replies.
    #[prost(bool, tag = 5)]
    pub is_whole: bool,
    /// Whether `DBSIZE` replies with three numbers: the keys, those with a time to live, and the average of those times in milliseconds.
    #[prost(bool, tag = 6)]
    pub counts_deadlines: bool,
}

impl Program {
    /// The approximate memory that the program occupies, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let watched = self.watched.iter().map(|key| size_of::<Watched>() + key.name.len());
        self.calls.iter().map(Call::bytes).chain(watched).sum()
    }
}

/// One command with its arguments.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Call {
    /// The name of the command, and then its arguments.
    #[prost(bytes = "bytes", repeated, tag = 1)]
    pub arguments: Vec<Bytes>,
    /// The encoded reply, if the connection's node has answered this command of a block.
    #[prost(bytes = "bytes", optional, tag = 2)]
    pub reply: Option<Bytes>,
    /// For `PUBLISH`: the number of subscribers, as the connection's node knows it.
    #[prost(uint32, tag = 3)]
    pub receivers: u32,
}

impl Call {
    /// The approximate memory that the call occupies, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let parts = self.arguments.iter().chain(&self.reply);
        size_of::<Self>() + parts.map(|part| size_of::<Bytes>() + part.len()).sum::<usize>()
    }
}

/// The state of a key at the time of its `WATCH`.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Watched {
    #[prost(bytes = "bytes", tag = 1)]
    pub name: Bytes,
    /// 0: the key was absent.
    #[prost(uint64, tag = 2)]
    pub version: u64,
    /// The revision of the shard.
    #[prost(uint64, tag = 3)]
    pub revision: u64,
    /// Stands for the entries of a stream with consumer groups, whose version also changes with each delivery.
    #[prost(fixed64, optional, tag = 4)]
    pub fingerprint: Option<u64>,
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
    #[prost(oneof = "Ending", tags = "3, 4, 5, 7, 8")]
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
