//! Keeps a restore from separating a large Redis collection from its pages.
//!
//! The key of such a collection is below `{redis3}/`, and its pages are below `{redis3}~`. Both must be from the same moment, so a
//! database with pages is restored whole or not at all. A hash whose fields expire depends on the timers of its database in the same way.

use std::collections::BTreeSet;

use bytes::Bytes;
use ringfort_request::redis::keys::{self, CollectionHead};
use ringfort_request::{Change, ChangeKind};
use ringfort_types::FeatureLevel;

use super::mapping::Mapping;
use super::range;
use crate::Error;
use crate::calls::Calls;
use crate::exclusions::pages_of;

/// The large collections in the files of a restore point, including those that a later change has deleted.
#[derive(Default)]
pub(super) struct Collections {
    /// The databases that have pages.
    databases: BTreeSet<u32>,
    /// Whether the restored prefix has a key or a page of a large collection. An earlier restore may have given them any name.
    is_any_restored: bool,
    /// Whether the restored prefix has a key that version 0.4.0 cannot read.
    needs_journals: bool,
}

impl Collections {
    pub(super) fn note(&mut self, change: &Change, prefix: &[u8]) {
        let is_page = matches!(change.value.strip_prefix(keys::MARKER), Some([keys::PAGE, ..]));
        let head = CollectionHead::decode(&change.value).map(|(head, _)| head);
        let has_pages = head.is_some_and(|head| head.pages.is_some());
        let is_timed = head.is_some_and(|head| head.has_deadlines) || keys::is_timer(&change.key);
        // A hash that stays behind keeps its clock.
        let is_timed = is_timed && change.key.starts_with(prefix);
        if change.kind() == ChangeKind::Put && (is_page || has_pages || is_timed) {
            self.databases.extend(keys::split(&change.key).map(|(database, _)| database));
            self.is_any_restored |= change.key.starts_with(prefix);
            self.needs_journals |=
                change.key.starts_with(prefix) && (is_timed || keys::needs_journals(&change.key));
        }
    }

    /// Refuses a restore into a cluster in which some nodes could take the collections for damaged.
    pub(super) fn check_level(&self, level: u32) -> Result<(), Error> {
        let needed = FeatureLevel::REDIS_JOURNALS.0;
        match self.needs_journals && level < needed.into() {
            true => Err(Error::Cluster(format!(
                "the backup has Redis collections that need feature level {needed}, and the cluster has level {level}. Nothing was changed. Finish the cluster's upgrade first"
            ))),
            false => Ok(()),
        }
    }

    /// Refuses a restore that divides a database with pages in the backup.
    pub(super) fn check(&self, mapping: &Mapping) -> Result<(), Error> {
        let of_backup = divided(mapping).into_iter().find(|it| self.databases.contains(it));
        match of_backup.or(part_of(&mapping.range).filter(|_| self.is_any_restored)) {
            Some(database) => Err(refusal(mapping, database, "backup")),
            None => Ok(()),
        }
    }
}

/// Refuses a restore that divides a database with pages in the cluster.
pub(super) async fn check_cluster(
    calls: &Calls<'_>,
    shards: u32,
    mapping: &Mapping,
) -> Result<(), Error> {
    for database in divided(mapping) {
        let pages = pages_of(database);
        let (shard, mut cursor) = (keys::shard_of(database, shards).0, Some(Bytes::new()));
        while cursor.is_some() {
            let listed = range::list_prefix(calls, shard, &pages, cursor).await?;
            let is_part = |key: &[u8]| keys::page_of(key).is_some() || replaces_timer(mapping, key);
            if listed.changes.iter().any(|item| is_part(&item.key)) {
                return Err(refusal(mapping, database, "cluster"));
            }
            cursor = listed.cursor;
        }
    }
    Ok(())
}

/// Whether a key is a timer that the restore replaces. A restore that leaves the timers alone changes no deadline of another hash.
fn replaces_timer(mapping: &Mapping, key: &[u8]) -> bool {
    keys::is_timer(key) && key.starts_with(&mapping.range) && mapping.covers(key)
}

/// The databases of which the restore reads, writes or leaves out only a part.
fn divided(mapping: &Mapping) -> BTreeSet<u32> {
    let ranges = [&mapping.prefix, &mapping.range].into_iter().chain(&mapping.left_out);
    let is_excluded_whole = |database: &u32| {
        [keys::key(*database, b""), pages_of(*database)].iter().all(|it| !mapping.covers(it))
    };
    let excluded = mapping.excluded.iter().filter_map(|range| part_of(range));
    let excluded = excluded.filter(|database| !is_excluded_whole(database));
    ranges.filter_map(|range| part_of(range)).chain(excluded).collect()
}

/// The database of which a prefix selects some keys, but not all.
fn part_of(prefix: &[u8]) -> Option<u32> {
    keys::split(prefix).and_then(|(database, rest)| (!rest.is_empty()).then_some(database))
}

fn refusal(mapping: &Mapping, database: u32, place: &str) -> Error {
    let remedy = if mapping.left_out.as_deref().and_then(part_of) == Some(database) {
        "This restore point lacks the other part, which was being restored at the time: choose another point with --at"
    } else {
        "Restore a whole database, as in --redis 3 --into 9, or choose keys, as in --redis 3 --match 'jobs*'"
    };
    Error::Usage(format!(
        "the restore covers only a part of Redis database {database}, and the {place} has large collections or hashes whose fields expire, which the restore could separate from their pages or their clock. Nothing was changed. {remedy}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_whose_fields_expire_needs_its_whole_database_and_its_feature_level() {
        for has_deadlines in [false, true] {
            let (mut value, kind) = (Vec::new(), keys::Kind::Hash);
            CollectionHead { kind, elements: 1, has_deadlines, pages: None }.encode(&mut value);
            let (key, kind) = (keys::key(3, b"a"), ChangeKind::Put.into());
            let mut collections = Collections::default();
            collections.note(&Change { key, value: value.into(), kind, ..Change::default() }, b"");
            assert_eq!(collections.databases.contains(&3), has_deadlines);
            assert_eq!(collections.check_level(7).is_err(), has_deadlines);
        }
    }

    #[test]
    fn timers_prevent_only_a_restore_that_would_separate_them_from_their_hashes() {
        let clock = keys::field_clock(3);
        let change =
            Change { key: clock.clone(), kind: ChangeKind::Put.into(), ..Change::default() };
        for (prefix, is_refused) in [("{redis3}/user:", false), ("{redis3}~", true)] {
            let plan = crate::restore::claims::Plan { prefix: prefix.into(), ..Default::default() };
            let mapping = Mapping::abandoned(&prefix.into(), &plan);
            let mut collections = Collections::default();
            collections.note(&change, prefix.as_bytes());
            assert_eq!(collections.check(&mapping).is_err(), is_refused);
            assert_eq!(replaces_timer(&mapping, &clock), is_refused);
        }
    }

    #[test]
    fn an_excluded_database_keeps_its_keys_and_pages_and_is_not_divided() {
        let plan = |prefix: &'static str| crate::restore::claims::Plan {
            prefix: prefix.into(),
            excluded: vec!["a/b".into(), "{redis1}/".into()],
            ..Default::default()
        };
        let whole = Mapping::abandoned(&Bytes::new(), &plan(""));
        let names = ["{redis1}/k", "{redis1}~p1", "{redis1}~s1", "{redis10}/k"];
        assert_eq!(names.map(|name| whole.covers(name.as_bytes())), [false, false, true, true]);
        assert!(whole.covers_item(ChangeKind::Appended, b"a/b1") && !whole.covers(b"a/b1"));
        assert_eq!(divided(&whole), [].into());
        assert_eq!(divided(&Mapping::abandoned(&"{redis2}".into(), &plan("a"))), [2].into());
    }

    #[test]
    fn a_journal_is_restored_only_at_its_feature_level() {
        for (number, prefix, is_refused) in
            [(1 << 47, "", false), (0xff << 48, "", true), (0xff << 48, "a", false)]
        {
            let key = [&b"{redis0}~"[..], &keys::page_name(1, number)].concat().into();
            let value = [&keys::MARKER[..], &[keys::PAGE]].concat().into();
            let mut collections = Collections::default();
            collections.note(
                &Change { key, value, kind: ChangeKind::Put.into(), ..Change::default() },
                prefix.as_bytes(),
            );
            assert_eq!(
                [7, 8].map(|level| collections.check_level(level).is_err()),
                [is_refused, false]
            );
        }
    }
}
