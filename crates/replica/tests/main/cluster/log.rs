//! The durable log of one replica, in memory.

use ringfort_log::{Base, GroupWrite, ReopenedGroup};
use ringfort_types::{Entry, Index};

/// Changes what a start would find.
pub(super) fn apply(log: &mut ReopenedGroup, writes: Vec<GroupWrite>) {
    for write in writes {
        match write {
            GroupWrite::Append { hard_state, entries, .. } => {
                log.hard_state = hard_state.unwrap_or(log.hard_state);
                for entry in entries {
                    append(log, entry);
                }
            }
            GroupWrite::Compact { base, .. } => compact(log, base),
            GroupWrite::Create { .. } | GroupWrite::Drop { .. } => {
                panic!("only the host creates and drops groups")
            }
        }
    }
}

/// Number of entries after `base` up to `index`, inclusive.
fn count_to(base: Index, index: Index) -> usize {
    usize::try_from(index.0.saturating_sub(base.0)).unwrap_or(usize::MAX)
}

fn append(group: &mut ReopenedGroup, entry: Entry) {
    let base = group.base.applied.index;
    let before = count_to(base, entry.index);
    let fits = before > 0 && before <= group.entries.len() + 1;
    assert!(fits, "entry {} does not follow the log", entry.index);
    group.entries.truncate(before - 1);
    group.entries.push(entry);
}

fn compact(group: &mut ReopenedGroup, base: Base) {
    let old = group.base.applied;
    let index = base.applied.index;
    let kept = if index == old.index {
        (base.applied.term == old.term).then_some(0)
    } else {
        let upto = count_to(old.index, index);
        let at_base = upto.checked_sub(1).and_then(|at| group.entries.get(at));
        at_base.filter(|entry| entry.term == base.applied.term).map(|_| upto)
    };
    group.entries.drain(..kept.unwrap_or(group.entries.len()));
    group.base = base;
}
