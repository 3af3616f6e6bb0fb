//! Checks the stored keys of a Redis database by replaying its [`edits`] on a server in memory, whose collections have no pages.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ringfort_redis::testing::{Server, audit};
use ringfort_request::redis::{Effect, keys};

use super::deliveries::jobs_in;
use super::replies::Value;
use super::task::{CREATE_GROUP, FIELD_LEASES};
use super::{edits, require};
use crate::cluster::report::Violation;

/// The database that each [`sent_refill`] flushes, and the number of keys that the block then sets.
const REFILLED_DATABASE: u32 = 200;
const REFILLED_KEYS: usize = 6;

/// A block that replaces all keys of a database by keys whose names end with `id`.
pub(in crate::cluster) fn sent_refill(id: u64) -> String {
    let pairs = String::from_iter((0..REFILLED_KEYS).map(|key| format!(" refill{key}:{id} {id}")));
    format!("SELECT {REFILLED_DATABASE};MULTI;FLUSHDB;MSET{pairs};EXEC")
}

/// The Ringfort keys that belong to Redis, with their values.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::cluster) struct Database(pub(in crate::cluster) BTreeMap<Bytes, Bytes>);

/// The replies to `EXEC` that clients have got.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Seen {
    /// By id.
    pub(in crate::cluster) edits: BTreeMap<u64, String>,
    /// By the length of the order, each with its id.
    pub(super) looks: BTreeMap<u64, Vec<(u64, String)>>,
    /// The ids of the tasks that have got an error.
    pub(in crate::cluster) failed: BTreeSet<u64>,
}

impl Seen {
    pub(super) fn check_failures(
        &self,
        applied: impl IntoIterator<Item = u64>,
    ) -> Result<(), Violation> {
        let wrong = Vec::from_iter(applied.into_iter().filter(|id| self.failed.contains(id)));
        require(wrong.is_empty(), "redis_errors_have_no_effect", &format!("{wrong:?} are applied"))
    }
}

impl Database {
    /// Checks that no collection lacks a page, that every page belongs to a collection, and that no expired field is left.
    pub(in crate::cluster) fn check_pages(&self) -> Result<(), Violation> {
        let has_lease = self.0.contains_key(&keys::key(0, FIELD_LEASES.as_bytes()));
        require(!has_lease, "redis_fields_are_reaped", "an expired field is left")?;
        let leaked = self.unswept()?;
        require(leaked.is_empty(), "redis_pages_are_swept", &format!("{leaked:?} are left"))
    }

    /// Checks that the order of the edits explains the collections and the replies.
    pub(in crate::cluster) fn check_edits(&self, seen: &Seen) -> Result<(), Violation> {
        self.unswept()?;
        self.check_refills()?;
        let (order, mut stored, mut model) = (self.ids("order"), self.server(), Server::new(0));
        model.leader.page_bytes = 1 << 19;
        let ids = BTreeSet::from_iter(&order);
        require(ids.len() == order.len(), "redis_applies_once", "the order has an edit twice")?;
        let lost = Vec::from_iter(seen.edits.keys().filter(|id| !ids.contains(id)));
        require(lost.is_empty(), "redis_applies_once", &format!("the edits {lost:?} are lost"))?;
        seen.check_failures(order.iter().copied())?;
        let mut replay = |commands: &str, found: Option<&String>| {
            let expected = run(&mut model, commands);
            found.filter(|found| **found != expected).map_or(Ok(()), |found| {
                let what = format!("{commands} got {found} instead of {expected}");
                Err(Violation { name: "redis_edits_can_be_replayed", what })
            })
        };
        for (length, id) in (1_u64..).zip(&order) {
            replay(&edits::edit(*id), seen.edits.get(id))?;
            for (id, reply) in seen.looks.get(&length).into_iter().flatten() {
                replay(&edits::look(*id), Some(reply))?;
            }
        }
        let strings = ["GET text", "GET long"].map(String::from);
        let mut looks = (0..edits::COLLECTIONS).map(edits::look).chain(strings);
        looks.try_for_each(|look| replay(&look, Some(&run(&mut stored, &look))))
    }

    /// Whether a sorted set has stale elements, and whether a list of freed pages awaits the sweeper.
    pub(in crate::cluster) fn deferred_removals(&self) -> [bool; 2] {
        // These are the numbers of the mark and of the first list (`docs/formats/redis.md`).
        [(0xff << 48) | (3 << 32), 0xfe << 48].map(|number| {
            self.0.keys().any(|key| {
                keys::page_of(key)
                    .is_some_and(|(_, id, _)| key.ends_with(&keys::page_name(id, number)))
            })
        })
    }

    /// The elements of a list of ids.
    pub(in crate::cluster) fn ids(&self, list: &str) -> Vec<u64> {
        let ids = run(&mut self.server(), &format!("LRANGE {list} 0 -1"));
        ids.split(' ').filter_map(|id| id.parse().ok()).collect()
    }

    /// The jobs of the stream `work` that are pending, and those that have not been delivered.
    pub(super) fn work(&self) -> [Vec<u64>; 2] {
        let read = |consumer, id| {
            jobs_in(&run(
                &mut self.server(),
                &format!("{CREATE_GROUP};XREADGROUP GROUP g {consumer} STREAMS work {id}"),
            ))
        };
        [[read("c0", "0"), read("c1", "0")].concat(), read("c0", ">")]
    }

    /// Checks that the keys of [`sent_refill`] are exactly those of one block, if there are any.
    fn check_refills(&self) -> Result<(), Violation> {
        let prefix = keys::key(REFILLED_DATABASE, b"refill");
        let found = self.0.iter().filter(|(key, _)| key.starts_with(&prefix));
        let ids = Vec::from_iter(found.map(|(_, id)| id));
        let is_whole = ids.iter().all(|id| *id == ids[0] && ids.len() == REFILLED_KEYS);
        require(is_whole, "redis_flushes_are_atomic", &format!("the keys have the ids {ids:?}"))
    }

    /// The pages without a collection. Fails if a collection is damaged.
    fn unswept(&self) -> Result<Vec<Bytes>, Violation> {
        let found = audit(self.0.clone());
        let what = format!("{:?} are damaged", found.damaged);
        require(found.damaged.is_empty(), "redis_collections_are_whole", &what)?;
        Ok(found.leaked)
    }

    fn server(&self) -> Server {
        let mut server = Server::new(0);
        let put = |(key, value)| Effect::Put { key, value, due: None };
        server.store.apply(self.0.clone().into_iter().map(put).collect());
        server
    }
}

fn run(server: &mut Server, commands: &str) -> String {
    Value::last_of(&server.run(&commands.replace(';', "\r\n"))).unwrap_or_default()
}
