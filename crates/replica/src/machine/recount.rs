//! Counts the usage of quotas again from the whole store, so that tests and simulations can check the counters.

use prost::Message;
use ringfort_engine::{Range, ScanControl, StorageEngine};
use ringfort_request::MARKS_STREAM;
use ringfort_request::quota::{plain_usage, usage_of};

use super::{Machine, MachineError};
use crate::database_sizes::{DeadlinesRecord, Presence, SizeRecord, range_of_names};
use crate::layout::{self, DATA_PREFIX_BYTES, Head};
use crate::messages::{MessageHead, Parked};
use crate::usage::Tally;

impl Machine {
    /// For each quota, and then for each counted Redis database, returns its counter and what the counted part of the store really contains. Unlike the counters, the recount
    /// adds up the single messages of a stream, and their errors.
    ///
    /// # Errors
    /// The engine failed.
    pub fn recount(&self, engine: &dyn StorageEngine) -> Result<Vec<(Tally, Tally)>, MachineError> {
        let counters = &self.usage.counters;
        let mut all = Vec::from_iter(counters.iter().map(|it| (it.record.tally, Tally::default())));
        engine.scan(self.group, Range::default(), &mut |key, value| {
            if let Some((name, tally)) = usage_of_record(key, value)
                && let Some(position) = self.usage.definitions.position_of(name)
                && let place =
                    if tally.keys > 0 { key.to_vec().into() } else { layout::stream_key(name) }
                && counters[position].record.uncounted.as_ref().is_none_or(|first| place < *first)
            {
                all[position].1.replace(Tally::default(), tally);
            }
            ScanControl::Continue
        })?;
        for (database, record) in &self.database_sizes.records {
            let (start, end) = range_of_names(*database);
            let deadlines = record.deadlines.map(|_| DeadlinesRecord::default());
            let mut found = SizeRecord { deadlines, ..SizeRecord::default() };
            engine.scan(self.group, Range::new(&start, Some(&end)), &mut |key, value| {
                let head = Head::decode(value).filter(|_| record.covers(key));
                found.replace(Presence::Absent, head.map(|(head, _)| head).into());
                ScanControl::Continue
            })?;
            all.extend(tallies(record).into_iter().zip(tallies(&found)));
        }
        Ok(all)
    }
}

/// The keys of a database, those with a deadline, and a remainder of the sum of the deadlines, each as a number of keys.
fn tallies(record: &SizeRecord) -> [Tally; 3] {
    let deadlines = record.deadlines.unwrap_or_default();
    let sum = u64::try_from(deadlines.sum() % u128::from(u64::MAX)).unwrap_or(0);
    [record.keys, deadlines.keys, sum].map(|keys| Tally { keys, ..Tally::default() })
}

fn usage_of_record<'a>(key: &'a [u8], value: &[u8]) -> Option<(&'a [u8], Tally)> {
    let (name, stream_bytes) = match *key.first()? {
        layout::DATA => {
            let name = key.get(DATA_PREFIX_BYTES..)?;
            let key_bytes = usage_of(name, &value[Head::decode(value)?.1..]);
            return Some((name, Tally { keys: 1, key_bytes, stream_bytes: 0 }));
        }
        layout::STREAM => (&key[1..], plain_usage(key.len() - 1, 0)),
        layout::PARKED => {
            (layout::parse_parked_key(key)?.2, Parked::decode(value).ok()?.error_bytes())
        }
        _ => {
            let name = layout::parse_message_key(key)?.1;
            (name, plain_usage(name.len(), value.len() - MessageHead::decode(value).ok()?.len()))
        }
    };
    let tally = Tally { stream_bytes, ..Tally::default() };
    (name != MARKS_STREAM).then_some((name, tally))
}
