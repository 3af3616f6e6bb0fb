//! The format of `lineage.json`. `docs/formats/lineage.md` describes it.

use std::collections::BTreeMap;

use ringfort_disk::{Disk, DiskError, FileName};
use serde::{Deserialize, Serialize};

use super::marks::{Lineage, Mark};

/// The file with the marks of a data directory, and with those that it has seen of others.
pub const LINEAGE_FILE: &str = "lineage.json";
/// The temporary name of [`LINEAGE_FILE`] until the new content is complete and synced.
pub const LINEAGE_FILE_NEW: &str = "lineage.json.tmp";

const FORMAT: u32 = 1;
/// Enough for all node numbers.
const BYTES_MAX: usize = 1 << 20;

/// The content of the file. Incarnations and ids of clusters are in their textual form.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Content {
    pub(super) incarnation: String,
    /// The number and the random bits of the recovery under which `seen` was collected.
    pub(super) recovery: (u32, u64),
    pub(super) lineage: Lineage,
    /// The newest mark of each other directory.
    pub(super) seen: BTreeMap<String, Mark>,
    /// When a copy of another directory was last refused, in milliseconds of Unix time.
    pub(super) refused_copies: BTreeMap<String, u64>,
    /// Clusters beside which an operator lets this node carry on.
    pub(super) ignored_clusters: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct File {
    format: u32,
    content: Content,
    checksum: u32,
}

/// What a start finds.
pub(super) enum Found {
    Missing,
    Unreadable,
    Content(Content),
}

pub(super) fn read(disk: &mut dyn Disk) -> Result<Found, DiskError> {
    let name = FileName::new(LINEAGE_FILE);
    if !disk.list()?.iter().any(|(found, _)| *found == name) {
        return Ok(Found::Missing);
    }
    // The reason does not matter: the node starts, and reports the file.
    let bytes = disk.read(&name, 0, BYTES_MAX).unwrap_or_default();
    Ok(match serde_json::from_slice::<File>(&bytes) {
        Ok(file) if file.format == FORMAT && file.checksum == checksum(&file.content) => {
            Found::Content(file.content)
        }
        _ => Found::Unreadable,
    })
}

pub(super) fn encode(content: Content) -> Vec<u8> {
    let file = File { format: FORMAT, checksum: checksum(&content), content };
    let mut bytes = serde_json::to_vec(&file).expect("plain data is JSON");
    bytes.push(b'\n');
    bytes
}

fn checksum(content: &Content) -> u32 {
    crc32c::crc32c(&serde_json::to_vec(content).expect("plain data is JSON"))
}
