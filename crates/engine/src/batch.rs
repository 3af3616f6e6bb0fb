//! The writes that an engine applies together.
//!
//! Most keys and values are short, so a batch packs them into one buffer, and needs no allocation for each of them. A long part of a
//! value keeps its own memory, which is usually that of a log entry.

use bytes::Bytes;
use ringfort_types::Applied;

use crate::value::Value;

const _: () = assert!(Value::SHARED_BYTES_MIN == u8::MAX as usize + 1);

/// Operations that take effect together, in order.
#[derive(Clone, Debug, Default)]
pub struct WriteBatch {
    pub operations: WriteOperations,
    /// The applied position of the store after this batch.
    pub applied: Applied,
}

/// One operation of a batch. A batch lends its operations with references as `B` and `P`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteOperation<B = Bytes, P = BodyPatch> {
    /// Sets a key. The value has two parts that are stored as one. So a caller can add a header
    /// without copying the value.
    Put {
        /// The key, 1 to [`STORED_KEY_BYTES_MAX`](crate::STORED_KEY_BYTES_MAX) bytes.
        key: B,
        /// First part of the value.
        head: B,
        /// Second part of the value. Both together have at most [`STORED_VALUE_BYTES_MAX`](crate::STORED_VALUE_BYTES_MAX) bytes.
        body: B,
    },
    /// Removes a key. No effect if the key does not exist.
    Delete { key: B },
    /// Gives a value another head, and changes parts of its body. A key that does not exist counts as empty.
    Patch { key: B, head: B, patch: P },
}

/// A change of the body of a large value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BodyPatch {
    /// The body of the earlier value follows a head of this length.
    pub old_head_len: usize,
    /// The body is cut to this length, or extended with zeros.
    pub len: usize,
    /// The bytes that are then overwritten in this order, each with its offset. They have to lie within the body.
    pub splices: Vec<(usize, Bytes)>,
}

impl BodyPatch {
    /// The new body of the value `old`, as a copy.
    #[must_use]
    pub fn apply(&self, old: &[u8]) -> Vec<u8> {
        let mut body = Vec::with_capacity(self.len);
        body.extend_from_slice(self.kept(old));
        body.resize(self.len, 0);
        self.splice(&mut body);
        body
    }

    /// The part of the value `old` with which the new body begins.
    pub(crate) fn kept<'a>(&self, old: &'a [u8]) -> &'a [u8] {
        let body = old.get(self.old_head_len..).unwrap_or_default();
        &body[..body.len().min(self.len)]
    }

    pub(crate) fn splice(&self, body: &mut [u8]) {
        for (offset, bytes) in &self.splices {
            body[*offset..][..bytes.len()].copy_from_slice(bytes);
        }
    }
}

/// A list of operations.
#[derive(Clone, Debug, Default)]
pub struct WriteOperations {
    /// The key of each operation, followed by the short parts of its value. The bytes of a removed operation stay.
    packed: Vec<u8>,
    list: Vec<PackedOperation>,
}

/// An operation that has a meaning only in the list that has packed it.
#[derive(Clone, Debug, Default)]
pub struct PackedOperation {
    start: usize,
    key_len: u32,
    /// The packed bytes of the head and of the body.
    head_len: u8,
    body_len: u8,
    is_put: bool,
    unpacked: Option<Box<Unpacked>>,
}

/// The parts of an operation that keep their own memory.
#[derive(Clone, Debug, Default)]
struct Unpacked {
    /// The head and the body, each if it is too long to be packed.
    long_parts: [Option<Bytes>; 2],
    /// Takes the place of the body.
    patch: Option<BodyPatch>,
}

impl WriteOperations {
    /// An empty list with space for so many operations and [packed bytes](Self::size).
    #[must_use]
    pub fn with_capacity((operations, bytes): (usize, usize)) -> Self {
        Self { packed: Vec::with_capacity(bytes), list: Vec::with_capacity(operations) }
    }

    /// The number of operations.
    #[inline]
    #[must_use]
    pub fn len(&self) -> usize {
        self.list.len()
    }

    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// The number of operations, and the bytes of their keys and their short values.
    #[must_use]
    pub fn size(&self) -> (usize, usize) {
        (self.list.len(), self.packed.len())
    }

    /// The allocated bytes, without those of long values.
    #[must_use]
    pub fn allocated_bytes(&self) -> usize {
        self.packed.capacity() + self.list.capacity() * size_of::<PackedOperation>()
    }

    /// Appends a put with this head and this body, or else a delete.
    ///
    /// # Panics
    /// The key is far too long for a store.
    #[inline]
    pub fn push(&mut self, key: &[u8], value: Option<[Value<'_>; 2]>) {
        let key_len = u32::try_from(key.len()).expect("a stored key has less than 4 GiB");
        let operation = self.list.push_mut(PackedOperation::default());
        (operation.start, operation.key_len) = (self.packed.len(), key_len);
        self.packed.extend_from_slice(key);
        if let Some([head, body]) = value {
            operation.is_put = true;
            operation.head_len = operation.pack(0, head, &mut self.packed);
            operation.body_len = operation.pack(1, body, &mut self.packed);
        }
    }

    /// Turns the put at a position into a patch with the same key and head.
    pub fn set_patch(&mut self, position: usize, patch: BodyPatch) {
        self.list[position].unpacked.get_or_insert_default().patch = Some(patch);
    }

    /// Removes the patch of the operation at a position, which the caller has to replace.
    pub fn take_patch(&mut self, position: usize) -> Option<BodyPatch> {
        self.list[position].unpacked.as_mut()?.patch.take()
    }

    /// The head and the patch of the operation at a position, if that operation is a patch.
    #[inline]
    #[must_use]
    pub fn patch(&self, position: usize) -> Option<(&[u8], &BodyPatch)> {
        let operation = &self.list[position];
        operation.unpacked.as_ref()?;
        let WriteOperation::Patch { head, patch, .. } = self.unpack(operation) else { return None };
        Some((head, patch))
    }

    /// Moves the last operation to a position, and returns the operation that it replaces there.
    pub fn replace_with_last(&mut self, position: usize) -> PackedOperation {
        self.list.swap_remove(position)
    }

    /// Puts an operation back that [`Self::replace_with_last`] has returned.
    pub fn restore(&mut self, position: usize, operation: PackedOperation) {
        self.list[position] = operation;
    }

    /// Returns to an earlier [size](Self::size). Each of the remaining operations that was replaced since has to be restored.
    pub fn truncate(&mut self, (operations, bytes): (usize, usize)) {
        self.list.truncate(operations);
        self.packed.truncate(bytes);
    }

    /// The key of the operation at a position.
    #[inline]
    #[must_use]
    pub fn key(&self, position: usize) -> &[u8] {
        let operation = &self.list[position];
        &self.packed[operation.start..][..operation.key_len as usize]
    }

    /// The head and the body of the operation at a position. `None`: the operation is no put.
    #[must_use]
    pub fn value(&self, position: usize) -> Option<[Value<'_>; 2]> {
        let operation = &self.list[position];
        let WriteOperation::Put { head, body, .. } = self.unpack(operation) else { return None };
        Some([(0, head), (1, body)].map(|(index, part)| {
            operation.long_part(index).cloned().map_or(Value::Borrowed(part), Value::Shared)
        }))
    }

    /// The operations in their order.
    #[inline]
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = WriteOperation<&[u8], &BodyPatch>> {
        self.list.iter().map(|operation| self.unpack(operation))
    }

    #[inline]
    fn unpack<'a>(
        &'a self,
        operation: &'a PackedOperation,
    ) -> WriteOperation<&'a [u8], &'a BodyPatch> {
        let (key, rest) = self.packed[operation.start..].split_at(operation.key_len as usize);
        if !operation.is_put {
            return WriteOperation::Delete { key };
        }
        let (head, rest) = rest.split_at(operation.head_len.into());
        let body = &rest[..operation.body_len.into()];
        let part = |index, packed| operation.long_part(index).map_or(packed, |long| &long[..]);
        match operation.unpacked.as_ref().and_then(|it| it.patch.as_ref()) {
            Some(patch) => WriteOperation::Patch { key, head: part(0, head), patch },
            None => WriteOperation::Put { key, head: part(0, head), body: part(1, body) },
        }
    }
}

impl PackedOperation {
    /// Adds the head or the body of the value, and returns its packed length.
    #[inline(always)]
    fn pack(&mut self, index: usize, part: Value<'_>, packed: &mut Vec<u8>) -> u8 {
        let bytes = &*part;
        let Ok(len) = u8::try_from(bytes.len()) else {
            self.unpacked.get_or_insert_default().long_parts[index] = Some(part.into_bytes());
            return 0;
        };
        packed.extend_from_slice(bytes);
        len
    }

    #[inline]
    fn long_part(&self, index: usize) -> Option<&Bytes> {
        self.unpacked.as_ref()?.long_parts[index].as_ref()
    }
}

impl FromIterator<WriteOperation> for WriteOperations {
    fn from_iter<I: IntoIterator<Item = WriteOperation>>(operations: I) -> Self {
        let mut list = Self::default();
        for operation in operations {
            match operation {
                WriteOperation::Put { key, head, body } => {
                    list.push(&key, Some([head, body].map(Value::Shared)));
                }
                WriteOperation::Delete { key } => list.push(&key, None),
                WriteOperation::Patch { key, head, patch } => {
                    list.push(&key, Some([Value::Shared(head), Value::Borrowed(&[])]));
                    list.set_patch(list.len() - 1, patch);
                }
            }
        }
        list
    }
}

impl WriteBatch {
    /// A batch of operations that own their bytes.
    #[must_use]
    pub fn new(operations: impl IntoIterator<Item = WriteOperation>, applied: Applied) -> Self {
        Self { operations: operations.into_iter().collect(), applied }
    }
}
