//! Loads the [counters of Redis databases](crate::database_sizes), and applies the steps that count existing keys.

use bytes::{Buf, Bytes};
use prost::Message;
use ringfort_engine::{Range, ScanControl, StorageEngine};
use ringfort_request::redis::keys::DATABASES;

use super::{Machine, MachineError};
use crate::command::CountedRange;
use crate::database_sizes::{Presence, SizeRecord, database_of};
use crate::layout::{self, Head};

impl Machine {
    pub(super) fn load_database_sizes(
        &mut self,
        engine: &dyn StorageEngine,
    ) -> Result<(), MachineError> {
        let ([start, end], mut records) =
            ([0, DATABASES].map(layout::database_size_key), Vec::new());
        engine.scan(self.group, Range::new(&start, Some(&end)), &mut |key, value| {
            records.push((&key[2..]).try_get_u32().ok().zip(SizeRecord::decode(value).ok()));
            ScanControl::Continue
        })?;
        let records: Option<_> = records.into_iter().collect();
        self.database_sizes.records =
            records.ok_or(MachineError::Malformed("size of a database"))?;
        self.database_sizes.choose_next();
        Ok(())
    }

    /// Counts a range, if the count of its database has got exactly as far as its start.
    pub(super) fn count_database(
        &mut self,
        engine: &dyn StorageEngine,
        CountedRange { start, end, .. }: &CountedRange,
    ) -> Result<(), MachineError> {
        if let Some(database) = database_of(start)
            && let Some(rest) = self.database_sizes.uncounted(database, self.level)
            && rest.start == start
            && start < end
            && *end <= rest.end
        {
            let presence = |key: &Bytes| -> Result<Presence, MachineError> {
                let stored = self.staged.head(engine, self.group, key)?;
                Ok(stored.and_then(|(it, _)| Some(Head::decode(it.bytes())?.0)).into())
            };
            let found = self.keys_within(engine, start, end)?;
            let keys = found.iter().map(presence).collect::<Result<_, _>>()?;
            let uncounted = (*end < rest.end).then(|| Bytes::copy_from_slice(end));
            self.database_sizes.advance(database, self.level, keys, uncounted);
        }
        Ok(())
    }
}
