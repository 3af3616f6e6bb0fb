//! The memory that commands need besides their own bytes: values that they read, and remembered
//! answers.
//!
//! The exact amounts are known only when the entry is applied. Admission estimates them in advance,
//! because many small concurrent commands could otherwise exceed the limits together. The estimate
//! for a get is the largest value that it may find: the current one, or one that its own command or
//! another pending one writes.

use std::collections::BTreeMap;

use ringfort_request::Operation;
use ringfort_types::Key;

/// Smaller pending values are ignored: a batch of gets can read only as many of them as fit into
/// requests.
const LARGE_VALUE_BYTES: usize = 64 << 10;

/// Memory that a command needs, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CommandMemory {
    /// The size of the values that the command reads.
    pub read: usize,
    /// The size of the answers that will be remembered for the command.
    pub remembered: u64,
}

/// The largest value that preceding operations write to each key. A later get may find it.
#[derive(Debug, Default)]
pub struct LargestPuts<'a>(BTreeMap<&'a Key, usize>);

impl<'a> LargestPuts<'a> {
    /// Adds the next operation and returns the bytes that it may read. `stored` returns the current
    /// size of a key's value.
    pub fn read_bytes(
        &mut self,
        operation: &'a Operation,
        stored: impl FnOnce(&Key) -> usize,
    ) -> usize {
        let key = operation.key();
        if let Some(value) = operation.value() {
            let largest = self.0.entry(key).or_default();
            *largest = value.len().max(*largest);
        }
        // A conditional put may have no effect.
        match reads_whole_value(operation) {
            true => stored(key).max(self.0.get(key).copied().unwrap_or(0)),
            false => 0,
        }
    }
}

/// A change of the time to live reads the value too, because the engine stores both together.
pub(super) fn reads_whole_value(operation: &Operation) -> bool {
    matches!(operation, Operation::Get { .. } | Operation::Expire { .. })
}

/// The large values that operations write, with their keys.
pub(super) fn large_puts(operations: &[Operation]) -> impl Iterator<Item = (Key, usize)> {
    operations.iter().filter_map(|operation| {
        let bytes = operation.value()?.len();
        (bytes >= LARGE_VALUE_BYTES).then(|| (operation.key().clone(), bytes))
    })
}
