//! A model of the state that reopening may return after a crash.
//!
//! The log writes records in the order of submissions. Reopening must therefore return the groups as
//! they were after some number of records, at least up to the last submission that was reported
//! durable.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ringfort_log::{Base, GroupWrite, ReopenedLog, Submission};
use ringfort_types::{Entry, GroupId, HardState, Index, ReplicaId};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ModelGroup {
    pub(crate) replica: ReplicaId,
    pub(crate) hard_state: HardState,
    pub(crate) base: Base,
    pub(crate) entries: Vec<Entry>,
}

impl ModelGroup {
    pub(crate) fn last(&self) -> Index {
        Index(self.base.applied.index.0 + self.entries.len() as u64)
    }
}

pub(crate) type Groups = BTreeMap<GroupId, ModelGroup>;

/// One record.
#[derive(Clone, Debug)]
enum Change {
    Create(GroupId, ReplicaId),
    HardState(GroupId, HardState),
    Entry(GroupId, Entry),
    Compact(GroupId, Base),
    Drop(GroupId),
    /// The end of a submission.
    End(u16, u64),
}

/// What is durable, and what may be.
#[derive(Clone, Debug, Default)]
pub(crate) struct Model {
    durable: Groups,
    /// The state with all submissions.
    pub(crate) newest: Groups,
    changes: VecDeque<Change>,
    /// Submissions that are durable, reported or implied by a later one.
    ended: BTreeSet<(u16, u64)>,
}

impl Model {
    pub(crate) fn submit(&mut self, submission: &Submission) {
        let from = self.changes.len();
        for write in &submission.writes {
            match write {
                GroupWrite::Create { group, replica } => {
                    self.changes.push_back(Change::Create(*group, *replica));
                }
                GroupWrite::Append { group, hard_state, entries } => {
                    let entries = entries.iter().cloned();
                    self.changes.extend(entries.map(|entry| Change::Entry(*group, entry)));
                    let hard_state = hard_state.map(|state| Change::HardState(*group, state));
                    self.changes.extend(hard_state);
                }
                GroupWrite::Compact { group, base } => {
                    self.changes.push_back(Change::Compact(*group, *base));
                }
                GroupWrite::Drop { group } => self.changes.push_back(Change::Drop(*group)),
            }
        }
        self.changes.push_back(Change::End(submission.source.0, submission.id.0));
        for change in self.changes.iter().skip(from) {
            apply(&mut self.newest, change);
        }
    }

    /// A submission was reported as durable.
    pub(crate) fn durable(&mut self, source: u16, id: u64) {
        let is_it =
            |change: &Change| matches!(change, Change::End(s, i) if *s == source && *i == id);
        let Some(at) = self.changes.iter().position(is_it) else {
            assert!(self.ended.contains(&(source, id)), "{source}/{id} was never submitted");
            return;
        };
        for change in self.changes.drain(..=at) {
            if let Change::End(source, id) = change {
                self.ended.insert((source, id));
            }
            apply(&mut self.durable, &change);
        }
    }

    /// Checks that reopening may return this.
    pub(crate) fn check(&self, reopened: &ReopenedLog) {
        assert_eq!(reopened.findings, Vec::<String>::new(), "nothing is damaged");
        let found = plain(reopened);
        let mut groups = self.durable.clone();
        if same(&groups, &found) {
            return;
        }
        for change in &self.changes {
            apply(&mut groups, change);
            if same(&groups, &found) {
                return;
            }
        }
        panic!(
            "no prefix of what was submitted.\nfound   {}\ndurable {}\nnewest  {}",
            draw(&found),
            draw(&self.durable),
            draw(&self.newest)
        );
    }

    /// Continues from a reopened state.
    pub(crate) fn apply_full_state(&mut self, reopened: &ReopenedLog) {
        self.durable = plain(reopened);
        self.newest = self.durable.clone();
        self.changes.clear();
    }
}

/// The reopened state, which must have no damage.
pub(crate) fn plain(reopened: &ReopenedLog) -> Groups {
    let groups = reopened.groups.iter().map(|(id, group)| {
        assert_eq!(group.damage, None, "group {id}");
        let plain = ModelGroup {
            replica: group.replica,
            hard_state: group.hard_state,
            base: group.base,
            entries: group.entries.clone(),
        };
        (*id, plain)
    });
    groups.collect()
}

/// Whether two states are equal. A term may also be known from entries alone, if the hard state
/// behind them is missing.
fn same(groups: &Groups, found: &Groups) -> bool {
    groups.len() == found.len()
        && groups.iter().zip(found).all(|((id, group), (found_id, found))| {
            let newest = group.entries.last().map(|entry| entry.term);
            let hard_state = match newest.filter(|term| *term > group.hard_state.term) {
                Some(term) => HardState { term, vote: None, ..group.hard_state },
                None => group.hard_state,
            };
            id == found_id
                && group.replica == found.replica
                && hard_state == found.hard_state
                && group.base == found.base
                && group.entries == found.entries
        })
}

fn apply(groups: &mut Groups, change: &Change) {
    match change {
        Change::Create(id, replica) => {
            let group = ModelGroup {
                replica: *replica,
                hard_state: HardState::default(),
                base: Base::default(),
                entries: Vec::new(),
            };
            groups.insert(*id, group);
        }
        Change::HardState(id, state) => groups.get_mut(id).unwrap().hard_state = *state,
        Change::Entry(id, entry) => {
            let group = groups.get_mut(id).unwrap();
            let before = usize::try_from(entry.index.0 - group.base.applied.index.0 - 1).unwrap();
            group.entries.truncate(before);
            assert_eq!(group.entries.len(), before);
            group.entries.push(entry.clone());
        }
        Change::Compact(id, base) => compact(groups.get_mut(id).unwrap(), *base),
        Change::Drop(id) => {
            groups.remove(id);
        }
        Change::End(..) => {}
    }
}

fn compact(group: &mut ModelGroup, base: Base) {
    let at = base.applied;
    let holds = at == group.base.applied
        || group.entries.iter().any(|entry| entry.index == at.index && entry.term == at.term);
    if holds {
        group.entries.retain(|entry| entry.index > at.index);
    } else {
        group.entries.clear();
    }
    group.base = base;
}

fn draw(groups: &Groups) -> String {
    let groups = groups.iter().map(|(id, group)| {
        let entries = group
            .entries
            .iter()
            .map(|entry| format!("{}.{}({})", entry.index, entry.term, entry.payload.len()));
        let entries: Vec<String> = entries.collect();
        format!(
            "\n  {id}: r{} {:?} {:?} {}",
            group.replica,
            group.hard_state,
            group.base,
            entries.join(" ")
        )
    });
    groups.collect()
}
