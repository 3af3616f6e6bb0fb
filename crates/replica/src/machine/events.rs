//! Publishes the keyspace events that no Redis command causes: those of expiry, of eviction, and of writes through other APIs.
//!
//! An event has the version of its change, so versions are the same whether events are on or off.

use ringfort_engine::Value;
use ringfort_request::redis::Events;
use ringfort_request::redis::keys::{self, CollectionHead, Kind, NAMES};
use ringfort_request::{ChangeKind, Operation};
use ringfort_types::Version;

use super::Machine;
use crate::layout::{self, DATA_PREFIX_BYTES, Head};

impl Machine {
    #[inline]
    pub(super) fn notify_of_put(&mut self, data_key: &[u8], version: Version, value: &[u8]) {
        if self.events.is_on() {
            // Only a restore writes a whole collection.
            let event = match CollectionHead::decode(value) {
                Some(_) => (Events::GENERIC, "restore"),
                None => (Events::of(Kind::String), "set"),
            };
            self.notify(event, data_key, version);
        }
    }

    /// `removed` is the head that the key had.
    pub(super) fn notify_of_removal(
        &mut self,
        kind: ChangeKind,
        data_key: &[u8],
        removed: Head,
        version: Version,
    ) {
        let event = match kind {
            ChangeKind::Expire if removed.due.is_none_or(|due| due > self.meta.time) => {
                (Events::EVICTED, "evicted")
            }
            ChangeKind::Expire => {
                self.removed.expired_redis_keys +=
                    u64::from(keys::is_name(&data_key[DATA_PREFIX_BYTES..]));
                (Events::EXPIRED, "expired")
            }
            _ => (Events::GENERIC, "del"),
        };
        self.notify(event, data_key, version);
    }

    fn notify(&mut self, (class, event): (Events, &str), data_key: &[u8], version: Version) {
        if self.events.publishes(class)
            && self.is_primary()
            && let Some((database, [NAMES, name @ ..])) =
                keys::split(&data_key[DATA_PREFIX_BYTES..])
        {
            let (channel, message) = self.events.record(database, name, event);
            let data_key = layout::data_key(Operation::CHANNELS, &channel);
            self.publish(&data_key, version, &Value::Shared(message));
        }
    }
}
