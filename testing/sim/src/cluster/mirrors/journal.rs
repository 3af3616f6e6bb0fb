//! What the clients and the operator have seen, and the states that a cluster may therefore have.
//!
//! Each write puts a *mark*, and its other effects follow from its number. So the marks in a state say what else the state must contain.
//! A rollback, a recovery or a restore of the primary gives the writes that follow a new *base*.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use bytes::Bytes;
use ringfort_request::redis::keys;
use ringfort_request::{Change, ChangeKind, Operation};

use super::clients::{STREAM, TTL, operations};
use super::collections::Edit;
use super::functions::FunctionUse;
use super::jobs::records::Records;
use super::reader::Reader;
use crate::cluster::mix::MILLI;
use crate::cluster::redis::Database;
use crate::cluster::report::Violation;

/// For the drift of a node's clock since it has read the wall clock, and for rounding.
pub(super) const TOLERANCE: u64 = 100 * MILLI;

#[derive(Debug, Default)]
pub(super) struct Written {
    pub(super) client: usize,
    pub(super) sent: u64,
    /// The sites that have got an attempt.
    pub(super) sites: [bool; 2],
    pub(super) acknowledged: Option<u64>,
    /// The site that has acknowledged it, and the version of its mark.
    pub(super) site: usize,
    pub(super) version: u64,
}

/// A read that has not found the key of a write.
#[derive(Debug)]
pub(super) struct Absence {
    pub(super) number: usize,
    pub(super) site: usize,
    /// By its answer, it has seen all that was acknowledged before.
    pub(super) as_of: u64,
    pub(super) answered: u64,
    pub(super) is_lease: bool,
}

/// A promotion, until the clusters have settled.
#[derive(Debug, Default)]
pub(super) struct Disaster {
    pub(super) old: usize,
    /// By the dry run, nothing is lost that was acknowledged before.
    pub(super) kept_until: u64,
    pub(super) began: u64,
    pub(super) ended: Option<u64>,
    /// The keys that the rejoin has saved, each with whether it was a change.
    pub(super) saved: BTreeSet<(Bytes, bool)>,
}

/// One history of the data, up to the time at which the history was last seen.
#[derive(Debug)]
struct Branch {
    base: Content,
    /// The numbers of the writes that were applied to the base.
    writes: Vec<usize>,
    ended: u64,
    /// The site that still has the last state behind its fence, and the time at which that state was read.
    fence: Option<(usize, u64)>,
}

#[derive(Debug, Default)]
pub(super) struct Journal {
    pub(super) writes: Vec<Written>,
    pub(super) edits: Vec<Edit>,
    /// The ids of the Redis edits that have got an error.
    pub(super) failed_edits: Vec<u64>,
    pub(super) functions: Vec<FunctionUse>,
    pub(super) reader: Reader,
    pub(super) absences: Vec<Absence>,
    pub(super) disasters: Vec<Disaster>,
    /// The site and the number of each acknowledged write of a session.
    pub(super) sessions: Vec<(usize, u64)>,
    /// How often a rollback, a recovery or a restore has given the history a new base.
    pub(super) bases: u64,
    /// When a backup has asked a primary for a cut, by the site and the Unix time of the answer in milliseconds.
    pub(super) cuts: BTreeMap<(usize, u64), u64>,
    pub(super) is_mirrored_since: Option<u64>,
    /// Until this time, a call of the job queue's client may still take effect.
    pub(super) queue_in_doubt_until: u64,
    base: Content,
    /// The number of the first write that follows the base.
    first: usize,
    branches: Vec<Branch>,
}

/// Versions and values, by key. A message has the name of its stream and its id as its key.
pub(super) type State = BTreeMap<String, (u64, String)>;

/// All that a cluster or a restore point has.
#[derive(Debug, Default)]
pub(super) struct Items {
    pub(super) state: State,
    /// The generation of the clients' stream.
    pub(super) generation: Option<u64>,
    pub(super) queue: Records,
    pub(super) redis: Database,
}

impl Items {
    /// Applies an item or a change.
    pub(super) fn apply(&mut self, change: &Change) {
        if change.key.starts_with(keys::PREFIX) {
            match change.kind() {
                ChangeKind::Put => {
                    self.redis.0.insert(change.key.clone(), change.value.clone());
                }
                ChangeKind::Patch => {
                    let patch = change.patch().expect("a shard has encoded it").patch;
                    self.redis.0.entry(change.key.clone()).and_modify(|value| {
                        *value = patch.apply(value).expect("the patch fits the value");
                    });
                }
                ChangeKind::Delete | ChangeKind::Expire => _ = self.redis.0.remove(&change.key),
                _ => {}
            }
        } else if change.kind() == ChangeKind::Stream && change.key == STREAM {
            self.generation = change.value[..].try_into().ok().map(u64::from_le_bytes);
        } else if !self.queue.apply(change) {
            apply(&mut self.state, change);
        }
    }
}

/// The numbers that the clients' transactions have written, by key, without leases. A message is counted under its stream and its value.
pub(super) type Content = BTreeMap<String, i64>;

/// Applies an item or a change to a state.
fn apply(state: &mut State, change: &Change) {
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    let (key, item) = (text(&change.key), (change.version, text(&change.value)));
    match change.kind() {
        ChangeKind::Put => _ = state.insert(key, item),
        ChangeKind::Delete | ChangeKind::Expire => _ = state.remove(&key),
        ChangeKind::Appended => _ = state.insert(format!("{key}/{}", change.version), item),
        ChangeKind::MessageDeleted => _ = state.remove(&format!("{key}/{}", change.version)),
        ChangeKind::StreamDeleted => state.retain(|name, _| !name.starts_with(&key)),
        _ => {}
    }
}

pub(super) fn content_of(state: &State) -> Content {
    let mut content = Content::new();
    for (key, (_, value)) in state {
        match key.split('/').next() {
            Some("lease" | "probe" | "session") => {}
            Some(STREAM) => *content.entry(format!("{STREAM}/{value}")).or_default() += 1,
            _ => _ = content.insert(key.clone(), value.parse().unwrap_or(i64::MIN)),
        }
    }
    content
}

/// Describes the entries that only one of two maps has. `None`: the maps are equal.
pub(super) fn difference<V: PartialEq + std::fmt::Debug>(
    found: &BTreeMap<String, V>,
    expected: &BTreeMap<String, V>,
) -> Option<String> {
    let only = |one: &BTreeMap<String, V>, other: &BTreeMap<String, V>| {
        let entries = one.iter().filter(|(key, value)| other.get(*key) != Some(value));
        format!("{:?}", Vec::from_iter(entries.take(12)))
    };
    (found != expected)
        .then(|| format!("it has {} instead of {}", only(found, expected), only(expected, found)))
}

pub(super) fn violation(name: &'static str, what: String) -> Violation {
    Violation { name, what }
}

fn mark(number: usize) -> String {
    format!("mark/{number}")
}

impl Journal {
    /// Notes the state in which a history ends, or has arrived so far.
    pub(super) fn add_branch(&mut self, state: &State, now: u64) {
        let writes = self.marked(state);
        self.branches.push(Branch { base: self.base.clone(), writes, ended: now, fence: None });
    }

    /// Notes the state of a fenced site that is about to rejoin. The state lasts until [`Self::end_fence`], because faults can delay the rejoin.
    pub(super) fn add_fenced_branch(&mut self, state: &State, site: usize, now: u64) {
        let (base, writes) = (self.base.clone(), self.marked(state));
        self.branches.push(Branch { base, writes, ended: u64::MAX, fence: Some((site, now)) });
    }

    /// Notes that a shard of a site was not fenced at some time between `sent` and `now`. No later cut can have the site's fenced state.
    pub(super) fn end_fence(&mut self, site: usize, sent: u64, now: u64) {
        for branch in &mut self.branches {
            if branch.fence.take_if(|(fenced, read)| *fenced == site && *read <= sent).is_some() {
                branch.ended = now;
            }
        }
    }

    /// Notes that the state of the last branch lasts until `time`.
    pub(super) fn extend_branch(&mut self, time: u64) {
        self.branches.last_mut().expect("an audit has added a branch").ended = time;
    }

    /// Makes `base` the state that all later writes follow.
    pub(super) fn begin_with(&mut self, base: Content) {
        (self.base, self.first) = (base, self.writes.len());
        self.sessions.clear();
        self.bases += 1;
    }

    /// Checks that `content` is the state of one history at one moment within `time`.
    ///
    /// # Errors
    /// Why the content does not fit the history that is most similar to it.
    pub(super) fn check_moment(
        &self,
        content: &Content,
        time: &RangeInclusive<u64>,
    ) -> Result<(), String> {
        let mut reasons = Vec::new();
        for branch in self.branches.iter().rev() {
            let (has, lacks): (Vec<usize>, Vec<usize>) =
                branch.writes.iter().partition(|number| content.contains_key(&mark(**number)));
            let earliest =
                has.iter().map(|number| self.writes[*number].sent).fold(*time.start(), u64::max);
            // After a promotion, the other site may execute an attempt of a write that is already acknowledged.
            let is_owed = |write: &&Written| {
                let is_ambiguous = |disaster: &Disaster| {
                    write.sites == [true; 2]
                        && write.acknowledged > Some(disaster.began)
                        && Some(write.sent) < disaster.ended
                };
                write.acknowledged.is_some_and(|at| at < earliest)
                    && !self.disasters.iter().any(is_ambiguous)
            };
            let expected = self.effects(&branch.base, &has);
            reasons.push(if let Some(what) = difference(content, &expected) {
                (content.iter().filter(|(key, _)| !expected.contains_key(*key)).count() + 2, what)
            } else if earliest > branch.ended.min(*time.end()) {
                (
                    1,
                    format!(
                        "it is no earlier than {earliest}, in a history that ends at {}",
                        branch.ended
                    ),
                )
            } else if let Some(write) =
                lacks.iter().map(|number| &self.writes[*number]).find(is_owed)
            {
                (0, format!("it is no earlier than {earliest}, and lacks {write:?}"))
            } else {
                return Ok(());
            });
        }
        Err(format!("within {time:?}, {}", reasons.into_iter().min().unwrap_or_default().1))
    }

    /// The numbers of the writes since the base whose marks a state has.
    fn marked(&self, state: &State) -> Vec<usize> {
        (self.first..self.writes.len())
            .filter(|number| state.contains_key(&mark(*number)))
            .collect()
    }

    /// The result of applying these writes to a base, each once and as a whole.
    fn effects(&self, base: &Content, writes: &[usize]) -> Content {
        let mut content = base.clone();
        for &number in writes {
            for operation in operations(number, self.writes[number].client) {
                let key = String::from_utf8_lossy(operation.key().as_bytes()).into_owned();
                match operation {
                    Operation::Increment { step, .. } => {
                        *content.entry(key).or_default() += step.by;
                    }
                    Operation::Put { ttl: None, .. } => {
                        content.insert(key, i64::try_from(number).unwrap_or(i64::MAX));
                    }
                    Operation::Delete { .. } => _ = content.remove(&key),
                    Operation::Append { .. } => _ = content.insert(format!("{key}/{number}"), 1),
                    _ => {}
                }
            }
        }
        content
    }

    /// Checks the state of the primary at a time when all writes are acknowledged.
    pub(super) fn check(&self, state: &State) -> Result<(), Violation> {
        let is_kept = |number: usize| number >= self.first && state.contains_key(&mark(number));
        let expected = self.effects(&self.base, &self.marked(state));
        if let Some(what) = difference(&content_of(state), &expected) {
            return Err(violation("writes_are_whole_and_once", what));
        }
        for (number, write) in self.writes.iter().enumerate().skip(self.first) {
            let is_saved = |disaster: &Disaster, is_change| {
                disaster.saved.contains(&(mark(number).into(), is_change))
            };
            let Some((version, _)) = state.get(&mark(number)) else {
                self.check_loss(
                    write,
                    |disaster| is_saved(disaster, true) || is_saved(disaster, false),
                    is_kept,
                )?;
                continue;
            };
            // A write that was lost may have been executed again, or have got its answer from the old primary.
            let was_lost = self
                .disasters
                .iter()
                .any(|disaster| is_saved(disaster, true) || is_saved(disaster, false));
            if *version != write.version && !was_lost {
                return Err(violation(
                    "versions_are_kept",
                    format!("{number} has {version}: {write:?}"),
                ));
            }
            if write.sites != [true; 2]
                && self.disasters.iter().any(|disaster| {
                    is_saved(disaster, true)
                        && write.site == disaster.old
                        && write.acknowledged < disaster.ended
                })
            {
                return Err(violation(
                    "only_lost_writes_are_saved",
                    format!("{number}: {write:?}"),
                ));
            }
        }
        self.absences
            .iter()
            .filter(|absence| is_kept(absence.number))
            .try_for_each(|absence| self.check_absence(absence))
    }

    /// Only a promotion loses a write: as its dry run has said, with all later ones, and into the file of the rejoin.
    fn check_loss(
        &self,
        lost: &Written,
        is_saved: impl Fn(&Disaster) -> bool,
        is_kept: impl Fn(usize) -> bool,
    ) -> Result<(), Violation> {
        let may_lose = |disaster: &&Disaster| {
            disaster.old == lost.site
                && lost.acknowledged >= Some(disaster.kept_until.saturating_sub(TOLERANCE))
                && Some(lost.sent) < disaster.ended
        };
        let Some(disaster) =
            self.disasters.iter().filter(may_lose).find(|disaster| is_saved(disaster))
        else {
            return Err(violation(
                "nothing_is_lost_unannounced",
                format!(
                    "{lost:?}, with {:?}",
                    Vec::from_iter(self.disasters.iter().map(|it| (
                        it.old,
                        it.kept_until,
                        it.ended
                    )))
                ),
            ));
        };
        let is_later = |(number, write): &(usize, &Written)| {
            is_kept(*number)
                && !write.sites[1 - disaster.old]
                && Some(write.sent) > lost.acknowledged
                && write.acknowledged < disaster.ended
        };
        match self.writes.iter().enumerate().find(is_later) {
            Some(later) => Err(violation(
                "a_promoted_mirror_is_an_earlier_state",
                format!("{lost:?} is lost, and {later:?} is not"),
            )),
            None => Ok(()),
        }
    }

    /// No read is older than it says, and no key expires early. An old primary is exempt until it is fenced.
    fn check_absence(&self, absence: &Absence) -> Result<(), Violation> {
        let write = &self.writes[absence.number];
        let is_exempt = |disaster: &Disaster| {
            let is_during =
                absence.answered > disaster.began && Some(absence.as_of) < disaster.ended;
            is_during
                && (absence.site == disaster.old
                    || write.site == disaster.old && write.sites == [true; 2])
        };
        let may_have_expired = absence.is_lease && absence.answered > write.sent + TTL / 5 * 4;
        let is_owed =
            write.acknowledged.is_some_and(|acknowledged| acknowledged + TOLERANCE < absence.as_of);
        if is_owed && !may_have_expired && !self.disasters.iter().any(is_exempt) {
            return Err(violation(
                "reads_are_as_new_as_they_say",
                format!("{absence:?} of {write:?}"),
            ));
        }
        Ok(())
    }
}
