//! A program that was written against the commit 277e179. It matches on the released enums without a wildcard and constructs the released
//! structs, so it fails to compile if one of them gains or loses a variant or a field, or if a field changes its type.
//!
//! Do not adapt this file to a change of these types: undo the change. New operations and codes belong in `ringfort_request`, and new
//! options of the client in new types. Types with private fields or `#[non_exhaustive]` may grow, and are left out.

/// Constructs each struct from exactly these fields. The field of a tuple is `0`.
macro_rules! construct {
    ($($name:ident { $($field:tt: $type:ty),* })*) => {
        $(const _: fn() = || {
            let _ = $name { $($field: crate::released::any::<$type>()),* };
        };)*
    };
}

/// Matches on exactly these variants of each enum, and constructs each of them from exactly these fields.
macro_rules! match_on {
    ($($name:ident { $($variant:ident $({ $($field:tt: $type:ty),* })?),* $(,)? })*) => {
        $(const _: fn($name) -> $name = |value| match value {
            $($name::$variant { .. } => $name::$variant { $($($field: crate::released::any::<$type>()),*)? },)*
        };)*
    };
}

/// Stands for a value of a type.
fn any<T>() -> T {
    unreachable!("the program is only compiled")
}

mod types {
    use std::borrow::Cow;

    use bytes::Bytes;
    use ringfort_types::request::{BatchResults, Got, OperationResult, Page};
    use ringfort_types::*;

    match_on! {
        KeyError { Empty, TooLong { 0: usize } }
        Code { InvalidArgument, CrossShard, Unauthenticated, PermissionDenied, KeyNotFound, RouteNotFound, MethodNotAllowed,
            UnsupportedMediaType, Misdirected, PreconditionFailed, TooLarge, SessionExpired, Conflict, IdempotencyMismatch,
            Overloaded, Internal, Unavailable, Timeout, StorageFull }
        Outcome { NotApplied, Unknown }
        Response { Read { 0: Got }, Operation { 0: OperationResult }, Batch { 0: BatchResults }, Page { 0: Page } }
    }

    construct! {
        Entry { term: Term, index: Index, payload: Bytes }
        HardState { term: Term, vote: Option<ReplicaId>, commit: Index }
        Applied { index: Index, term: Term }
        Term { 0: u64 }
        Index { 0: u64 }
        GroupId { 0: u32 }
        ShardId { 0: u32 }
        ReplicaId { 0: u64 }
        NodeNumber { 0: u16 }
        Epoch { 0: u64 }
        SessionId { 0: u64 }
        NamespaceId { 0: u32 }
        ClusterId { 0: u128 }
        Incarnation { 0: u128 }
        BootId { 0: u128 }
        TokenRange { first: Token, last: Token }
        Token { 0: u64 }
        Version { 0: u64 }
        Levels { active: FeatureLevel, known: FeatureLevel }
        FeatureLevel { 0: u8 }
        Refusal { code: Code, detail: Cow<'static, str>, outcome: Option<Outcome>, current_version: Option<Version>,
            failed_op: Option<usize>, replayed: bool }
        Monotonic { 0: u64 }
        ShardTime { 0: u64 }
        FullDisk { node: &'static str }
        FullMemory { node: &'static str }
    }

    /// Programs also rely on the length of this array, and on what a node sends for each code.
    #[test]
    fn the_codes_keep_their_names_and_statuses() {
        let released = [
            ("invalid_argument", 400),
            ("cross_shard", 400),
            ("unauthenticated", 401),
            ("permission_denied", 403),
            ("key_not_found", 404),
            ("route_not_found", 404),
            ("method_not_allowed", 405),
            ("unsupported_media_type", 415),
            ("misdirected", 421),
            ("precondition_failed", 412),
            ("too_large", 413),
            ("session_expired", 409),
            ("conflict", 409),
            ("idempotency_mismatch", 422),
            ("overloaded", 429),
            ("internal", 500),
            ("unavailable", 503),
            ("timeout", 504),
            ("storage_full", 507),
        ];
        assert_eq!(Code::ALL.map(|code| (code.as_str(), code.status())), released);
    }
}

mod requests {
    use std::sync::Arc;
    use std::time::Duration;

    use bytes::Bytes;
    use ringfort_types::request::*;
    use ringfort_types::*;

    match_on! {
        Consistency { Linearizable, Stale }
        Condition { Always, Exists, Absent, VersionIn { 0: Box<[Version]> }, VersionNotIn { 0: Box<[Version]> } }
        Operation {
            Get { key: Key },
            Put { key: Key, value: Bytes, ttl: Option<Duration>, condition: Condition },
            Delete { key: Key, condition: Condition },
        }
        Identity { None, IdempotencyKey { 0: Bytes }, Session { session: SessionId, sequence: u64, lowest_open: u64 } }
        Request {
            Get { 0: Get },
            Write { 0: Write },
            Atomic { 0: Batch },
            Operations { identity: Identity, operations: Vec<(u16, Operation)> },
            List { list: List, shards: Vec<ShardId> },
        }
        Done { Got { 0: Option<Found> }, Put { 0: Version }, Deleted { 0: Option<Version> } }
        ClusterChange {
            Drain { node: NodeId },
            CancelDrain { node: NodeId },
            Remove { node: NodeId },
            Set { 0: ClusterSettingsChange },
        }
    }

    construct! {
        Context { arrived: Monotonic, deadline: Monotonic, principal: Principal, trace: Trace }
        Trace { 0: Bytes }
        Principal { 0: Option<Arc<str>> }
        Get { key: Key, consistency: Consistency }
        Write { operation: Operation, identity: Identity }
        Batch { operations: Vec<Operation>, atomic: bool, identity: Identity }
        List { prefix: Bytes, start: Bytes, end: Option<Bytes>, after: Option<Key>, limit: usize, bytes_max: usize, keys_only: bool,
            consistency: Consistency }
        Found { version: Version, value: Bytes, ttl_ms: Option<u64> }
        Got { found: Option<Found>, staleness_ms: Option<u64> }
        OperationResult { done: Done, replayed: bool }
        Item { key: Key, version: Version, value: Bytes, ttl_ms: Option<u64> }
        Page { items: Vec<Item>, more: bool, staleness_ms: Option<u64> }
        ReadyCheck { name: &'static str, ok: bool, detail: String }
        Limits { value_bytes_max: usize, request_bytes_max: usize }
        ClusterView { cluster_id: ClusterId, epoch: Epoch, replication_factor: u32, answered_by: NodeId, quorum: Option<bool>,
            nodes: Vec<NodeView>, shards: Vec<ShardView>, warnings: Vec<String>, tasks: Vec<TaskView>,
            settings: ClusterSettingsView, tables: Option<TablesView> }
        TablesView { buffer_bytes: u64, cache_bytes: u64, cache_hits: u64, cache_misses: u64, bytes: u64, files: Vec<u64>,
            compactions: u64 }
        TaskView { kind: &'static str, node: Option<NodeId>, state: &'static str, replicas_done: u32, replicas_total: u32,
            bytes_done: u64, bytes_total: u64, remaining_ms: Option<u64>, cause: String, remedy: String }
        ClusterSettingsView { replication_factor: u32, balancer: &'static str, move_bytes_per_second: u64, moves_max: u32 }
        ClusterSettingsChange { replication_factor: Option<u32>, balancer_paused: Option<bool>, move_bytes_per_second: Option<u64>,
            moves_max: Option<u32> }
        ChangeOutcome { detail: String, under_replicated: Vec<ShardId> }
        NodeView { id: NodeId, state: &'static str, client: String, peer: String, zone: String, capacity: f64, version: String,
            engine: String, heard_ms: Option<u64>, epoch: Option<Epoch> }
        ShardView { shard: ShardId, tokens: TokenRange, state: &'static str, reason: String, replicas: Vec<ReplicaView>,
            leader: Option<NodeId>, term: Option<Term>, keys: Option<u64>, bytes: Option<u64> }
        ReplicaView { id: ReplicaId, node: NodeId, role: &'static str, reason: String, commit_lag: Option<u64>,
            apply_lag: Option<u64> }
    }
}

mod client {
    use std::time::Duration;

    use bytes::Bytes;
    use ringfort_client::*;
    use ringfort_types::request::{Condition, Consistency, Item};
    use ringfort_types::{Outcome, Refusal, Version};

    match_on! {
        Failure {
            Invalid { 0: String },
            NotSent { 0: Box<dyn std::error::Error + Send + Sync> },
            Lost { 0: Box<dyn std::error::Error + Send + Sync> },
            TimedOut { after: Duration, sent: bool },
            Malformed { 0: String },
            Refused { 0: Box<Rejection> },
        }
    }

    construct! {
        Options { timeout: Duration, connect_timeout: Duration, answer_bytes_max: usize, route: bool }
        Cluster { cluster_id: String, epoch: u64, replication_factor: u32, answered_by: String, quorum: Option<bool>,
            nodes: Vec<NodeStatus>, shards: Vec<ShardStatus>, warnings: Vec<String> }
        NodeStatus { id: String, state: String, client: String, peer: String, zone: String, capacity: f64, version: String,
            heard_ms: Option<u64>, epoch: Option<u64>, replicas: u64, leaders: u64 }
        ShardStatus { shard: u32, first_token: String, last_token: String, state: String, reason: String,
            replicas: Vec<ReplicaStatus>, leader: Option<String>, term: Option<u64>, under_replicated: bool, keys: Option<u64>,
            bytes: Option<u64> }
        ReplicaStatus { id: u64, node: String, role: String, reason: String, commit_lag: Option<u64>, apply_lag: Option<u64> }
        Route { epoch: u64, key: Option<String>, key_b64: Option<String>, token: String, shard: ShardStatus }
        Readiness { ready: bool, checks: Vec<ReadyCheck> }
        ReadyCheck { name: String, ok: bool, detail: String }
        Error { endpoint: Option<Endpoint>, failure: Failure, outcome: Option<Outcome>, attempts: u32 }
        Rejection { status: u16, refusal: Refusal, request_id: Option<String>, retry_after: Option<Duration> }
        PutOptions { ttl: Option<Duration>, condition: Condition, idempotency_key: Option<String> }
        DeleteOptions { condition: Condition, idempotency_key: Option<String> }
        Written { version: Version, replayed: bool }
        Deleted { version: Option<Version>, replayed: bool }
        ListQuery { prefix: Bytes, start: Bytes, end: Option<Bytes>, limit: Option<usize>, cursor: Option<String>, keys_only: bool,
            consistency: Consistency }
        ListPage { items: Vec<Item>, next_cursor: Option<String> }
    }
}
