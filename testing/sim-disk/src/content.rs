//! The content of a simulated file, and what the next power loss may undo.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ringfort_sim_random::Random;

use super::PowerLoss;

/// Disks write whole sectors.
const SECTOR: usize = 512;

/// The bytes that a write replaced.
#[derive(Clone, Debug)]
pub(super) struct Replaced {
    offset: usize,
    bytes: Vec<u8>,
    /// The length of the write.
    length: usize,
    /// The file's length before the write.
    file_length: usize,
}

/// One file's content.
#[derive(Clone, Debug, Default)]
pub(super) struct Content {
    pub(super) now: Arc<Vec<u8>>,
    /// The replaced bytes since the last sync, in order.
    replaced: Vec<Replaced>,
    /// By sector, the durable content where a failed sync did not write the new one. The new content can be read until
    /// the power fails, and no later sync writes it.
    given_up: BTreeMap<usize, Vec<u8>>,
}

impl Content {
    pub(super) fn read(&self, offset: u64, len: usize) -> Bytes {
        let from = usize::try_from(offset).unwrap_or(usize::MAX).min(self.now.len());
        let to = from.saturating_add(len).min(self.now.len());
        Bytes::copy_from_slice(&self.now[from..to])
    }

    pub(super) fn write(&mut self, offset: u64, bytes: &[u8]) {
        let offset = usize::try_from(offset).expect("a simulated file fits in memory");
        let end = offset + bytes.len();
        self.take_up(offset..end);
        let now = Arc::make_mut(&mut self.now);
        let file_length = now.len();
        let old = now.get(offset..end.min(file_length)).unwrap_or_default().to_vec();
        self.replaced.push(Replaced { offset, bytes: old, length: bytes.len(), file_length });
        if now.len() < end {
            now.resize(end, 0);
        }
        now[offset..end].copy_from_slice(bytes);
    }

    pub(super) fn truncate(&mut self, len: usize) {
        self.take_up(len.min(self.now.len())..len.max(self.now.len()));
        let now = Arc::make_mut(&mut self.now);
        let file_length = now.len();
        let old = now.get(len..).unwrap_or_default().to_vec();
        let length = old.len().max(len.saturating_sub(file_length));
        let offset = len.min(file_length);
        self.replaced.push(Replaced { offset, bytes: old, length, file_length });
        now.resize(len, 0);
    }

    /// Whether the file is longer than at its last sync.
    pub(super) fn has_grown(&self) -> bool {
        self.replaced.first().is_some_and(|replaced| replaced.file_length < self.now.len())
    }

    pub(super) fn sync(&mut self) {
        self.replaced.clear();
    }

    /// A sync fails. The unsynced data counts as written from now on, but it is not durable. The file's new length
    /// remains unsynced.
    pub(super) fn fail_sync(&mut self) {
        let durable = self.durable();
        let length = self.now.len();
        for sector in self.unsynced_sectors().into_iter().filter(|at| at * SECTOR < length) {
            let mut bytes = vec![0; SECTOR];
            let old = durable.get(sector * SECTOR..).unwrap_or_default();
            let length = old.len().min(SECTOR);
            bytes[..length].copy_from_slice(&old[..length]);
            self.given_up.insert(sector, bytes);
        }
        self.replaced.clear();
        if durable.len() != self.now.len() {
            let offset = durable.len().min(self.now.len());
            let bytes = durable[offset..].to_vec();
            self.replaced.push(Replaced { offset, bytes, length: 0, file_length: durable.len() });
        }
    }

    /// The next sync writes a changed sector as a whole, also if a failed sync had given it up. Until then the durable
    /// content stays.
    fn take_up(&mut self, range: Range<usize>) {
        let file_length = self.now.len();
        for sector in range.start / SECTOR..range.end.div_ceil(SECTOR) {
            if let Some(mut bytes) = self.given_up.remove(&sector) {
                let offset = sector * SECTOR;
                bytes.truncate(file_length.saturating_sub(offset));
                self.replaced.push(Replaced { offset, bytes, length: SECTOR, file_length });
            }
        }
    }

    /// The sectors written since the last sync, in the order of the writes.
    fn unsynced_sectors(&self) -> Vec<usize> {
        let sectors = |replaced: &Replaced| {
            let last = replaced.offset + replaced.length.max(1);
            replaced.offset / SECTOR..last.div_ceil(SECTOR)
        };
        self.replaced.iter().flat_map(sectors).collect()
    }

    /// The durable content: the current one without the writes since the last sync.
    fn durable(&self) -> Vec<u8> {
        let mut durable = Vec::clone(&self.now);
        for replaced in self.replaced.iter().rev() {
            durable.resize(replaced.file_length, 0);
            // A write may begin beyond the end of the file.
            let offset = replaced.offset.min(replaced.file_length);
            durable[offset..offset + replaced.bytes.len()].copy_from_slice(&replaced.bytes);
        }
        durable
    }

    /// Loses unsynced data according to the pattern, and everything that a failed sync gave up.
    pub(super) fn lose(&mut self, pattern: PowerLoss, random: &mut Random) {
        self.lose_unsynced(pattern, random);
        for (sector, bytes) in std::mem::take(&mut self.given_up) {
            let left = Arc::make_mut(&mut self.now).get_mut(sector * SECTOR..).unwrap_or_default();
            let length = left.len().min(SECTOR);
            left[..length].copy_from_slice(&bytes[..length]);
        }
    }

    fn lose_unsynced(&mut self, pattern: PowerLoss, random: &mut Random) {
        if self.replaced.is_empty() {
            return;
        }
        let durable = self.durable();
        let mut sectors = self.unsynced_sectors();
        self.replaced.clear();
        let torn = random.index(sectors.len() + 1);
        let kept: Vec<usize> = match pattern {
            PowerLoss::LoseAll => Vec::new(),
            PowerLoss::Torn => sectors[..torn].to_vec(),
            PowerLoss::Partial => {
                sectors.sort_unstable();
                sectors.dedup();
                sectors.retain(|_| random.one_in(2));
                sectors
            }
            PowerLoss::KeepAll | PowerLoss::Any => return,
        };
        let now = std::mem::take(&mut self.now);
        let mut left = durable;
        for sector in kept {
            let from = sector * SECTOR;
            let to = (from + SECTOR).min(now.len());
            if from < to {
                if left.len() < to {
                    left.resize(to, 0);
                }
                left[from..to].copy_from_slice(&now[from..to]);
            }
        }
        self.now = Arc::new(left);
    }
}
