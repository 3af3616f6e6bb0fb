//! How much of a worker's data is in streams.

use ringfort_types::GroupId;

use crate::worker::Replicas;

/// Smaller streams are never named as the cause of a lack of space.
const NOTABLE_BYTES_MIN: u64 = 1 << 20;

/// How much of some replicas' data is in streams.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamSpace {
    /// The size of the streams, in bytes.
    pub stream_bytes: u64,
    /// The size of the streams, keys and values, in bytes.
    pub data_bytes: u64,
}

impl StreamSpace {
    /// Whether removing messages is a remedy for a full node: streams take at least a quarter of its data.
    #[must_use]
    pub fn is_notable(self) -> bool {
        self.stream_bytes >= NOTABLE_BYTES_MIN.max(self.data_bytes / 4)
    }
}

impl std::iter::Sum for StreamSpace {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        parts.fold(Self::default(), |sum, part| Self {
            stream_bytes: sum.stream_bytes + part.stream_bytes,
            data_bytes: sum.data_bytes + part.data_bytes,
        })
    }
}

/// The space of all replicas of a worker.
pub(in crate::worker) fn space_of(replicas: &Replicas) -> StreamSpace {
    let shards = replicas.groups().iter().filter(|group| **group != GroupId::CATALOG);
    let open = shards.filter_map(|group| replicas.replica(*group));
    open.map(|it| StreamSpace {
        stream_bytes: it.stream_bytes(),
        data_bytes: it.state().size().bytes,
    })
    .sum()
}
