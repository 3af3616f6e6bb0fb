//! What the clients and the operator have seen, and its comparison with the final state of both clusters.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message;
use ringfort_mirror::Clusters;
use ringfort_request::{BackupCall, BackupPage, BackupRead, BackupStep, ChangeKind, Operation};

use super::clients::{STREAM, TTL, operations};
use super::host::Site;
use super::world::World;
use super::{Counts, operator};
use crate::cluster::mix::{MILLI, SECOND};
use crate::cluster::report::Violation;

/// For the drift of a node's clock since it has read the wall clock, and for rounding.
const TOLERANCE: u64 = 100 * MILLI;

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

#[derive(Debug, Default)]
pub(super) struct Journal {
    pub(super) writes: Vec<Written>,
    pub(super) absences: Vec<Absence>,
    pub(super) disasters: Vec<Disaster>,
    pub(super) is_mirrored_since: Option<u64>,
    pub(super) counts: Counts,
}

/// Versions and values, by key. A message has the name of its stream and its id as its key.
type State = BTreeMap<String, (u64, String)>;

fn violation(name: &'static str, what: String) -> Violation {
    Violation { name, what }
}

/// The clients have ended.
pub(super) async fn run(world: &World) -> Result<Counts, Violation> {
    loop {
        world.pause(SECOND).await;
        let primary = operator::settle(world).await;
        let (Some(state), Some(copy)) =
            (state_of(world, primary).await, state_of(world, 1 - primary).await)
        else {
            continue;
        };
        let has_leases = state.keys().any(|key| key.starts_with("lease/"));
        let difference = state.iter().find(|(key, item)| copy.get(*key) != Some(item));
        *world.stage.borrow_mut() = format!(
            "leases are left: {has_leases}; the mirror has {} of {} items, and lacks {difference:?}",
            copy.len(),
            state.len()
        );
        if !has_leases && state == copy {
            return world.journal.borrow().check(&state);
        }
    }
}

async fn state_of(world: &World, site: usize) -> Option<State> {
    let (host, mut state) = (Site { world, site, stalls_until: 0 }, State::new());
    for shard in 0..world.shards {
        let (mut after, mut cursor) = (None, Some(Bytes::new()));
        while cursor.is_some() {
            let read = BackupRead { after, cursor, bytes_max: 1 << 20, ..BackupRead::default() };
            let answer = host
                .own(BackupCall { origin: None, shard, step: Some(BackupStep::Read(read)) })
                .await;
            let page = BackupPage::decode(answer.ok()?).ok().filter(|page| !page.is_gone)?;
            for item in &page.changes {
                let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
                let name = match item.kind() {
                    _ if item.position > 0 => return None,
                    ChangeKind::Put => text(&item.key),
                    ChangeKind::Appended => format!("{}/{}", text(&item.key), item.version),
                    _ => continue,
                };
                state.insert(name, (item.version, text(&item.value)));
            }
            (after, cursor) = (Some(page.through), page.cursor);
        }
    }
    Some(state)
}

impl Journal {
    fn check(&self, state: &State) -> Result<Counts, Violation> {
        let is_kept = |number: usize| state.contains_key(&format!("mark/{number}"));
        self.check_effects(state, is_kept)?;
        let mut counts = Counts { writes: self.writes.len() as u64, ..self.counts };
        for (number, write) in self.writes.iter().enumerate() {
            let is_saved = |disaster: &Disaster, is_change| {
                disaster.saved.contains(&(format!("mark/{number}").into(), is_change))
            };
            let Some((version, _)) = state.get(&format!("mark/{number}")) else {
                counts.lost += 1;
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
            .try_for_each(|absence| self.check_absence(absence))?;
        Ok(counts)
    }

    /// The state is that of the writes whose marks it has, each applied once and as a whole.
    fn check_effects(
        &self,
        state: &State,
        is_kept: impl Fn(usize) -> bool,
    ) -> Result<(), Violation> {
        let (mut expected, mut messages) = (BTreeMap::<String, i64>::new(), Vec::new());
        for (number, write) in self.writes.iter().enumerate().filter(|(number, _)| is_kept(*number))
        {
            for operation in operations(number, write.client) {
                let key = String::from_utf8_lossy(operation.key().as_bytes()).into_owned();
                match operation {
                    Operation::Increment { step, .. } => {
                        *expected.entry(key).or_default() += step.by;
                    }
                    Operation::Put { ttl: None, .. } => {
                        expected.insert(key, i64::try_from(number).unwrap_or(i64::MAX));
                    }
                    Operation::Delete { .. } => _ = expected.remove(&key),
                    Operation::Append { .. } => messages.push(number.to_string()),
                    _ => {}
                }
            }
        }
        let (stream, keys): (Vec<_>, Vec<_>) =
            state.iter().partition(|(key, _)| key.starts_with(STREAM));
        let found = BTreeSet::from_iter(
            keys.into_iter().map(|(key, (_, value))| (key.clone(), value.clone())),
        );
        let expected =
            BTreeSet::from_iter(expected.into_iter().map(|(key, value)| (key, value.to_string())));
        let mut stream = Vec::from_iter(stream.into_iter().map(|(_, (_, value))| value.clone()));
        stream.sort();
        messages.sort();
        if found != expected || stream != messages {
            let what = format!(
                "found or expected: {:?}; {} of {} messages",
                &found ^ &expected,
                stream.len(),
                messages.len()
            );
            return Err(violation("writes_are_whole_and_once", what));
        }
        Ok(())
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
