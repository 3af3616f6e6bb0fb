//! The full state of a group as a record: everything but the payloads of its entries.

use ringfort_types::{HardState, Index, ReplicaId, Term};

use super::fields::{RECORD_HEADER_BYTES, Target, read_base, read_hard_state};
use super::{Fields, SegmentId};
use crate::{Base, Damage, DamageKind};

/// Consecutive entries of one term, from `first` to the next run or the last entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TermRun {
    pub(crate) first: Index,
    pub(crate) term: Term,
}

/// The state of a group without payloads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StateRecord {
    pub(crate) replica: ReplicaId,
    /// Sequence number of the record that created the group. Records of earlier incarnations have
    /// lower ones.
    pub(crate) created: u64,
    pub(crate) hard_state: HardState,
    pub(crate) base: Base,
    /// Last index of the log, or the base if it is empty.
    pub(crate) last: Index,
    /// Damage of the group that is not repaired.
    pub(crate) damage: Option<Damage>,
    /// Terms of the live entries in order. The first run begins right after the base.
    pub(crate) terms: Vec<TermRun>,
}

/// No log can hold more live entries of one group than this.
const LIVE_ENTRIES_MAX: u64 = (1 << 28) - 1;

const DAMAGE_NONE: u8 = 0;
const DAMAGE_HARD_STATE: u8 = 1;
const DAMAGE_ENTRIES: u8 = 2;

/// Length of the record of a state with `runs` runs.
pub(crate) fn state_bytes(runs: usize) -> usize {
    RECORD_HEADER_BYTES + 16 + 24 + 24 + 8 + 1 + 32 + 16 * runs
}

pub(super) fn write(target: &mut Target<'_>, state: &StateRecord) {
    let mut put = |field: u64| target.bytes.extend_from_slice(&field.to_le_bytes());
    put(state.replica.0);
    put(state.created);
    target.put_hard_state(&state.hard_state);
    target.put_base(&state.base);
    let (tag, file, offset, first, last) = encode_damage(state.damage.as_ref());
    target.bytes.extend_from_slice(&state.last.0.to_le_bytes());
    target.bytes.extend_from_slice(&[tag]);
    let mut put = |field: u64| target.bytes.extend_from_slice(&field.to_le_bytes());
    for field in [file, offset, first, last] {
        put(field);
    }
    for run in &state.terms {
        put(run.first.0);
        put(run.term.0);
    }
}

fn encode_damage(damage: Option<&Damage>) -> (u8, u64, u64, u64, u64) {
    let Some(damage) = damage else {
        return (DAMAGE_NONE, 0, 0, 0, 0);
    };
    let file = SegmentId::of_file(&damage.file).unwrap_or_default().0;
    match damage.kind {
        DamageKind::HardStateLost => (DAMAGE_HARD_STATE, file, damage.offset, 0, 0),
        DamageKind::EntriesLost { first, last } => {
            (DAMAGE_ENTRIES, file, damage.offset, first.0, last.0)
        }
    }
}

pub(super) fn read(fields: &mut Fields<'_>) -> Option<StateRecord> {
    let replica = ReplicaId(fields.u64()?);
    let created = fields.u64()?;
    let hard_state = read_hard_state(fields)?;
    let base = read_base(fields)?;
    let last = Index(fields.u64()?);
    let damage = read_damage(fields)?;
    let mut terms = Vec::with_capacity(fields.0.len() / 16);
    while !fields.0.is_empty() {
        let first = Index(fields.u64()?);
        let term = Term(fields.u64()?);
        terms.push(TermRun { first, term });
    }
    let state = StateRecord { replica, created, hard_state, base, last, damage, terms };
    consistent(&state).then_some(state)
}

/// Whether the runs cover exactly the live entries. A state that violates this counts as damaged.
fn consistent(state: &StateRecord) -> bool {
    let base = state.base.applied.index;
    let Some(live) = state.last.0.checked_sub(base.0) else {
        return false;
    };
    let ordered = state.terms.windows(2).all(|pair| pair[0].first < pair[1].first);
    let begins = state.terms.first().map(|run| run.first);
    let ends = state.terms.last().is_none_or(|run| run.first <= state.last);
    live <= LIVE_ENTRIES_MAX && ordered && ends && begins == (live > 0).then(|| base.next())
}

fn read_damage(fields: &mut Fields<'_>) -> Option<Option<Damage>> {
    let tag = fields.u8()?;
    let segment = SegmentId(fields.u64()?);
    let offset = fields.u64()?;
    let first = Index(fields.u64()?);
    let last = Index(fields.u64()?);
    let kind = match tag {
        DAMAGE_NONE => return Some(None),
        DAMAGE_HARD_STATE => DamageKind::HardStateLost,
        DAMAGE_ENTRIES => DamageKind::EntriesLost { first, last },
        _ => return None,
    };
    Some(Some(Damage { file: segment.file(), offset, kind }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_that_announces_too_many_entries_is_refused() {
        let state = |last| StateRecord {
            replica: ReplicaId(1),
            created: 1,
            hard_state: HardState::default(),
            base: Base::default(),
            last: Index(last),
            damage: None,
            terms: vec![TermRun { first: Index(1), term: Term(1) }],
        };
        assert!(consistent(&state((1 << 28) - 1)));
        assert!(!consistent(&state(1 << 28)));
    }
}
