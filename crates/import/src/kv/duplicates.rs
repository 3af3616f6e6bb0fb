//! Finds keys that occur twice, with little memory.
//!
//! Each key becomes a hash of 128 bits with its line. Sorted runs of these go to a temporary file, and a merge puts equal hashes side
//! by side. Two keys with one hash would refuse a correct file, but never admit a wrong one.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_128;

use super::input::Reader;

/// 1.5 MiB of entries.
const RUN_ENTRIES: usize = 1 << 16;
/// The buffers of all runs together, during the merge.
const MERGE_BYTES: usize = 1 << 20;

/// The two halves of the hash, and the line.
type Entry = [u64; 3];
const ENTRY_BYTES: usize = size_of::<Entry>();

/// A line whose key an earlier line has.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Repetition {
    pub(super) line: u64,
    pub(super) first_line: u64,
    hash: [u64; 2],
}

impl Repetition {
    pub(super) fn has_key(&self, key: &[u8]) -> bool {
        hash(key) == self.hash
    }
}

#[derive(Default)]
pub(super) struct Duplicates {
    run: Vec<Entry>,
    file: Option<Arc<File>>,
    /// The number of full runs in the file.
    runs: usize,
}

impl Duplicates {
    pub(super) fn add(&mut self, key: &[u8], line: u64) -> io::Result<()> {
        let [high, low] = hash(key);
        self.run.push([high, low, line]);
        if self.run.len() < RUN_ENTRIES {
            return Ok(());
        }
        let file = match &self.file {
            Some(file) => file,
            None => self.file.insert(Arc::new(tempfile::tempfile()?)),
        };
        self.run.sort_unstable();
        let bytes = Vec::from_iter(self.run.drain(..).flatten().flat_map(u64::to_le_bytes));
        self.runs += 1;
        (&**file).write_all(&bytes)
    }

    /// Returns the first `most` repetitions by line, and the number of all.
    pub(super) fn finish(self, most: usize) -> io::Result<(Vec<Repetition>, u64)> {
        let mut runs = self.into_runs();
        let mut heads = BinaryHeap::new();
        for (index, run) in runs.iter_mut().enumerate() {
            heads.extend(run.next().transpose()?.map(|entry| Reverse((entry, index))));
        }
        let (mut found, mut count) = (BinaryHeap::new(), 0);
        let mut first: Option<Entry> = None;
        while let Some(Reverse((entry, index))) = heads.pop() {
            heads.extend(runs[index].next().transpose()?.map(|entry| Reverse((entry, index))));
            match first {
                Some(first) if first[..2] == entry[..2] => {
                    count += 1;
                    found.push(Repetition {
                        line: entry[2],
                        first_line: first[2],
                        hash: [entry[0], entry[1]],
                    });
                    if found.len() > most {
                        found.pop();
                    }
                }
                _ => first = Some(entry),
            }
        }
        Ok((found.into_sorted_vec(), count))
    }

    fn into_runs(mut self) -> Vec<Box<dyn Iterator<Item = io::Result<Entry>>>> {
        self.run.sort_unstable();
        let mut runs: Vec<Box<dyn Iterator<Item = _>>> =
            vec![Box::new(self.run.into_iter().map(Ok))];
        let Some(file) = self.file else { return runs };
        let buffer_bytes = (MERGE_BYTES / self.runs.max(1)).max(16 * ENTRY_BYTES);
        for run in 0..self.runs as u64 {
            let position = run * (RUN_ENTRIES * ENTRY_BYTES) as u64;
            let reader = Reader { file: Arc::clone(&file), position };
            let mut reader = BufReader::with_capacity(buffer_bytes, reader);
            runs.push(Box::new((0..RUN_ENTRIES).map(move |_| read_entry(&mut reader))));
        }
        runs
    }
}

#[expect(clippy::cast_possible_truncation, reason = "it is split into its halves")]
fn hash(key: &[u8]) -> [u64; 2] {
    let hash = xxh3_128(key);
    [(hash >> 64) as u64, hash as u64]
}

fn read_entry(reader: &mut impl Read) -> io::Result<Entry> {
    let mut numbers = [[0; 8]; 3];
    reader.read_exact(numbers.as_flattened_mut())?;
    Ok(numbers.map(u64::from_le_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repetitions_are_found_within_and_between_runs() {
        let lines = 2 * RUN_ENTRIES as u64 + 10;
        let repeated = [(7, 3), (70_000, 3), (131_000, 69_000), (lines, 1)];
        let mut duplicates = Duplicates::default();
        for line in 1..=lines {
            let key = repeated.iter().find(|(at, _)| *at == line).map_or(line, |(_, key)| *key);
            duplicates.add(&key.to_le_bytes(), line).unwrap();
            assert!(duplicates.run.len() < RUN_ENTRIES);
        }
        let (found, count) = duplicates.finish(3).unwrap();
        let found = Vec::from_iter(found.iter().map(|found| (found.line, found.first_line)));
        assert_eq!((&found[..], count), (&repeated[..3], 4));
    }
}
