//! The streams and consumer groups in the diagnostics of a node.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use serde::{Deserialize, Serialize};

use super::KeyName;
use crate::text::{escape, human_size};

/// What frees the space of streams. Each of these commands works on a full node.
pub const STREAMS_REMEDY: &str = "run `ringfort stream list` to find the large streams, and remove their finished messages with \
    `ringfort stream retain NAME unacknowledged`, or their oldest messages with `ringfort stream trim NAME --keep N`";

/// The warning of a node that is short of space, and whose streams take much of it.
#[must_use]
pub fn streams_warning(stream_bytes: u64, data_bytes: u64) -> String {
    let (streams, data) = (human_size(stream_bytes), human_size(data_bytes));
    format!("streams take {streams} of this node's {data} of data; {STREAMS_REMEDY}")
}

/// The streams that matter most in the shards that a node leads.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct QueuesView {
    /// At most 16 streams, the largest first.
    pub largest: Vec<StreamView>,
    /// At most 64 groups that have waiting or dead messages.
    pub groups: Vec<GroupView>,
}

impl QueuesView {
    /// Removes the names of the streams that may not be shown, and the names of their groups.
    pub(super) fn keep_names(&mut self, may_show: impl Fn(&[u8]) -> bool) {
        let is_hidden = |name: &KeyName| !name.bytes().is_some_and(|name| may_show(&name));
        for stream in self.largest.iter_mut().filter(|of| is_hidden(&of.stream)) {
            stream.stream = KeyName::default();
        }
        for group in self.groups.iter_mut().filter(|of| is_hidden(&of.stream)) {
            (group.stream, group.group) = Default::default();
        }
    }
}

/// The size of a stream.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct StreamView {
    pub stream: KeyName,
    /// The size of the values of its messages.
    pub bytes: u64,
}

/// What went wrong in a consumer group.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct GroupView {
    pub stream: KeyName,
    pub group: String,
    /// Messages that have used up their deliveries.
    pub dead: u64,
    /// For how long the oldest message that could be delivered has been waiting.
    pub oldest_waiting_ms: u64,
}

impl StreamView {
    /// The name and the size, for people.
    pub(crate) fn describe(&self) -> String {
        let name = self.stream.bytes().map(|name| escape(&name, true));
        let name = name.as_deref().unwrap_or("a stream that you may not read");
        format!("{name} ({})", human_size(self.bytes))
    }
}

impl GroupView {
    /// The names of the group and its stream, for people.
    pub(crate) fn describe(&self) -> String {
        let Some(stream) = self.stream.bytes() else {
            return "a group of a stream that you may not read".to_owned();
        };
        format!("group {} of {}", escape(self.group.as_bytes(), true), escape(&stream, true))
    }
}

/// A name as the value of a metric's label. Different names get different labels, and no label needs escaping.
///
/// A name that is not shown becomes `#` and a hash. In other names, unusual bytes are percent-encoded, and a hash replaces the end of a long name.
#[must_use]
pub fn name_label(name: &[u8], is_shown: bool) -> String {
    const SHOWN_BYTES_MAX: usize = 100;
    #[rustfmt::skip]
    const UNUSUAL: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-').remove(b'_').remove(b'.').remove(b':').remove(b'/').remove(b'@').remove(b'+').remove(b'{').remove(b'}');
    let shown = if is_shown { name.len().min(SHOWN_BYTES_MAX) } else { 0 };
    let hash = (shown < name.len()).then(|| format!("#{:016x}", xxhash_rust::xxh3::xxh3_64(name)));
    percent_encode(&name[..shown], UNUSUAL).chain(hash.as_deref()).collect()
}
