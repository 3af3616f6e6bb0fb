//! States that announce far more entries than the log holds.

use bytes::Bytes;
use ringfort_types::{HardState, ReplicaId};

use super::*;
use crate::format::TermRun;

const STATE_AT: Location = Location { segment: SegmentId(1), offset: 72 };
/// No machine has memory for a slot for each of these entries.
const LAST: Index = Index(1 << 40);

fn announced() -> Slots {
    let state = StateRecord {
        replica: ReplicaId(1),
        created: 1,
        hard_state: HardState::default(),
        base: Base::default(),
        last: LAST,
        damage: None,
        terms: vec![TermRun { first: Index(1), term: Term(1) }],
    };
    let mut slots = Slots::default();
    slots.apply_full_state(&state, STATE_AT);
    slots
}

fn slot() -> Slot {
    let payload = Some(Payload::Held(Bytes::new()));
    Slot { term: Term(1), payload, stored_in: SegmentId(1), sequence: 2 }
}

fn indexes(slots: Slots) -> Vec<Index> {
    slots.into_entries().map(|(index, _)| index).collect()
}

#[test]
fn announced_entries_take_no_memory_and_are_lost_unless_they_are_found() {
    let mut slots = announced();
    for index in [1, 2, 4] {
        assert!(slots.fill(Index(index), slot()).is_none());
    }
    assert_eq!(slots.lost(None), Some((Index(3), LAST, STATE_AT)));
    let damaged = Location { offset: 512, ..STATE_AT };
    slots.mark_lost_from(Index(2), damaged);
    assert_eq!(slots.lost(None), Some((Index(2), LAST, damaged)));
    slots.truncate_lost();
    assert_eq!(indexes(slots), [Index(1)]);
}

#[test]
fn announced_entries_are_not_missed_after_their_compaction() {
    let mut slots = announced();
    assert!(slots.append(LAST.next(), slot(), STATE_AT));
    let mut base = Base::default();
    (base.applied.index, base.applied.term) = (LAST, Term(1));
    assert!(slots.compact(&Base::default(), &base));
    assert_eq!(slots.lost(None), None);
    assert_eq!(indexes(slots), [LAST.next()]);
}
