//! Reads chosen keys of one Redis database from a restore point, together with their pages. The caller writes them with Redis commands,
//! so no range is closed.
//!
//! The keys are read in portions, in the order of their names. Memory depends on the size of a portion, or on the largest collection.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ringfort_request::redis::keys::{self, CollectionHead};
use ringfort_request::{Change, ChangeKind, Intent, quota};

use super::age::{Age, Expiry, Reading};
use super::growth::{Chosen, Growth};
use super::input::{Input, refuse_outdated};
use super::mapping::Mapping;
use super::options::Restore;
use super::quotas::QuotaNeeds;
use crate::calls::Calls;
use crate::format::Entry;
use crate::{Error, Event, PointId, Verified};

const PORTION_BYTES: u64 = 128 << 20;
/// The memory of a key besides its name and its value, roughly.
const KEY_OVERHEAD_BYTES: u64 = 400;

/// A verified point from which keys are chosen. Call [`Self::close`] at the end.
pub struct Selection<'a> {
    pub verified: Verified,
    database: u32,
    restore: Restore<'a>,
    input: Input<'a>,
    mapping: Mapping,
    age: Age,
}

/// Some of the chosen keys.
pub struct Portion {
    /// The number of keys that are left out, because they have expired since the point.
    pub expired: u64,
    /// Where the next portion begins. `None`: this portion is the last.
    pub next: Option<Bytes>,
    keys: BTreeMap<Bytes, Entry>,
}

/// The state of some keys while the entries of a point are replayed.
#[derive(Default)]
struct State {
    keys: BTreeMap<Bytes, Entry>,
    bytes: u64,
    /// This key and all later keys did not fit.
    end: Option<Bytes>,
}

impl<'a> Selection<'a> {
    /// Chooses and verifies the point. The prefix of `restore` is ignored.
    ///
    /// # Errors
    /// The point cannot be read, or lacks a part of the database.
    pub async fn open(restore: Restore<'a>, database: u32) -> Result<Self, Error> {
        let (host, prefix) = (restore.host, Bytes::from(keys::tag(database)));
        let asked = host.now();
        let (_, cluster) = Calls::open(host, Intent::default(), restore.retry_timeout).await?;
        let reading = Reading::new(host, asked, cluster.clocks);
        if !restore.with_expired {
            reading.check(false)?;
        }
        // Nothing is deleted, so a partial backup can serve too.
        let reads = Restore { prefix: prefix.clone(), replaces: false, ..restore.clone() };
        let (mut input, verified, needs) = Input::choose(&reads, QuotaNeeds::default()).await?;
        refuse_outdated(&restore, &verified, &cluster)?;
        let mapping = Mapping::new(&verified, prefix.clone(), prefix)?;
        let lacks_shard = verified.partial.as_ref().is_some_and(|lacking| {
            lacking.shards.contains(&keys::shard_of(database, lacking.shard_count).0)
        });
        if lacks_shard || mapping.left_out.is_some() || !mapping.covers(&keys::key(database, b"")) {
            return Err(Error::Damaged(format!(
                "this restore point lacks keys of Redis database {database}, because the backup is partial, excludes the database, or was made during a restore. Nothing was changed. Choose another point with --at"
            )));
        }
        let (age, doubt) = Age::new(host, &verified, reading, !restore.with_expired);
        if let Some(doubt) = doubt.filter(|_| needs.deadlines.has_any && !restore.with_expired) {
            (restore.observer)(Event::Warning(doubt));
        }
        input.finish_copy(&verified).await;
        Ok(Self { verified, database, restore: reads, input, mapping, age })
    }

    /// Names the point for `--point`.
    #[must_use]
    pub fn point(&self) -> PointId {
        let number = Some(self.verified.ids.len() as u64 - 1);
        PointId { backup: self.verified.name.clone(), number }
    }

    /// Begins to count what a restore adds to a database of the cluster.
    ///
    /// # Errors
    /// The cluster does not describe its quotas and its free space.
    pub async fn growth(&self, database: u32) -> Result<Growth, Error> {
        let intent = Intent { restores: Some(keys::key(database, b"")), puts_controls: false };
        let (calls, _) =
            Calls::open(self.restore.host, Intent::default(), self.restore.retry_timeout).await?;
        Ok(Growth::new(database, super::quotas::await_counts(&calls, intent).await?))
    }

    /// Reads the keys whose names match, without their pages. `start` is empty, or [`Portion::next`].
    ///
    /// # Errors
    /// The point cannot be read again.
    pub async fn portion(
        &self,
        matches: &dyn Fn(&[u8]) -> bool,
        start: &[u8],
    ) -> Result<Portion, Error> {
        let names = keys::key(self.database, b"");
        let is_wanted =
            |key: &[u8]| key >= start && key.strip_prefix(&names[..]).is_some_and(matches);
        let State { mut keys, end, .. } = self.replay(&is_wanted, PORTION_BYTES).await?;
        keys.retain(|_, entry| self.present(entry, Expiry::AtPoint).is_some());
        let (count, expiry) = (keys.len(), self.age.expiry(self.restore.host));
        keys.retain(|_, entry| self.present(entry, expiry).is_some());
        Ok(Portion { expired: (count - keys.len()) as u64, next: end, keys })
    }

    /// The keys of a portion, their pages, and the clock of their fields. Each has its value, and its time to live in milliseconds.
    ///
    /// # Errors
    /// The point cannot be read again.
    pub async fn stored(
        &self,
        portion: Portion,
    ) -> Result<Vec<(Bytes, Bytes, Option<u64>)>, Error> {
        let mut all = portion.keys;
        let heads =
            || all.values().filter_map(|it| Some(CollectionHead::decode(&it.change.value)?.0));
        let trees = BTreeSet::from_iter(heads().filter_map(|head| Some(head.pages?.id)));
        if !trees.is_empty() || heads().any(|head| head.has_deadlines) {
            let is_wanted = |key: &[u8]| {
                keys::is_field_clock(key)
                    || keys::page_of(key).is_some_and(|it| trees.contains(&it.1))
            };
            all.append(&mut self.replay(&is_wanted, u64::MAX).await?.keys);
        }
        let expiry = self.age.expiry(self.restore.host);
        let present = all.into_values().filter_map(|entry| self.present(&entry, expiry));
        Ok(present.map(|change| (change.key, change.value, change.ttl_ms)).collect())
    }

    /// Deletes the local copy of the point.
    pub async fn close(self) {
        if let (Input::Spool(spool), Some(directory)) = (&self.input, self.restore.spool) {
            spool.id.remove(directory, self.restore.observer).await;
        }
    }

    /// The key with the time to live that it has left. `None`: it has expired.
    fn present(&self, entry: &Entry, expiry: Expiry) -> Option<Change> {
        let change = self.mapping.change(&self.verified.manifest, expiry, entry.clone())?;
        Some(expiry.apply(change)).filter(|change| change.kind() == ChangeKind::Put)
    }

    async fn replay(
        &self,
        is_wanted: &dyn Fn(&[u8]) -> bool,
        bytes_max: u64,
    ) -> Result<State, Error> {
        let (mut replay, mut state) = (self.input.replay(&self.restore), State::default());
        while let Some(entries) = replay.next().await? {
            self.input.check_unchanged(&self.verified, &replay)?;
            for entry in entries {
                let (cut, change) =
                    (self.verified.manifest.cut_of(entry.shard, entry.copy), &entry.change);
                if change.key.starts_with(&self.mapping.prefix)
                    && cut.is_some_and(|cut| cut.has(change.position, &change.txn))
                    && is_wanted(&change.key)
                {
                    state.apply(entry, bytes_max)?;
                }
            }
        }
        Ok(state)
    }
}

impl Portion {
    /// The keys, in the order of their names.
    pub fn keys(&self) -> impl Iterator<Item = Chosen<'_>> {
        self.keys.iter().filter_map(|(key, Entry { change, .. })| {
            Some(Chosen {
                name: keys::split(key)?.1.get(1..)?,
                bytes: quota::usage_of(key, &change.value) - quota::plain_usage(key.len(), 0),
                is_collection: CollectionHead::decode(&change.value).is_some(),
            })
        })
    }
}

impl State {
    /// Applies a change, and then drops the last keys until the others fit. One key always stays.
    fn apply(&mut self, mut entry: Entry, bytes_max: u64) -> Result<(), Error> {
        let change = &mut entry.change;
        if change.kind().is_of_stream() || self.end.as_ref().is_some_and(|end| change.key >= end) {
            return Ok(());
        }
        let old = self.keys.remove(&change.key);
        self.bytes -= old.as_ref().map_or(0, bytes_of);
        change.value = match (change.kind(), old) {
            // A slice would keep its whole block in memory.
            (ChangeKind::Put, _) => Bytes::copy_from_slice(&change.value),
            (ChangeKind::Patch, Some(old)) => patched(change, old.change.value)?,
            // A patch finds no key if the backup's copy had not reached the key yet. The key's item then follows.
            _ => return Ok(()),
        };
        (change.kind, change.key) = (ChangeKind::Put.into(), Bytes::copy_from_slice(&change.key));
        self.bytes += bytes_of(&entry);
        self.keys.insert(entry.change.key.clone(), entry);
        while self.bytes > bytes_max
            && self.keys.len() > 1
            && let Some((key, last)) = self.keys.pop_last()
        {
            (self.bytes, self.end) = (self.bytes - bytes_of(&last), Some(key));
        }
        Ok(())
    }
}

fn patched(change: &Change, old: Bytes) -> Result<Bytes, Error> {
    let recorded = change.patch().filter(|it| it.old_len == old.len());
    recorded.and_then(|it| it.patch.apply_to(old.into())).map(Bytes::from).ok_or_else(|| {
        Error::Damaged("a change in the backup does not fit the earlier value of its key: choose another point with --at".into())
    })
}

/// The memory of a key with its pages.
fn bytes_of(Entry { change, .. }: &Entry) -> u64 {
    let pages = CollectionHead::decode(&change.value).and_then(|(head, _)| head.pages);
    let own = (change.key.len() + change.value.len()) as u64 + KEY_OVERHEAD_BYTES;
    own + pages.map_or(0, |pages| pages.bytes.min(PORTION_BYTES))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn portions_together_have_the_last_state_of_each_key() {
        let changes = "c=1 a=1 e=1 b=1 d=1 a=2 b= e=2 c= c=3";
        for keys_max in 0..6 {
            let (mut start, mut found) = (Some(Bytes::new()), Vec::new());
            while let Some(first) = start {
                let mut state = State::default();
                for (key, value) in changes.split(' ').filter_map(|it| it.split_once('=')) {
                    let kind = if value.is_empty() { ChangeKind::Delete } else { ChangeKind::Put };
                    let (key, value) = (Bytes::from(key), value.into());
                    let change = Change { kind: kind.into(), key, value, ..Change::default() };
                    if change.key >= first {
                        let bytes_max = keys_max * (KEY_OVERHEAD_BYTES + 2);
                        state.apply(Entry { change, ..Entry::default() }, bytes_max).unwrap();
                    }
                }
                assert!(state.keys.len() as u64 <= keys_max.max(1));
                found.extend(
                    state.keys.values().map(|it| [&it.change.key[..], &it.change.value].concat()),
                );
                start = state.end;
            }
            assert_eq!(found.concat(), b"a2c3d1e2");
        }
    }
}
