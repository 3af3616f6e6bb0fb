//! Applies the steps of quotas: definitions, counts of existing data, and evictions from caches.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;
use ringfort_engine::{Range, ScanControl, StorageEngine};
use ringfort_request::ChangeKind;
use ringfort_request::quota::{Quota, Quotas, is_exempt};
use ringfort_types::NamespaceId;

use super::{Machine, MachineError};
use crate::batches;
use crate::command::{CacheEviction, CountedRange, QuotaStep, Victim};
use crate::layout::{self, DATA_PREFIX_BYTES};
use crate::usage::{COUNT_ROWS, Tally, Usage, end_of_part};

impl Machine {
    /// Reads the quotas and their counters from the staged state. The locks must have been loaded.
    pub(super) fn load_quotas(&mut self, engine: &dyn StorageEngine) -> Result<(), MachineError> {
        let definitions: Quotas = self.load(engine, layout::QUOTAS)?.unwrap_or_default();
        let record = |quota: &Quota| self.load(engine, &layout::usage_key(&quota.prefix));
        let records = definitions.list.iter().map(record).collect::<Result<_, _>>()?;
        self.set_usage(Usage::new(definitions, records));
        Ok(())
    }

    fn set_usage(&mut self, usage: Usage) {
        self.usage = usage;
        self.locks.all().values().for_each(|lock| self.usage.note_lock(lock, true));
    }

    pub(super) fn quota_step(
        &mut self,
        engine: &dyn StorageEngine,
        QuotaStep { definitions, counts, eviction, database }: QuotaStep,
    ) -> Result<(), MachineError> {
        if let Some(new) = definitions.filter(|new| new.version > self.usage.definitions.version) {
            self.define(&new)?;
        }
        if !counts.is_empty() || database.is_some() {
            self.rewritten_bytes += batches::COUNTED_RANGE_BYTES;
        }
        counts.iter().try_for_each(|range| self.count(engine, range))?;
        database.map_or(Ok(()), |range| self.count_database(engine, &range))?;
        eviction.map_or(Ok(()), |eviction| self.evict(engine, &eviction))
    }

    fn define(&mut self, definitions: &Quotas) -> Result<(), MachineError> {
        self.usage.save(&mut self.staged);
        let mut records = vec![None; definitions.list.len()];
        for (quota, counter) in self.usage.definitions.list.iter().zip(&self.usage.counters) {
            match definitions.position_of_prefix(&quota.prefix) {
                Some(position) => records[position] = Some(counter.record.clone()),
                None => self.staged.delete(layout::usage_key(&quota.prefix)),
            }
        }
        // The copy does not keep the whole entry in memory.
        let stored = Bytes::from(definitions.encode_to_vec());
        let copy = Quotas::decode(stored.clone()).map_err(|_| MachineError::Malformed("quota"))?;
        self.staged.put(Bytes::from_static(layout::QUOTAS), stored, Bytes::new());
        self.set_usage(Usage::new(copy, records));
        Ok(())
    }

    fn count(
        &mut self,
        engine: &dyn StorageEngine,
        range: &CountedRange,
    ) -> Result<(), MachineError> {
        let CountedRange { prefix, start, end } = range;
        let Some(position) = self.usage.definitions.position_of_prefix(prefix) else {
            return Ok(());
        };
        let mut record = self.usage.counters[position].record.clone();
        let (end_max, next) = end_of_part(prefix, start);
        if record.uncounted.as_ref() != Some(start) || end <= start || *end > end_max {
            return Ok(());
        }
        for store_key in self.keys_within(engine, start, end)? {
            record.tally.replace(Tally::default(), self.tally_of(engine, &store_key)?);
        }
        record.uncounted = if *end == end_max { next } else { Some(Bytes::copy_from_slice(end)) };
        self.usage.edit(position).record = record;
        Ok(())
    }

    /// The keys of a range that are stored or staged.
    pub(super) fn keys_within(
        &self,
        engine: &dyn StorageEngine,
        start: &Bytes,
        end: &Bytes,
    ) -> Result<BTreeSet<Bytes>, MachineError> {
        let staged = self.staged.keys().filter(|key| (&start[..]..&end[..]).contains(key));
        let (mut keys, mut next) =
            (BTreeSet::from_iter(staged.map(Bytes::copy_from_slice)), Some(start.clone()));
        while let Some(start) = next {
            let range = Range::new(&start, Some(end));
            let scanned = engine.scan_heads(self.group, range, COUNT_ROWS, &mut |key, _| {
                keys.insert(Bytes::copy_from_slice(key));
                ScanControl::Continue
            })?;
            next = scanned.cut_after.as_deref().map(layout::after);
        }
        Ok(keys)
    }

    /// The usage of the key or the stream that has this key in the store.
    pub(crate) fn tally_of(
        &self,
        engine: &dyn StorageEngine,
        store_key: &Bytes,
    ) -> Result<Tally, MachineError> {
        let is_stream = store_key.first() == Some(&layout::STREAM);
        let name = store_key.get(if is_stream { 1 } else { DATA_PREFIX_BYTES }..);
        let name = name.ok_or(MachineError::Malformed("key"))?;
        let tally = match is_stream {
            _ if is_exempt(name) => None,
            true => self.load(engine, store_key)?.map(|stream| Tally::of_stream(name, &stream)),
            false => {
                self.before(engine, store_key, false)?.map(|it| Tally::of_key(name, it.parts()))
            }
        };
        Ok(tally.unwrap_or_default())
    }

    /// Every replica checks that each key belongs to a working cache, so no fault of a leader can evict other data.
    fn evict(
        &mut self,
        engine: &dyn StorageEngine,
        eviction: &CacheEviction,
    ) -> Result<(), MachineError> {
        let (definitions, namespace) = (&self.usage.definitions, NamespaceId::default());
        let position = definitions.position_of_prefix(&eviction.prefix);
        let Some(position) =
            position.filter(|it| definitions.list[*it].evicts() && self.is_primary())
        else {
            return Ok(());
        };
        let first = layout::data_key(namespace, &eviction.prefix);
        for Victim { data_key, version_max } in &eviction.victims {
            if data_key.starts_with(&first)
                && let name = &data_key[DATA_PREFIX_BYTES..]
                && !(is_exempt(name)
                    || self.locks.holds(data_key)
                    || self.is_closed(namespace, name))
                && let Some(old) = self.before(engine, data_key, false)?
                && old.head.version.0 <= *version_max
            {
                let evicted = &mut self.usage.edit(position).evicted;
                evicted.replace(Tally::default(), Tally::of_key(name, old.parts()));
                self.delete(ChangeKind::Expire, data_key, &old);
            }
        }
        Ok(())
    }
}
