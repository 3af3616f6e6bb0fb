//! The backups in a target: their names, their restore points, and their retention.
//!
//! ```text
//!   20260131T093000Z-1a2b3c4d-9f3e21c7-auto.rfb                     began, cluster, random, whether retention may delete it
//!   20260131T093000Z-1a2b3c4d-9f3e21c7-auto.changes/0000000001.rfb  the changes up to the next restore point
//!   20260131T093000Z-1a2b3c4d-9f3e21c7-auto.damaged                 retention does not count this backup
//!   partial/20260131T093000Z-1a2b3c4d-5d0c88e2.rfb                  a partial backup
//! ```
//!
//! A problem of one file concerns only its own backup. An outage of the whole store ends the listing, the choice and the retention.

mod choice;
mod clocks;
mod damage;
mod listing;
mod points;
mod retention;
mod scheduled;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use crate::format_time;
use crate::target::{EXTENSION, Stored};
pub(crate) use choice::{Candidates, find, location};
pub use choice::{Choice, choose};
pub(crate) use damage::mark_damaged;
pub use damage::{Expected, ReadTurn, add_known_damage, find_loss};
pub use listing::{Listed, Problem, list};
pub use points::{ListedPoint, PointId, list_points};
pub use retention::Retention;
pub(crate) use retention::{discard, rotate};
pub use scheduled::check;

const AUTOMATIC: &str = "-auto";
const CLUSTER_DIGITS: usize = 8;
/// The directory that keeps partial backups apart from those that a restore may choose.
pub(crate) const PARTIAL_DIRECTORY: &str = "partial";

/// The files of a restore point, in order.
#[derive(Clone, Debug)]
pub struct Point {
    pub(crate) files: Vec<Stored>,
}

impl Point {
    /// Whether the retention of any version may delete these files.
    pub(crate) fn is_subject_to_retention(&self) -> bool {
        self.files.first().is_some_and(|full| is_automatic(&name_of(full)))
    }
}

/// A name that no other backup has.
pub(crate) fn new_name(
    unix_ms: u64,
    cluster_id: &str,
    is_automatic: bool,
    random: [u8; 4],
) -> String {
    let time = format_time(unix_ms).replace(['-', ':'], "");
    let cluster =
        String::from_iter(cluster_id.chars().filter(char::is_ascii_hexdigit).take(CLUSTER_DIGITS));
    let ending = if is_automatic { AUTOMATIC } else { "" };
    format!("{time:.15}Z-{cluster}-{:08x}{ending}", u32::from_le_bytes(random))
}

pub(crate) fn path_of(name: &str, sequence: u64) -> PathBuf {
    match sequence {
        0 => format!("{name}{EXTENSION}").into(),
        _ => changes_of(name).join(format!("{sequence:010}{EXTENSION}")),
    }
}

fn changes_of(name: &str) -> PathBuf {
    format!("{name}.changes").into()
}

/// The number of a file of changes. `None`: Ringfort gives no file of changes this name.
fn sequence_of(path: &Path) -> Option<u64> {
    let digits = path.file_stem()?.to_str().filter(|digits| digits.len() == 10)?;
    digits.parse().ok().filter(|sequence| *sequence > 0)
}

fn name_of(file: &Stored) -> String {
    let name = file.path.to_string_lossy();
    name.strip_suffix(EXTENSION).unwrap_or(&name).to_owned()
}

/// `None`: Ringfort gives no full backup this name.
fn cluster_of(name: &str) -> Option<&str> {
    let mut parts = name.split('-');
    let has_time = parts.next().is_some_and(|time| time.len() == 16 && time.ends_with('Z'));
    let is_ours = has_time && !name.contains('/');
    parts.next().filter(|cluster| is_ours && cluster.len() == CLUSTER_DIGITS)
}

fn is_automatic(name: &str) -> bool {
    name.ends_with(AUTOMATIC) && cluster_of(name).is_some()
}
