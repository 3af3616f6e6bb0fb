//! The search for an order.
//!
//! The search follows Wing and Gong ("Testing and verifying concurrent objects", 1993). It builds an order call by call. The next call can
//! be any whose request precedes the latest possible moment of all remaining calls. If none fits, the search backtracks. Following Lowe
//! ("Testing for linearizability", 2017), states that were reached before are not explored again, and keys are checked separately.
//!
//! Versions determine the order of most writes, so few choices remain:
//! - A read that matches the current state is placed immediately, because this never prevents another call.
//! - Of the writes with a known version, only the next one can be placed.
//! - Pending calls are tried last, and only one of several with the same effect. Between two calls on a key, each pending call must lead to
//!   a new state of the key. If a state fails, so does the same state with more pending calls used, or at a later time.
//!
//! The search does not determine the smallest part of the history that has no order.

use crate::problem::{Call, NEVER, PendingCall, Problem};
use crate::state::{Idle, KeyState};
use crate::tried::Tried;

pub(crate) enum Found {
    Order,
    /// There is no order.
    Nothing(UnplacedCall),
    /// The search reached its limit.
    Undecided,
}

/// A call that has no place in any order.
pub(crate) struct UnplacedCall {
    /// The call with the earliest deadline of all remaining calls.
    pub(crate) call: u32,
    /// The state of the keys in the best order found, and the calls that could be next. `None` if versions and times alone
    /// exclude the call.
    pub(crate) best: Option<(Vec<KeyState>, Vec<u32>)>,
}

/// A partial order, and the resulting state of the keys.
#[derive(Clone)]
pub(crate) struct State {
    /// The placed calls as a bit set, without its first `full` words, in which all bits are set.
    pub(crate) full: usize,
    pub(crate) placed: Vec<u64>,
    count: usize,
    pub(crate) keys: Vec<KeyState>,
    /// The states of each key since the last call on it. Expirations and pending calls add to them.
    runs: Vec<Vec<KeyState>>,
    /// The pending calls that took effect, sorted.
    pub(crate) used: Vec<u32>,
    /// All later calls take effect at this time or later.
    pub(crate) now_us: u64,
}

#[derive(Clone, Copy)]
enum Move {
    Call(u32),
    Expire(usize),
    Pending(u32),
}

/// A state, the moves that remain to be tried, and the states that the latest move led to.
struct Frame {
    state: State,
    /// The last move is tried first.
    moves: Vec<Move>,
    next: Vec<State>,
}

/// The calls that can be next.
struct Window {
    calls: Vec<u32>,
    /// The call with the earliest deadline, and the deadline.
    first: Option<u32>,
    to_us: u64,
    /// The earliest `shows_by_us` of these calls that has not passed.
    shows_by_us: u64,
}

/// Searches an order of all calls. Adds the number of steps, at most `steps_max`, to `steps`.
pub(crate) fn search(problem: &Problem<'_>, steps_max: u64, steps: &mut u64) -> Found {
    if let Some(unplaced) = without_window(problem) {
        return Found::Nothing(unplaced);
    }
    let mut tried = Tried::default();
    let mut best: Option<State> = None;
    let mut stack = Vec::new();
    let steps_end = steps.saturating_add(steps_max);
    let mut reached = Some(State::start(problem));
    loop {
        if let Some(mut state) = reached.take() {
            if *steps >= steps_end {
                return Found::Undecided;
            }
            *steps += 1;
            let window = state.place_reads(problem);
            if state.count == problem.calls.len() {
                return Found::Order;
            }
            if tried.is_new(problem, &state, steps) {
                let moves = state.moves(problem, &window);
                stack.push(Frame { state, moves, next: Vec::new() });
            }
        }
        let Some(frame) = stack.last_mut() else {
            return Found::Nothing(best.unwrap_or_else(|| State::start(problem)).unplaced(problem));
        };
        reached = frame.next.pop();
        if reached.is_some() {
            continue;
        }
        if let Some(next) = frame.moves.pop() {
            frame.next = frame.state.after(problem, next);
        } else if let Some(frame) = stack.pop()
            && best.as_ref().is_none_or(|best| best.count < frame.state.count)
        {
            best = Some(frame.state);
        }
    }
}

impl State {
    fn start(problem: &Problem<'_>) -> Self {
        Self {
            full: 0,
            placed: Vec::new(),
            count: 0,
            keys: vec![KeyState::ABSENT; problem.keys.len()],
            runs: vec![Vec::new(); problem.keys.len()],
            used: Vec::new(),
            now_us: 0,
        }
    }

    fn is_placed(&self, call: u32) -> bool {
        let word = call as usize / 64;
        let bits = word
            .checked_sub(self.full)
            .map_or(u64::MAX, |at| self.placed.get(at).copied().unwrap_or(0));
        bits & (1 << (call % 64)) != 0
    }

    fn place(&mut self, problem: &Problem<'_>, call: u32) {
        let Call { parts, from_us, .. } = &problem.calls[call as usize];
        for part in parts {
            self.runs[part.key].clear();
        }
        let at = call as usize / 64 - self.full;
        self.placed.resize(self.placed.len().max(at + 1), 0);
        self.placed[at] |= 1 << (call % 64);
        let full = self.placed.iter().take_while(|word| **word == u64::MAX).count();
        self.placed.drain(..full);
        self.full += full;
        self.count += 1;
        self.now_us = self.now_us.max(*from_us);
    }

    fn window(&self, problem: &Problem<'_>) -> Window {
        let mut window =
            Window { calls: Vec::new(), first: None, to_us: NEVER, shows_by_us: NEVER };
        let first = u32::try_from(self.full * 64).unwrap_or(u32::MAX);
        for (index, call) in (first..).zip(&problem.calls[self.full * 64..]) {
            if call.from_us > window.to_us {
                break;
            }
            if !self.is_placed(index) {
                window.calls.push(index);
                if window.first.is_none() || call.to_us < window.to_us {
                    (window.first, window.to_us) = (Some(index), call.to_us);
                }
                if call.shows_by_us >= self.now_us {
                    window.shows_by_us = window.shows_by_us.min(call.shows_by_us);
                }
            }
        }
        window.calls.retain(|index| problem.calls[*index as usize].from_us <= window.to_us);
        window
    }

    /// Places all reads that match the current state. Returns the calls that can be next.
    fn place_reads(&mut self, problem: &Problem<'_>) -> Window {
        loop {
            let window = self.window(problem);
            let before = self.count;
            for index in &window.calls {
                let call = &problem.calls[*index as usize];
                // Placing the read now could prevent a call with an earlier deadline, or a pending call of the same batch.
                let takes =
                    call.from_us > self.now_us.max(window.shows_by_us) || call.after_pending;
                if !call.is_write()
                    && !takes
                    && self.may_follow(call.after)
                    && !self.keys_after(problem, Move::Call(*index)).is_empty()
                {
                    self.place(problem, *index);
                }
            }
            if self.count == before {
                return window;
            }
        }
    }

    fn may_follow(&self, after: Option<u32>) -> bool {
        after.is_none_or(|after| self.is_placed(after))
    }

    /// The possible moves. The last one is tried first.
    fn moves(&self, problem: &Problem<'_>, window: &Window) -> Vec<Move> {
        let mut moves = Vec::new();
        for class in &problem.classes {
            let unused = class.iter().find(|pending| self.used.binary_search(pending).is_err());
            moves.extend(
                unused
                    .filter(|pending| self.may_happen(problem, **pending, window))
                    .map(|pending| Move::Pending(*pending)),
            );
        }
        let due = |key: &KeyState| {
            key.version > 0 && key.expires_us <= window.to_us && key.expires_us < NEVER
        };
        moves.extend(
            self.keys
                .iter()
                .enumerate()
                .filter(|(_, key)| due(key))
                .map(|(key, _)| Move::Expire(key)),
        );
        let mut calls: Vec<_> =
            window.calls.iter().filter(|index| !self.is_placed(**index)).copied().collect();
        calls.retain(|index| self.may_follow(problem.calls[*index as usize].after));
        calls.sort_by_key(|index| std::cmp::Reverse(problem.calls[*index as usize].to_us));
        moves.extend(calls.into_iter().map(Move::Call));
        moves
    }

    fn may_happen(&self, problem: &Problem<'_>, pending: u32, window: &Window) -> bool {
        let pending = &problem.pending[pending as usize];
        pending.from_us <= window.to_us
            && pending.calls_before.iter().all(|call| self.is_placed(*call))
            && !pending.calls_behind.iter().any(|call| self.is_placed(*call))
            && !pending
                .pending_behind
                .iter()
                .any(|pending| self.used.binary_search(pending).is_ok())
    }

    /// The states after a move. There are none if it is impossible.
    fn after(&self, problem: &Problem<'_>, next: Move) -> Vec<Self> {
        let mut states = Vec::new();
        for keys in self.keys_after(problem, next) {
            let mut state = Self { keys, ..self.clone() };
            match next {
                Move::Call(call) => state.place(problem, call),
                Move::Expire(key) => {
                    state.now_us = self.now_us.max(self.keys[key].expires_us);
                    if !state.goes_further(self, key) {
                        continue;
                    }
                }
                Move::Pending(number) => {
                    let pending = &problem.pending[number as usize];
                    let at = state.used.partition_point(|used| *used < number);
                    state.used.insert(at, number);
                    state.now_us = self.now_us.max(pending.from_us);
                    match &pending.parts[..] {
                        [part]
                            if self.could_before(pending)
                                || !state.goes_further(self, part.key) =>
                        {
                            continue;
                        }
                        [_] => {}
                        parts => parts.iter().for_each(|part| state.runs[part.key].clear()),
                    }
                }
            }
            states.push(state);
        }
        states
    }

    /// Whether the key has a state that it did not have since the last call on it. Otherwise the moves since then were useless.
    fn goes_further(&mut self, before: &Self, key: usize) -> bool {
        self.runs[key].push(before.keys[key]);
        self.runs[key].iter().all(|was| was.version != self.keys[key].version)
    }

    /// Whether the pending call could have taken effect earlier since the last call on its key, with the same result. Then the
    /// moves in between were useless.
    fn could_before(&self, pending: &PendingCall<'_>) -> bool {
        let part = pending.parts[0];
        let could = |was: &KeyState| {
            part.event.condition().holds(was.version) && (part.is_put() || was.version > 0)
        };
        self.runs[part.key].iter().any(could)
    }

    fn keys_after(&self, problem: &Problem<'_>, next: Move) -> Vec<Vec<KeyState>> {
        let (parts, from_us, idle) = match next {
            Move::Call(call) => {
                let call = &problem.calls[call as usize];
                (&call.parts, call.from_us, Idle::Keep)
            }
            Move::Pending(pending) => {
                let pending = &problem.pending[pending as usize];
                let idle = if pending.parts.len() == 1 { Idle::Skip } else { Idle::Keep };
                (&pending.parts, pending.from_us, idle)
            }
            Move::Expire(key) => {
                let mut keys = self.keys.clone();
                keys[key] = keys[key].expired();
                return vec![keys];
            }
        };
        let now_us = self.now_us.max(from_us);
        let mut all = vec![self.keys.clone()];
        let mut after = Vec::new();
        for part in parts {
            let mut next = Vec::new();
            for keys in &all {
                keys[part.key].after(part, &problem.keys[part.key], now_us, idle, &mut after);
                next.extend(after.drain(..).map(|key| {
                    let mut keys = keys.clone();
                    keys[part.key] = key;
                    keys
                }));
            }
            all = next;
        }
        all
    }

    fn unplaced(self, problem: &Problem<'_>) -> UnplacedCall {
        let window = self.window(problem);
        UnplacedCall { call: window.first.unwrap_or(0), best: Some((self.keys, window.calls)) }
    }
}

/// Finds a call that versions and times alone exclude.
fn without_window(problem: &Problem<'_>) -> Option<UnplacedCall> {
    let call = problem.calls.iter().position(|call| call.from_us > call.to_us)?;
    Some(UnplacedCall { call: u32::try_from(call).unwrap_or(0), best: None })
}
