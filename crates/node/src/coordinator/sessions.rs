//! Checks the session of a write, and the feature level that it needs, before it goes to its shards. That needs no other node.
//!
//! No write passes before this node has seen the level for its session and its operations. Leaders rely on that. Only the first worker
//! knows whether the level is about to rise, so writes wait here while it is asked.

use std::time::Duration;

use ringfort_request::{Code, Context, Identity, Operation, Refusal};
use ringfort_types::limits::VERSION_MAX;
use ringfort_types::{ClusterId, FeatureLevel, Monotonic};

use super::layout::KeyRequest;

/// How long a request waits for the feature level, which a new cluster raises in its first seconds.
const LEVEL_WAIT_MAX: Duration = Duration::from_secs(3);
/// The pause between two questions about the level.
const ASK_INTERVAL: Duration = Duration::from_millis(5);
pub(super) const NO_LEVEL: &str =
    "not all nodes are known to support sessions: start or upgrade them, or use an idempotency key";

/// Whether the cluster has a feature level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LevelState {
    /// It has. The level never falls.
    Reached,
    /// No node is known to keep it from rising.
    Expected,
    /// A node is silent, runs an earlier version, or holds the upgrade.
    Prevented,
}

/// What the first worker knows about the levels that writes need.
#[derive(Clone, Debug)]
pub(super) struct LevelReport {
    pub(super) sessions: LevelState,
    pub(super) operations: LevelState,
    /// The nodes to start or upgrade for the level of operations, as text. Empty if the upgrade is only held.
    pub(super) lacking: String,
}

impl LevelReport {
    pub(super) fn all(state: LevelState) -> Self {
        Self { sessions: state, operations: state, lacking: String::new() }
    }

    fn state(&self, level: FeatureLevel) -> LevelState {
        if level > FeatureLevel::SESSIONS { self.operations } else { self.sessions }
    }

    fn verdict(&self, level: FeatureLevel) -> Result<(), Refusal> {
        const NEEDS: &str =
            "increment, expire, ttl=keep and if_value need a finished upgrade of all nodes";
        let (code, detail) = match self.state(level) {
            LevelState::Reached => return Ok(()),
            // The node that opened the session has seen the level, so the client can go there.
            _ if level <= FeatureLevel::SESSIONS => (Code::Unavailable, NO_LEVEL.to_owned()),
            LevelState::Expected => (Code::Unavailable, format!("{NEEDS}: that is not known yet")),
            LevelState::Prevented if self.lacking.is_empty() => {
                (Code::Conflict, format!("{NEEDS}: run `ringfort cluster upgrade finish`"))
            }
            LevelState::Prevented => {
                (Code::Conflict, format!("{NEEDS}: start or upgrade {}", self.lacking))
            }
        };
        Err(Refusal::not_applied(code, detail))
    }
}

/// The feature level that a request needs.
fn level_of(request: &KeyRequest) -> FeatureLevel {
    let own = match request.identity() {
        Some(Identity::Session { .. }) => FeatureLevel::SESSIONS,
        _ => FeatureLevel::FIRST,
    };
    request.operations().iter().map(Operation::level).fold(own, FeatureLevel::max)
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

/// The session check of one worker.
#[derive(Debug)]
pub(super) struct Sessions<W> {
    cluster: ClusterId,
    /// The cluster is known to have this level.
    level: FeatureLevel,
    /// In order of arrival.
    held: Vec<Held<W>>,
    bytes: usize,
    /// Limits of `held`.
    requests_max: usize,
    bytes_max: usize,
    /// When the first worker is asked next. `None` while it is being asked, or no write waits.
    ask_due: Option<Monotonic>,
}

impl<W> Sessions<W> {
    pub(super) fn new(cluster: ClusterId, requests_max: usize, bytes_max: usize) -> Self {
        let (held, ask_due) = (Vec::new(), None);
        Self {
            cluster,
            level: FeatureLevel::FIRST,
            held,
            bytes: 0,
            requests_max,
            bytes_max,
            ask_due,
        }
    }

    /// Checks the session of a request, if it has one. Returns whether the request may be executed now. Otherwise it has to be held.
    ///
    /// # Errors
    /// The write must not be executed.
    pub(super) fn check(&self, context: &Context, request: &KeyRequest) -> Result<bool, Refusal> {
        let has_level = level_of(request) <= self.level;
        let Some(&Identity::Session { session, sequence, lowest_open }) = request.identity() else {
            return Ok(has_level);
        };
        if !(1..=VERSION_MAX).contains(&sequence) {
            let detail = "the sequence number of a write is from 1 to 2^53 - 1";
            return Err(Refusal::not_applied(Code::InvalidArgument, detail));
        }
        if !session.is_issued(self.cluster, &context.principal) {
            let detail = "this user has not opened this session in this cluster: open a new one";
            return Err(Refusal::not_applied(Code::SessionExpired, detail));
        }
        if sequence < lowest_open {
            let detail =
                "the sequence number is below the lowest open one; the write was not executed";
            return Err(Refusal::not_applied(Code::SessionExpired, detail));
        }
        Ok(has_level)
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
        let bytes = request.operations().iter().map(bytes_of).sum();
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
        for level in [FeatureLevel::SESSIONS, FeatureLevel::OPERATIONS] {
            if report.state(level) == LevelState::Reached {
                self.level = self.level.max(level);
            }
        }
        let ends = |held: &mut Held<W>| {
            report.state(level_of(&held.request)) != LevelState::Expected || held.until <= now
        };
        let judge = |held: Held<W>| {
            self.bytes -= held.bytes;
            let verdict = report.verdict(level_of(&held.request));
            (held, verdict)
        };
        let ended = self.held.extract_if(.., ends).map(judge).collect();
        self.ask_due = (!self.held.is_empty()).then(|| now + ASK_INTERVAL);
        ended
    }
}

fn bytes_of(operation: &Operation) -> usize {
    operation.key().as_bytes().len() + operation.value_bytes()
}

#[cfg(test)]
mod tests {
    use ringfort_request::{Condition, Principal, Trace, Write};
    use ringfort_types::{Key, SessionId};

    use super::*;

    const CLUSTER: ClusterId = ClusterId(7);

    fn at(ms: u64) -> Monotonic {
        Monotonic(ms * 1_000_000)
    }

    fn context(deadline_ms: u64) -> Context {
        let (principal, trace) = (Principal::default(), Trace::default());
        Context { arrived: at(0), deadline: at(deadline_ms), principal, trace }
    }

    fn write(cluster: ClusterId, sequence: u64, lowest_open: u64) -> KeyRequest {
        let session = SessionId::issue(1 << 20, cluster, &Principal::default());
        let key = Key::new("four".to_owned()).unwrap();
        KeyRequest::Write(Write {
            operation: Operation::Delete { key, condition: Condition::Always },
            identity: Identity::Session { session, sequence, lowest_open },
        })
    }

    /// Holds a write, whose waiter is its deadline.
    fn hold(sessions: &mut Sessions<u64>, deadline_ms: u64) -> Result<(), Code> {
        let held =
            sessions.hold(at(0), &context(deadline_ms), write(CLUSTER, 1, 1), || deadline_ms);
        held.map_err(|refusal| refusal.code)
    }

    fn answer(sessions: &mut Sessions<u64>, ms: u64, level: LevelState) -> (Vec<u64>, bool) {
        assert!(sessions.poll_question(at(ms)) && !sessions.poll_question(at(ms)));
        let ended = sessions.handle_level(at(ms), &LevelReport::all(level));
        let passes = ended.iter().any(|(_, verdict)| verdict.is_ok());
        (ended.into_iter().map(|(held, _)| held.waiter).collect(), passes)
    }

    #[test]
    fn a_write_needs_a_session_of_this_cluster_and_an_open_sequence() {
        let sessions = Sessions::<u64>::new(CLUSTER, 9, 99);
        let check = |write| sessions.check(&context(1), &write).map_err(|refusal| refusal.code);
        assert_eq!(check(write(CLUSTER, 0, 0)), Err(Code::InvalidArgument));
        assert_eq!(check(write(ClusterId(8), 1, 1)), Err(Code::SessionExpired));
        assert_eq!(check(write(CLUSTER, 1, 2)), Err(Code::SessionExpired));
        assert_eq!(check(write(CLUSTER, 2, 2)), Ok(false));
    }

    #[test]
    fn a_write_waits_for_an_expected_level_for_half_its_time_and_three_seconds_at_most() {
        let mut sessions = Sessions::new(CLUSTER, 9, 99);
        [1000, 60_000].into_iter().try_for_each(|ms| hold(&mut sessions, ms)).unwrap();
        assert_eq!(answer(&mut sessions, 490, LevelState::Expected), (vec![], false));
        assert_eq!(answer(&mut sessions, 500, LevelState::Expected), (vec![1000], false));
        assert_eq!(answer(&mut sessions, 3000, LevelState::Expected), (vec![60_000], false));
        assert_eq!(sessions.due(), None);
    }

    #[test]
    fn a_new_operation_is_refused_with_the_node_that_lacks_it_while_sessions_pass() {
        let key = Key::new("k").unwrap();
        let operation = Operation::Expire { key, ttl: None, condition: Condition::Always };
        let expire = KeyRequest::Write(Write { operation, identity: Identity::None });
        let mut sessions = Sessions::new(CLUSTER, 9, 99);
        sessions.hold(at(0), &context(1000), expire.clone(), || 0).unwrap();
        hold(&mut sessions, 1000).unwrap();
        let report = LevelReport {
            sessions: LevelState::Reached,
            operations: LevelState::Prevented,
            lacking: "node3".into(),
        };
        let [(_, Err(refusal)), (_, Ok(()))] = &sessions.handle_level(at(0), &report)[..] else {
            panic!("one write is refused, and one passes");
        };
        assert!(refusal.detail.contains("start or upgrade node3"), "{refusal}");
        assert_eq!(sessions.check(&context(1), &expire), Ok(false));
        sessions.handle_level(at(1), &LevelReport::all(LevelState::Reached));
        assert_eq!(sessions.check(&context(1), &expire), Ok(true));
    }

    #[test]
    fn waiting_writes_are_limited_and_end_together() {
        for (requests_max, bytes_max, level) in
            [(2, 99, LevelState::Reached), (9, 8, LevelState::Prevented)]
        {
            let mut sessions = Sessions::new(CLUSTER, requests_max, bytes_max);
            let held = [1000, 2000, 3000].map(|ms| hold(&mut sessions, ms));
            assert_eq!(held, [Ok(()), Ok(()), Err(Code::Overloaded)]);
            let passes = level == LevelState::Reached;
            assert_eq!(answer(&mut sessions, 0, level), (vec![1000, 2000], passes));
            assert_eq!(sessions.check(&context(1), &write(CLUSTER, 1, 1)), Ok(passes));
            assert_eq!(sessions.bytes, 0);
        }
    }
}
