//! Holds a request back until the feature level that it needs is known. That needs no other node.
//!
//! No request passes before this node has seen the level for its session and its operations. Leaders rely on that. Only the first worker
//! knows whether the level is about to rise, so requests wait here while it is asked.

use std::time::Duration;

use ringfort_request::{Cause, Code, Context, Refusal};
use ringfort_types::{FeatureLevel, Monotonic, Outcome};

use super::layout::KeyRequest;

/// How long a request waits for the feature level, which a new cluster raises in its first seconds.
const LEVEL_WAIT_MAX: Duration = Duration::from_secs(3);
/// The pause between two questions about the level.
const ASK_INTERVAL: Duration = Duration::from_millis(5);
/// The levels that requests wait for, in ascending order.
pub(super) const GATED: [FeatureLevel; 5] = [
    FeatureLevel::SESSIONS,
    FeatureLevel::OPERATIONS,
    FeatureLevel::QUEUES,
    FeatureLevel::JOB_ERRORS,
    FeatureLevel::GROUP_UPDATES,
];
pub(super) const NO_LEVEL: &str =
    "not all nodes are known to support sessions: start or upgrade them, or use an idempotency key";

/// Whether the cluster has a feature level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LevelState {
    /// The cluster has reached the level. The level never falls again.
    Reached,
    /// The cluster has not reached the level yet, but no node is known to prevent that.
    Expected,
    /// A node is silent, runs an earlier version, or holds the upgrade.
    Prevented,
}

/// What the first worker knows about the levels that writes need.
#[derive(Clone, Debug)]
pub(super) struct LevelReport {
    /// For each of [`GATED`]: its state, and the nodes to start or upgrade for it, as text. The text is empty if the upgrade is only held.
    pub(super) levels: [(LevelState, String); GATED.len()],
}

impl LevelReport {
    pub(super) fn all(state: LevelState) -> Self {
        Self { levels: GATED.map(|_| (state, String::new())) }
    }

    fn of(&self, level: FeatureLevel) -> &(LevelState, String) {
        &self.levels[GATED.partition_point(|gated| *gated < level).min(GATED.len() - 1)]
    }

    fn state(&self, level: FeatureLevel) -> LevelState {
        self.of(level).0
    }

    fn verdict(&self, level: FeatureLevel) -> Result<(), Refusal> {
        let (state, lacking) = self.of(level);
        let (code, detail) = match state {
            LevelState::Reached => return Ok(()),
            // The node that opened the session has seen the level, so the client can go there.
            _ if level <= FeatureLevel::SESSIONS => (Code::Unavailable, NO_LEVEL.to_owned()),
            LevelState::Expected => {
                (Code::Unavailable, format!("{}: that is not known yet", Cause::NeedsUpgrade))
            }
            LevelState::Prevented if lacking.is_empty() => (
                Code::Conflict,
                format!("{}: run `ringfort cluster upgrade finish`", Cause::NeedsUpgrade),
            ),
            LevelState::Prevented => {
                (Code::Conflict, format!("{}: start or upgrade {lacking}", Cause::NeedsUpgrade))
            }
        };
        let cause = (code == Code::Conflict).then(|| Box::new(Cause::NeedsUpgrade));
        Err(Refusal { cause, ..Refusal::not_applied(code, detail) })
    }
}

/// Until when a request with this deadline waits for the level. Half of its time is left for the write.
pub(super) fn level_deadline(now: Monotonic, deadline: Monotonic) -> Monotonic {
    now + LEVEL_WAIT_MAX.min(deadline.since(now) / 2)
}

/// A write that waits for the level.
#[derive(Debug)]
pub(super) struct Held<W> {
    pub(super) waiter: W,
    pub(super) context: Context,
    pub(super) request: KeyRequest,
    until: Monotonic,
    bytes: usize,
}

/// The requests of one worker that wait for the level.
#[derive(Debug)]
pub(super) struct LevelGate<W> {
    /// The cluster is known to have this level.
    level: FeatureLevel,
    /// The requests that wait for the level, in order of arrival.
    held: Vec<Held<W>>,
    bytes: usize,
    /// The limits on the number and the size of the requests in `held`.
    requests_max: usize,
    bytes_max: usize,
    /// When the first worker is asked next. `None` while it is being asked, or no write waits.
    ask_due: Option<Monotonic>,
}

impl<W> LevelGate<W> {
    pub(super) fn new(requests_max: usize, bytes_max: usize) -> Self {
        let (held, ask_due) = (Vec::new(), None);
        Self { level: FeatureLevel::FIRST, held, bytes: 0, requests_max, bytes_max, ask_due }
    }

    /// Whether a request may be executed now. Otherwise it has to be held.
    pub(super) fn is_open_for(&self, request: &KeyRequest) -> bool {
        request.level() <= self.level
    }

    /// Holds a write until the level is known.
    ///
    /// # Errors
    /// Too many writes wait. One always fits.
    pub(super) fn hold(
        &mut self,
        now: Monotonic,
        context: &Context,
        request: KeyRequest,
        waiter: impl FnOnce() -> W,
    ) -> Result<(), Refusal> {
        let bytes = request.bytes();
        if self.held.is_empty() {
            self.ask_due = Some(now);
        } else if self.held.len() >= self.requests_max || self.bytes + bytes > self.bytes_max {
            let detail = "too many writes wait until all nodes are known to support them";
            return Err(Refusal::not_applied(Code::Overloaded, detail));
        }
        self.bytes += bytes;
        let until = level_deadline(now, context.deadline);
        self.held.push(Held { waiter: waiter(), context: context.clone(), request, until, bytes });
        Ok(())
    }

    /// When [`Self::poll_question`] is due.
    pub(super) fn due(&self) -> Option<Monotonic> {
        self.ask_due
    }

    /// Whether the first worker has to be asked for the level now.
    pub(super) fn poll_question(&mut self, now: Monotonic) -> bool {
        self.ask_due.take_if(|due| *due <= now).is_some()
    }

    /// Handles the first worker's answer. Returns the writes that wait no longer, each with whether it may be executed.
    pub(super) fn handle_level(
        &mut self,
        now: Monotonic,
        report: &LevelReport,
    ) -> Vec<(Held<W>, Result<(), Refusal>)> {
        for level in GATED {
            if report.state(level) == LevelState::Reached {
                self.level = self.level.max(level);
            }
        }
        let ends = |held: &mut Held<W>| {
            report.state(held.request.level()) != LevelState::Expected || held.until <= now
        };
        let judge = |held: Held<W>| {
            self.bytes -= held.bytes;
            let verdict = report.verdict(held.request.level());
            let outcome = held.request.is_write().then_some(Outcome::NotApplied);
            let verdict = verdict.map_err(|refusal| Refusal { outcome, ..refusal });
            (held, verdict)
        };
        let ended = self.held.extract_if(.., ends).map(judge).collect();
        self.ask_due = (!self.held.is_empty()).then(|| now + ASK_INTERVAL);
        ended
    }
}

#[cfg(test)]
mod tests {
    use ringfort_request::{Condition, Identity, Operation, Principal, Trace, Write};
    use ringfort_types::{Key, SessionId};

    use super::*;

    fn at(ms: u64) -> Monotonic {
        Monotonic(ms * 1_000_000)
    }

    fn context(deadline_ms: u64) -> Context {
        let (principal, trace) = (Principal::default(), Trace::default());
        Context { arrived: at(0), deadline: at(deadline_ms), principal, trace }
    }

    fn write() -> KeyRequest {
        let session = SessionId(1);
        let key = Key::new("four".to_owned()).unwrap();
        KeyRequest::Write(Write {
            operation: Operation::Delete { key, condition: Condition::Always },
            identity: Identity::Session { session, sequence: 1, lowest_open: 1 },
        })
    }

    /// Holds a write, and uses the write's deadline as its waiter.
    fn hold(gate: &mut LevelGate<u64>, deadline_ms: u64) -> Result<(), Code> {
        let held = gate.hold(at(0), &context(deadline_ms), write(), || deadline_ms);
        held.map_err(|refusal| refusal.code)
    }

    fn answer(gate: &mut LevelGate<u64>, ms: u64, level: LevelState) -> (Vec<u64>, bool) {
        assert!(gate.poll_question(at(ms)) && !gate.poll_question(at(ms)));
        let ended = gate.handle_level(at(ms), &LevelReport::all(level));
        let passes = ended.iter().any(|(_, verdict)| verdict.is_ok());
        (ended.into_iter().map(|(held, _)| held.waiter).collect(), passes)
    }

    #[test]
    fn a_write_waits_for_an_expected_level_for_half_its_time_and_three_seconds_at_most() {
        let mut gate = LevelGate::new(9, 99);
        [1000, 60_000].into_iter().try_for_each(|ms| hold(&mut gate, ms)).unwrap();
        assert_eq!(answer(&mut gate, 490, LevelState::Expected), (vec![], false));
        assert_eq!(answer(&mut gate, 500, LevelState::Expected), (vec![1000], false));
        assert_eq!(answer(&mut gate, 3000, LevelState::Expected), (vec![60_000], false));
        assert_eq!(gate.due(), None);
    }

    #[test]
    fn a_new_operation_is_refused_with_the_node_that_lacks_it_while_sessions_pass() {
        let key = Key::new("k").unwrap();
        let operation = Operation::Expire { key, ttl: None, condition: Condition::Always };
        let expire = KeyRequest::Write(Write { operation, identity: Identity::None });
        let mut gate = LevelGate::new(9, 99);
        gate.hold(at(0), &context(1000), expire.clone(), || 0).unwrap();
        hold(&mut gate, 1000).unwrap();
        let mut report = LevelReport::all(LevelState::Reached);
        report.levels[1..].fill((LevelState::Prevented, "node3".into()));
        let [(_, Err(refusal)), (_, Ok(()))] = &gate.handle_level(at(0), &report)[..] else {
            panic!("one write is refused, and one passes");
        };
        assert!(refusal.detail.contains("start or upgrade node3"), "{refusal}");
        assert!(!gate.is_open_for(&expire));
        gate.handle_level(at(1), &LevelReport::all(LevelState::Reached));
        assert!(gate.is_open_for(&expire));
    }

    #[test]
    fn waiting_writes_are_limited_and_end_together() {
        for (requests_max, bytes_max, level) in
            [(2, 99, LevelState::Reached), (9, 8, LevelState::Prevented)]
        {
            let mut gate = LevelGate::new(requests_max, bytes_max);
            let held = [1000, 2000, 3000].map(|ms| hold(&mut gate, ms));
            assert_eq!(held, [Ok(()), Ok(()), Err(Code::Overloaded)]);
            let passes = level == LevelState::Reached;
            assert_eq!(answer(&mut gate, 0, level), (vec![1000, 2000], passes));
            assert_eq!(gate.is_open_for(&write()), passes);
            assert_eq!(gate.bytes, 0);
        }
    }
}
