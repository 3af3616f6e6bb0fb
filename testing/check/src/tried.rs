//! The states that the search has reached. A state that is not better than an earlier one is not explored.

use std::collections::HashMap;

use crate::Condition;
use crate::problem::{PendingCall, Problem};
use crate::search::State;
use crate::state::KeyState;

/// For each set of placed calls and state of the keys: the times, and the pending calls used, with which it was reached.
#[derive(Default)]
pub(crate) struct Tried {
    states: HashMap<Placed, Vec<(u64, Vec<u32>)>>,
}

#[derive(PartialEq, Eq, Hash)]
struct Placed {
    full: usize,
    placed: Vec<u64>,
    keys: Vec<KeyState>,
}

impl Tried {
    /// Records a state. Returns whether it is new: no equal state was reached at the same time or earlier with a subset of its
    /// pending calls. Comparisons count as steps too.
    pub(crate) fn is_new(&mut self, problem: &Problem<'_>, state: &State, steps: &mut u64) -> bool {
        const COMPARED_PER_STEP: usize = 32;
        let placed =
            Placed { full: state.full, placed: state.placed.clone(), keys: state.keys.clone() };
        let alive = state.used.iter().copied();
        let alive: Vec<_> =
            alive.filter(|used| !state.is_over(&problem.pending[*used as usize])).collect();
        let used = spent(problem, state.now_us, &alive);
        let tried = self.states.entry(placed).or_default();
        let as_good = |(now_us, better): &(u64, Vec<u32>)| {
            *now_us <= state.now_us
                && better.len() <= used.len()
                && spent(problem, state.now_us, better)
                    .iter()
                    .all(|one| used.binary_search(one).is_ok())
        };
        *steps += (tried.len() / COMPARED_PER_STEP) as u64;
        if tried.iter().any(as_good) {
            return false;
        }
        tried.push((state.now_us, alive));
        true
    }
}

/// Normalizes a set of used pending calls. Of those with the same effect from now on, only the number matters.
fn spent(problem: &Problem<'_>, now_us: u64, used: &[u32]) -> Vec<u32> {
    let mut spent = Vec::with_capacity(used.len());
    let mut counts: Vec<(u32, u32)> = Vec::new();
    for number in used {
        let pending = &problem.pending[*number as usize];
        match pending.alike {
            Some(first) if pending.from_us <= now_us && pending.expires_us <= now_us => {
                match counts.iter_mut().find(|(kind, _)| *kind == first) {
                    Some((_, count)) => *count += 1,
                    None => counts.push((first, 1)),
                }
            }
            _ => spent.push(*number),
        }
    }
    spent.extend(counts.into_iter().flat_map(|(first, count)| first..first + count));
    spent.sort_unstable();
    spent
}

impl State {
    /// Whether the pending call has become impossible, because the version in its condition has passed.
    fn is_over(&self, pending: &PendingCall<'_>) -> bool {
        let [part] = pending.parts[..] else {
            return false;
        };
        let key = self.keys[part.key];
        match part.event.condition() {
            Condition::Version(version) => {
                (1..=key.last).contains(&version) && version != key.version
            }
            Condition::Always | Condition::Absent | Condition::Exists => false,
        }
    }
}
