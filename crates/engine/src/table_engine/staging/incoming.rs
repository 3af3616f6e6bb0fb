//! The state of the snapshots that are being received.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringfort_types::GroupId;

use crate::records::{Record, Sequence};
use crate::store::StreamError;
use crate::stream::{Decoder, Sink, StreamHeader};
use crate::table_engine::buffer::Buffer;
use crate::tables::{Tables, TablesId};

/// All snapshots that are being received.
#[derive(Default)]
pub(in crate::table_engine) struct Stagings {
    pub(super) incoming: BTreeMap<GroupId, Incoming>,
    pub(super) begun: u64,
}

impl Stagings {
    /// Memory of all records, in bytes.
    pub(in crate::table_engine) fn bytes(&self) -> usize {
        self.incoming.values().map(|incoming| incoming.loader.buffer.bytes()).sum()
    }
}

/// A snapshot that is being received.
pub(super) struct Incoming {
    /// Tells this snapshot from earlier ones of the same store.
    pub(super) number: u64,
    pub(super) decoder: Decoder,
    pub(super) loader: Loader,
    pub(super) error: Option<StreamError>,
    pub(super) id: TablesId,
    /// `None`: so far, all rows are in memory.
    pub(super) tables: Option<Arc<dyn Tables>>,
    pub(super) is_writing: bool,
    pub(super) is_full: bool,
}

/// Collects records.
pub(super) struct Loader {
    pub(super) group: GroupId,
    pub(super) buffer: Buffer,
}

impl Sink for Loader {
    fn header(&mut self, header: &StreamHeader) -> Result<(), String> {
        match header.group == self.group {
            true => Ok(()),
            false => Err(format!("it belongs to group {}, not {}", header.group, self.group)),
        }
    }

    fn record(&mut self, key_len: usize, joined: &[u8]) {
        self.buffer.put(Record::from_joined(Sequence::default(), key_len, joined));
    }
}
