//! Gets and puts of any number of keys, which are split into batches and fail as a whole.

use std::time::Duration;

use ringfort_types::Outcome;
use ringfort_types::limits::BATCH_OPERATIONS_MAX;
use ringfort_types::request::Consistency;

use super::{Entry, Store, bytes_of, whole_ms};
use crate::{BatchError, Effect, Error, Op};

/// A batch takes no further operation at this size of its keys and values, so that it is answered well within its timeout.
const BATCH_BYTES: usize = 1 << 20;

impl Store {
    /// Reads any number of keys, and returns their entries in the same order. It is not a snapshot. The timeout applies to each batch.
    ///
    /// # Errors
    /// The first get that fails.
    pub async fn get_many<K: AsRef<[u8]>>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> Result<Vec<Option<Entry>>, Error> {
        let gets = keys.into_iter().map(|key| self.key(key, false).map(Op::get));
        let gets = gets.collect::<Result<Vec<_>, _>>()?;
        let mut entries = Vec::with_capacity(gets.len());
        for batch in batches(&gets) {
            let results = self.client.run_batch(batch, false, None).await;
            for (get, result) in batch.iter().zip(results.or_else(BatchError::into_results)?) {
                let key = get.0.key();
                let found = match result {
                    Ok(Effect::Got(found)) => found,
                    // The values of a batch share one limit. Alone, the get succeeds or has its own error.
                    _ => {
                        let got = self.client.get(key, Consistency::Linearizable).await;
                        got.map_err(|error| self.name_key(error, key))?.found
                    }
                };
                entries.push(found.and_then(|found| self.entry(key, found)));
            }
        }
        Ok(entries)
    }

    /// Sets any number of keys. It is not atomic. The timeout applies to each batch.
    ///
    /// # Errors
    /// The first put that fails. The outcome is `unknown` if any other put may have been applied. It is safe to repeat the call.
    pub async fn put_many<K: AsRef<[u8]>, V: AsRef<[u8]>>(
        &self,
        items: impl IntoIterator<Item = (K, V)>,
        ttl: Option<Duration>,
    ) -> Result<(), Error> {
        let puts = items.into_iter().map(|(key, value)| {
            self.key(key, true).map(|key| Op::put(key, bytes_of(value), ttl.map(whole_ms)))
        });
        let puts = puts.collect::<Result<Vec<_>, _>>()?;
        for (earlier, batch) in batches(&puts).into_iter().enumerate() {
            if let Err(error) =
                self.client.run_batch_below(self.prefix.len(), batch, false, None).await
            {
                let outcome = if earlier > 0 { Some(Outcome::Unknown) } else { error.outcome };
                return Err(Error { outcome, ..error.into() });
            }
        }
        Ok(())
    }
}

/// Splits operations in their order. An operation above the size of a batch is alone.
fn batches(mut operations: &[Op]) -> Vec<&[Op]> {
    let mut batches = Vec::new();
    while !operations.is_empty() {
        let mut bytes = 0;
        let fitting =
            operations.iter().take(BATCH_OPERATIONS_MAX).take_while(|Op(operation, _)| {
                bytes += operation.key().as_bytes().len() + operation.value_bytes();
                bytes <= BATCH_BYTES
            });
        let (batch, rest) = operations.split_at(fitting.count().max(1));
        batches.push(batch);
        operations = rest;
    }
    batches
}
