//! Makes named keys of one database of Ringfort equal to the source's keys, and reads back what it writes.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ringfort_request::redis::keys::{Kind, NAME_BYTES_MAX};

use super::expiring::JITTER;
use super::groups::{self, Fingerprints};
use super::ledger::{Author, Ledger, Mark};
use super::patch::{self, Content};
use super::shadow::Shadow;
use crate::error::{Error, escape};
use crate::redis::extra::{self, Extra, Policy};
use crate::redis::key::{ATTEMPTS, CONCURRENT_STREAMS, Key, Stop, Word, runs};
use crate::redis::read::{Pieces, Whole};
use crate::redis::report::{Done, Report};
use crate::redis::server::Pair;
use crate::redis::{compare, copy, read};

/// The memory for the shadows of one database. A collection without a shadow is read from Ringfort for each patch.
const SHADOW_BYTES_MAX: usize = 512 << 20;
/// `DBSIZE` of a larger database could outlast its request.
const COUNTED_KEYS_MAX: usize = 2_000_000;
const KEPT: &str = "Ringfort has another value, which this import has not written";

pub(super) struct Replica<'a> {
    pub(super) pair: Pair<'a>,
    pub(super) extra: Extra,
    pub(super) activity: Activity,
    policy: Policy,
    /// Whether keys that the import has never written may be overwritten.
    replaces: bool,
    ledger: Ledger,
    /// Each shadow with its bytes.
    shadows: HashMap<Word, (Shadow, usize)>,
    streams: Fingerprints,
    /// The keys that are not copied, with the reason.
    pub(super) problems: BTreeMap<Word, String>,
    /// The keys whose problem may pass without a change in the source.
    unsettled: BTreeSet<Word>,
    /// The small key that was written last. Each round checks this key, because a flush or a rollback of Ringfort loses it.
    newest: Option<Word>,
}

#[derive(Default)]
pub(super) struct Activity {
    /// The number of keys that had changed, other than by expiring.
    pub(super) changes: u64,
    pub(super) last_changed: Option<Word>,
    /// The time spent on keys that are too large for a block.
    pub(super) patching: Duration,
}

impl<'a> Replica<'a> {
    pub(super) fn new(pair: Pair<'a>, policy: Policy, replaces: bool) -> Self {
        let (extra, activity, ledger, shadows, streams, problems, unsettled) = Default::default();
        Self {
            pair,
            extra,
            activity,
            policy,
            replaces,
            ledger,
            shadows,
            streams,
            problems,
            unsettled,
            newest: None,
        }
    }

    /// The keys that need a look although no notification may have named them.
    pub(super) async fn suspects(&self, has_streams: bool) -> Result<BTreeSet<Word>, Stop> {
        let mut names = self.unsettled.clone();
        names.extend(self.newest.clone());
        if has_streams {
            names.extend(groups::changed(self.pair.source, &self.streams).await?);
        }
        Ok(names)
    }

    /// Copies, deletes or leaves each key. With `is_thorough`, all elements of large keys are read from Ringfort.
    pub(super) async fn update(&mut self, names: &[Word], is_thorough: bool) -> Result<(), Stop> {
        let Pair { source, target } = self.pair;
        let (mut wanted, mut originals, mut alone) = (Vec::new(), Vec::new(), Vec::new());
        let mut streams = Vec::new();
        for (name, key) in names.iter().zip(read::describe(source, names).await?) {
            let had_problem = self.problems.remove(name).is_some() && name.len() <= NAME_BYTES_MAX;
            self.unsettled.remove(name);
            self.streams.remove(name);
            let is_short_stream = key.as_ref().is_ok_and(Key::is_short_stream);
            match small(key) {
                Err(()) if is_short_stream => streams.push(name),
                Ok(None) if !had_problem && !self.ledger.has(name) => {}
                Ok(key) => {
                    wanted.push(name.clone());
                    originals.push(key);
                }
                Err(()) => alone.push(name.clone()),
            }
        }
        let (copies, mut keys) = (read::describe(target, &wanted).await?, Vec::new());
        for ((name, original), copy) in wanted.into_iter().zip(originals).zip(copies) {
            match small(copy) {
                Ok(copy) => keys.push((name, [original, copy])),
                Err(()) => alone.push(name),
            }
        }
        for run in runs(&keys, |(name, keys)| {
            name.len() + keys.iter().flatten().map(|it| it.bytes).max().unwrap_or(0)
        }) {
            alone.extend(self.update_small(run).await?);
        }
        for names in streams.chunks(CONCURRENT_STREAMS) {
            self.update_streams(names).await?;
        }
        let began = Instant::now();
        for name in alone {
            Box::pin(self.update_alone(name, is_thorough)).await?;
        }
        self.activity.patching += began.elapsed();
        Ok(())
    }

    /// Fails if another client has changed one of these keys of Ringfort. Returns how many of the import's keys the source lacks.
    pub(super) async fn audit(&mut self, mut names: Vec<Word>) -> Result<usize, Stop> {
        names.retain(|name| self.ledger.has(name));
        let keys = read::describe(self.pair.target, &names).await?.into_iter().flatten();
        let (small, large): (Vec<_>, Vec<_>) = keys.partition(Key::is_small);
        for run in runs(&small, |key| key.bytes) {
            for copy in read::small(self.pair.target, run).await? {
                self.author(&copy.0.name, Some(&Mark::of(&copy)))?;
            }
        }
        for Key { name, .. } in large {
            let found = self.read_copy(&name, true).await?;
            self.author(&name, found.as_ref().map(|it| &it.1))?;
        }
        Ok(extra::among(self.pair, names).await?.len())
    }

    /// Deals with those of these keys of Ringfort that the source lacks.
    pub(super) async fn sweep(&mut self, names: Vec<Word>) -> Result<(), Stop> {
        let (own, mut others): (Vec<_>, _) =
            names.into_iter().partition(|name| self.ledger.has(name));
        self.update(&extra::among(self.pair, own).await?, true).await?;
        // The source may have created such a key after its scan. If the key stayed out of the ledger, its deletion would be ignored.
        self.update(&others, true).await?;
        others.retain(|name| !self.ledger.has(name) && !self.problems.contains_key(name));
        self.extra.settle(self.pair, &self.policy, others).await
    }

    /// The flags apply to the keys that Ringfort had at the start. A key that appears later was written by an application.
    pub(super) fn handle_first_copy_done(&mut self) {
        self.policy.deletes = false;
        self.policy.is_strict &= self.extra.stale > 0;
        self.replaces &= self.extra.remaining > 0 || !self.problems.is_empty();
    }

    /// Has the next round look at each key with a problem, because a scan does not find a key that was deleted.
    pub(super) fn reconsider_problems(&mut self) {
        self.unsettled.extend(self.problems.keys().cloned());
    }

    pub(super) fn count(&self) -> usize {
        self.ledger.count(Instant::now())
    }

    /// Whether Ringfort has fewer keys than the import has left there, for example after an eviction on a full node. A cache may lack keys.
    pub(super) async fn lacks_keys(&self, pattern: &str) -> Result<bool, Stop> {
        Ok(!self.policy.is_cached(b"") && self.count_missing(pattern).await? > 0)
    }

    /// The number of keys that the import has left in Ringfort, and that are gone before their time.
    async fn count_missing(&self, pattern: &str) -> Result<usize, Stop> {
        let (target, mut found) = (self.pair.target, 0);
        if pattern == "*" && self.extra.remaining == 0 && self.count() <= COUNTED_KEYS_MAX {
            found = target.ask(redis::cmd("DBSIZE")).await?;
        } else {
            let mut scan = target.scan(pattern);
            while let Some(names) = scan.next().await? {
                found += names.iter().filter(|name| self.ledger.has(name)).count();
            }
        }
        Ok(self.ledger.count(Instant::now() + JITTER).saturating_sub(found))
    }

    pub(super) async fn add_to(&self, report: &mut Report, pattern: &str) -> Result<(), Stop> {
        let evicted =
            if self.policy.caches.is_empty() { 0 } else { self.count_missing(pattern).await? };
        let copied = self.count();
        report.count(Done::Copied, copied);
        report.count(Done::Equal, copied.saturating_sub(evicted));
        report.count(Done::Evicted, evicted);
        report.extra.add(self.extra);
        for (name, reason) in &self.problems {
            report.count(Done::Kept, usize::from(reason == KEPT));
            let list = if reason == KEPT { &mut report.different } else { &mut report.not_copied };
            list.insert((self.pair.source.number, name.clone()), reason.clone());
        }
        Ok(())
    }

    /// Takes each name with its key in the source and in Ringfort. Returns the names that have to be tried alone.
    async fn update_small(&mut self, keys: &[(Word, [Option<Key>; 2])]) -> Result<Vec<Word>, Stop> {
        let Pair { source, target } = self.pair;
        let read = async |database, side: usize| -> Result<HashMap<Word, Whole>, Stop> {
            let keys = Vec::from_iter(keys.iter().filter_map(|(_, keys)| keys[side].clone()));
            Ok(read::small(database, &keys)
                .await?
                .into_iter()
                .map(|it| (it.0.name.clone(), it))
                .collect())
        };
        let (mut originals, copies) = (read(source, 0).await?, read(target, 1).await?);
        let (mut alone, mut writes, mut deletes) = (Vec::new(), Vec::new(), Vec::new());
        for (name, described) in keys {
            let (original, found) = (originals.remove(name), copies.get(name).map(Mark::of));
            if [original.is_some(), found.is_some()] != described.each_ref().map(Option::is_some) {
                alone.push(name.clone());
                continue;
            }
            self.shadows.remove(name);
            let found = found.as_ref();
            let author = self.author(name, found)?;
            let Some(original) = original else {
                deletes.extend(self.handle_gone(name, found, author).then_some(name));
                continue;
            };
            let new = Mark::of(&original);
            match found.map(|found| self.ledger.get(name).unwrap_or_else(|| found.clone())) {
                Some(old) if old.is_same(&new) => self.ledger.set(name, Some(old)),
                Some(old) if author == Author::Other && !self.replaces && !old.is_copy_of(&new) => {
                    self.problems.insert(name.clone(), KEPT.into());
                }
                _ => writes.push(original),
            }
        }
        target.delete(&deletes).await?;
        let write = async {
            copy::small(target, &writes, true).await?;
            compare::small(target, &writes).await
        };
        let results = match write.await {
            Err(Stop::TooLarge(_) | Stop::Problem(_)) => vec![None; writes.len()],
            results => results?,
        };
        self.newest = writes.last().map(|it| it.0.name.clone()).or(self.newest.take());
        for (written, result) in writes.iter().zip(results) {
            let name = &written.0.name;
            let (old, new) = (self.ledger.get(name), Mark::of(written));
            self.ledger.set(name, result.map(|_| new.clone()));
            match result {
                // The source has not changed, but a cache had evicted the copy.
                Some(_) if old.is_some_and(|old| old.is_same(&new)) => {}
                Some(_) => self.activity.handle_change(name),
                None => alone.push(name.clone()),
            }
        }
        Ok(alone)
    }

    /// Updates streams at the same time, each through a replica that has only that key.
    async fn update_streams(&mut self, names: &[&Word]) -> Result<(), Stop> {
        let updates = names.iter().map(|&name| {
            let policy = Policy { caches: self.policy.caches.clone(), ..Policy::default() };
            let mut part = Self::new(self.pair, policy, self.replaces);
            self.ledger.hand_over(name, &mut part.ledger);
            self.shadows.remove(name);
            async move { (Box::pin(part.update_alone(name.clone(), true)).await, part) }
        });
        let mut outcome = Ok(());
        for (name, (result, mut part)) in names.iter().zip(join_all(updates).await) {
            part.ledger.hand_over(name, &mut self.ledger);
            self.streams.extend(part.streams);
            self.problems.extend(part.problems);
            self.unsettled.extend(part.unsettled);
            if part.activity.changes > 0 {
                self.activity.handle_change(name);
            }
            outcome = outcome.and(result);
        }
        outcome
    }

    async fn update_alone(&mut self, name: Word, is_thorough: bool) -> Result<(), Stop> {
        let mut attempts = 0;
        let reason = loop {
            attempts += 1;
            match self.patch(&name, is_thorough).await {
                Ok(()) => return Ok(()),
                Err(stop @ (Stop::Fatal(_) | Stop::Missed(_))) => return Err(stop),
                // An error reply can also mean that the key or a group was deleted or replaced between two commands.
                Err(_) if attempts < ATTEMPTS => {}
                Err(Stop::Problem(reason) | Stop::TooLarge(reason)) => break reason,
                Err(stop) => {
                    self.unsettled.insert(name.clone());
                    break Error::from(stop).to_string();
                }
            }
        };
        if self.ledger.has(&name) && !self.unsettled.contains(&name) {
            // Neither a part of the key nor an earlier state may remain.
            let found = self.read_copy(&name, true).await?;
            self.author(&name, found.as_ref().map(|it| &it.1))?;
            self.pair.target.delete(&[&name]).await?;
            self.ledger.remove(&name);
        }
        self.problems.insert(name, reason);
        Ok(())
    }

    async fn patch(&mut self, name: &Word, is_thorough: bool) -> Result<(), Stop> {
        let Pair { source, target } = self.pair;
        let key = read::describe_one(source, name).await?;
        let copy = self.read_copy(name, is_thorough || key.is_none()).await?;
        let found = copy.as_ref().map(|it| it.1.clone());
        let found = found.as_ref();
        let author = self.author(name, found)?;
        let Some(key) = key else {
            let deletes = self.handle_gone(name, found, author);
            return target.delete(deletes.then_some(name).as_slice()).await;
        };
        let mut fingerprint = None;
        if key.kind == Kind::Stream {
            self.streams.insert(name.clone(), None);
            fingerprint = groups::fingerprint(source, name).await?;
        }
        if author == Author::Other && !self.replaces {
            compare::alone(self.pair, Pieces::unwatched(source, key.clone())).await.map_err(
                |stop| match stop {
                    Stop::Problem(_) => Stop::Problem(KEPT.into()),
                    other => other,
                },
            )?;
        }
        let before = self.ledger.get(name).or_else(|| found.cloned());
        self.ledger.set(name, None);
        // A patch does not read all entries of a stream, so it cannot start from a stream of unknown origin.
        let is_unknown = key.kind == Kind::Stream && author == Author::Other && self.replaces;
        let old = copy.filter(|it| it.0 == key.kind && !is_unknown).map(|it| it.2);
        if old.is_none() && found.is_some() {
            target.delete(&[name]).await?;
        }
        let content = patch::run(self.pair, &key, old).await?;
        if key.deadline.or(found.and_then(|it| it.deadline)).is_some() {
            target.run(|| vec![key.expire(name)]).await?.take(1)?;
        }
        let mark = content.mark(&key);
        if !before.is_some_and(|before| before.is_same(&mark)) {
            self.activity.handle_change(name);
        }
        // The earlier time to live may have ended before the new one was set.
        read::describe_one(target, name).await?.ok_or(Stop::Gone)?;
        self.ledger.set(name, Some(mark));
        match content {
            Content::Stream(_) if groups::fingerprint(source, name).await? == fingerprint => {
                self.streams.insert(name.clone(), fingerprint);
            }
            Content::Elements(shadow) if !is_thorough && !key.is_small() => self.keep(name, shadow),
            _ => {}
        }
        Ok(())
    }

    /// Reads a key of Ringfort. Without `is_thorough`, a shadow of the right length stands for the elements.
    async fn read_copy(
        &mut self,
        name: &Word,
        is_thorough: bool,
    ) -> Result<Option<(Kind, Mark, Content)>, Stop> {
        let (target, shadow) = (self.pair.target, self.shadows.remove(name));
        let Some(key) = read::describe_one(target, name).await? else { return Ok(None) };
        let content = match shadow {
            Some((shadow, _)) if !is_thorough && shadow.allows_len(key.length) => {
                Ok(Content::Elements(shadow))
            }
            _ => Content::read(target, &key).await,
        };
        // A key that has expired while it was read must not look like a key that another client has changed.
        if key.deadline.is_some() && read::describe_one(target, name).await?.is_none() {
            return Ok(None);
        }
        let content = content?;
        Ok(Some((key.kind, content.mark(&key), content)))
    }

    fn keep(&mut self, name: &Word, shadow: Shadow) {
        let bytes = shadow.bytes();
        if self.shadows.values().map(|it| it.1).sum::<usize>() + bytes <= SHADOW_BYTES_MAX {
            self.shadows.insert(name.clone(), (shadow, bytes));
        }
    }

    /// Notes that the source lacks a key that it has had. Returns whether the copy has to be deleted.
    fn handle_gone(&mut self, name: &Word, found: Option<&Mark>, author: Author) -> bool {
        if author == Author::Other && !self.replaces {
            self.problems.insert(name.clone(), KEPT.into());
            return false;
        }
        let now = Instant::now();
        let has_expired = self.ledger.get(name).is_some_and(|left| left.is_due(now));
        match found {
            // The copy expires by itself. An application may have extended its time to live.
            Some(found) if has_expired && !found.is_due(now) => return false,
            Some(_) if !has_expired => self.activity.handle_change(name),
            _ => {}
        }
        self.ledger.remove(name);
        found.is_some()
    }

    /// Ends the import if the applications seem to use Ringfort already.
    fn author(&self, name: &[u8], found: Option<&Mark>) -> Result<Author, Error> {
        match self.ledger.author(name, found, Instant::now()) {
            Author::Intruder if found.is_none() && self.policy.is_cached(name) => {
                Ok(Author::Import)
            }
            Author::Intruder => Err(Error::Conflict(format!(
                "another client has changed the key \"{}\" in Ringfort's database {}, or a full node has evicted that key. If your applications already use Ringfort, do not import again. Otherwise import again with --replace and --delete-extra",
                escape(name),
                self.pair.target.number
            ))),
            author => Ok(author),
        }
    }
}

impl Activity {
    fn handle_change(&mut self, name: &Word) {
        self.changes += 1;
        self.last_changed = Some(name.clone());
    }
}

/// Fails unless a key is small or absent.
fn small(described: Result<Key, Stop>) -> Result<Option<Key>, ()> {
    match described {
        Ok(key) if key.is_small() => Ok(Some(key)),
        Err(Stop::Gone) => Ok(None),
        _ => Err(()),
    }
}
