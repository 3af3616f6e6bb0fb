//! Limits of the public interface, in bytes unless stated otherwise.

/// The maximum length of a key.
pub const KEY_BYTES_MAX: usize = 4096;
/// The default of `limits.max_value_bytes`.
pub const VALUE_BYTES_MAX_DEFAULT: usize = 8 << 20;
/// The default of `limits.max_request_bytes`: the maximum size of a batch.
pub const REQUEST_BYTES_MAX_DEFAULT: usize = 16 << 20;
/// The maximum of `limits.max_request_bytes`. A command with its log entry must fit into one message to another node, which has at
/// most 32 MiB.
pub const REQUEST_BYTES_MAX: usize = 28 << 20;
/// The maximum number of operations in a batch.
pub const BATCH_OPERATIONS_MAX: usize = 1000;
/// The maximum number of items on a page of a listing.
pub const LIST_LIMIT_MAX: usize = 10_000;
/// The default number of items on a page of a listing.
pub const LIST_LIMIT_DEFAULT: usize = 100;
/// A page of a listing ends at this size. It has at least one item.
pub const LIST_PAGE_BYTES_MAX: usize = 4 << 20;
/// The default timeout of a request, in milliseconds.
pub const TIMEOUT_MS_DEFAULT: u64 = 5000;
/// The maximum timeout of a request, in milliseconds.
pub const TIMEOUT_MS_MAX: u64 = 60_000;
/// The maximum length of an `Idempotency-Key`.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 64;
/// How long a write with an idempotency key, or a session after its last use, is remembered, in milliseconds of shard time.
pub const RETRY_MEMORY_MS: u64 = 600_000;
/// How long a shard refuses the earlier writes of a session after it has deleted their answers, in milliseconds of shard time.
pub const SESSION_CLOSED_MS: u64 = 3_600_000;
/// The maximum number of open sequence numbers in a session.
pub const SESSION_OPEN_MAX: u64 = 1024;
/// The default of `limits.idempotency_bytes`: the memory of each shard for remembered responses.
pub const IDEMPOTENCY_BYTES_DEFAULT: usize = 16 << 20;
/// The default of `cluster.shards`.
pub const SHARDS_DEFAULT: u32 = 64;
/// The maximum number of shards.
pub const SHARDS_MAX: u32 = 4096;
/// The largest version: 2^53 - 1, the largest integer that every JSON parser represents exactly.
pub const VERSION_MAX: u64 = (1 << 53) - 1;
/// The longest time to live, in milliseconds: 10,000 days.
pub const TTL_MS_MAX: u64 = 10_000 * 86_400_000;

/// How the id of a lock's holder begins, so that a node can tell the lock from other keys. Random hexadecimal digits follow.
pub const LOCK_ID_PREFIX: &str = "lock";
/// The length of that id, with its prefix.
pub const LOCK_ID_BYTES: usize = 32;
