//! What the rules of streams need from a store.

use bytes::Bytes;
use ringfort_engine::ValueHead;
use ringfort_request::ChangeKind;
use ringfort_types::ShardTime;

use crate::layout::Head;
use crate::machine::MachineError;

/// The store of a shard. A preview needs only the methods without a default.
pub(crate) trait Records {
    fn get(&mut self, key: &Bytes) -> Result<Option<Bytes>, MachineError>;
    /// The first bytes of a message's record, and the record's length.
    fn head(&mut self, key: &Bytes) -> Result<Option<(ValueHead, usize)>, MachineError>;
    /// The value of a message that exists.
    fn body(&mut self, key: &Bytes, head_len: usize) -> Result<Bytes, MachineError>;
    fn put(&mut self, key: Bytes, head: Bytes, body: Bytes);
    fn delete(&mut self, key: Bytes);

    fn next_version(&mut self) -> u64;

    /// Whether the entry may read another value.
    fn may_read_more(&self) -> bool {
        true
    }

    /// Records a change for backups and mirrors.
    fn note(&mut self, _kind: ChangeKind, _name: &[u8], _head: Head, _value: &dyn Fn() -> Bytes) {}

    /// Has a message expire.
    fn forget_at(&mut self, _due: ShardTime, _key: &Bytes) {}

    /// Has the leader write time stamps until a lease or a delay has ended. A restart would otherwise begin the wait again.
    fn await_time(&mut self, _due: ShardTime) {}

    /// Raises the size of the shard.
    fn count_added(&mut self, _bytes: u64) {}

    /// Lowers the size of the shard. `stored_bytes` is the part that was keys and values in the engine.
    fn count_removed(&mut self, _bytes: u64, _stored_bytes: u64) {}
}
