//! Holds a request back until its worker knows that the cluster has the feature level that the request needs.
//!
//! Every request needs [`FeatureLevel::FLOOR`], and some need a higher level. Leaders rely on this check. Only the first worker knows
//! whether the level is about to rise, so requests wait here while it is asked.

use std::time::Duration;

use ringfort_request::{Cause, Code, Context, Refusal};
use ringfort_types::{FeatureLevel, Monotonic, Outcome};

use super::layout::KeyRequest;

/// How long a request waits for the feature level, which a new cluster raises in its first seconds.
const LEVEL_WAIT_MAX: Duration = Duration::from_secs(3);
/// The pause between two questions about the level.
const ASK_INTERVAL: Duration = Duration::from_millis(5);

/// What the first worker expects of the feature level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outlook {
    /// The cluster serves nothing yet, for this reason.
    BelowFloor(String),
    /// No node is known to keep the cluster from the newest level.
    Expected,
    /// The upgrade is held.
    Held,
    /// These nodes are silent, or run the previous release.
    Lacking(String),
}

impl Outlook {
    fn refusal(&self) -> Refusal {
        let needs_upgrade = |remedy: &str| {
            Refusal::not_applied(Code::Conflict, format!("{}: {remedy}", Cause::NeedsUpgrade))
                .with_cause(Cause::NeedsUpgrade)
        };
        match self {
            Self::BelowFloor(reason) => Refusal::not_applied(Code::Unavailable, reason.clone()),
            Self::Expected => {
                let detail = format!("{}: that is not known yet", Cause::NeedsUpgrade);
                Refusal::not_applied(Code::Unavailable, detail)
            }
            Self::Held => needs_upgrade("run `ringfort cluster upgrade finish`"),
            Self::Lacking(nodes) => needs_upgrade(&format!("start or upgrade {nodes}")),
        }
    }
}

/// Whether a request may be executed at this active level. Otherwise it has to be held.
pub(super) fn allows(active: FeatureLevel, request: &KeyRequest) -> bool {
    active >= request.level().unwrap_or(FeatureLevel::FLOOR)
}

/// A request that waits for the level.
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
    /// The requests in order of arrival.
    held: Vec<Held<W>>,
    bytes: usize,
    /// The limits on the number and the size of the requests in `held`.
    requests_max: usize,
    bytes_max: usize,
    /// When the first worker is asked next. `None` while it is being asked, or no request waits.
    ask_due: Option<Monotonic>,
}

impl<W> LevelGate<W> {
    pub(super) fn new(requests_max: usize, bytes_max: usize) -> Self {
        Self { held: Vec::new(), bytes: 0, requests_max, bytes_max, ask_due: None }
    }

    /// Holds a request until the level is known, but leaves it half of its time.
    ///
    /// # Errors
    /// Too many requests wait. One always fits.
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
            let detail = "too many requests wait until the cluster's feature level has risen";
            return Err(of(&request, Refusal::not_applied(Code::Overloaded, detail)));
        }
        self.bytes += bytes;
        let until = now + LEVEL_WAIT_MAX.min(context.deadline.since(now) / 2);
        self.held.push(Held { waiter: waiter(), context: context.clone(), request, until, bytes });
        Ok(())
    }

    /// When [`Self::poll_question`] is due.
    pub(super) fn due(&self) -> Option<Monotonic> {
        self.ask_due
    }

    /// Whether the first worker has to be asked now.
    pub(super) fn poll_question(&mut self, now: Monotonic) -> bool {
        self.ask_due.take_if(|due| *due <= now).is_some()
    }

    /// Handles the first worker's answer. Returns the requests that wait no longer, each with whether it may be executed.
    pub(super) fn handle_outlook(
        &mut self,
        now: Monotonic,
        active: FeatureLevel,
        outlook: &Outlook,
    ) -> Vec<(Held<W>, Result<(), Refusal>)> {
        // The map with the floor may still be on its way to this worker.
        let is_hopeless =
            active >= FeatureLevel::FLOOR && matches!(outlook, Outlook::Held | Outlook::Lacking(_));
        let ends =
            |held: &mut Held<W>| allows(active, &held.request) || is_hopeless || held.until <= now;
        let judge = |held: Held<W>| {
            self.bytes -= held.bytes;
            let verdict = match allows(active, &held.request) {
                true => Ok(()),
                false => Err(of(&held.request, outlook.refusal())),
            };
            (held, verdict)
        };
        let ended = self.held.extract_if(.., ends).map(judge).collect();
        self.ask_due = (!self.held.is_empty()).then(|| now + ASK_INTERVAL);
        ended
    }
}

/// Only the refusal of a write has an outcome.
fn of(request: &KeyRequest, refusal: Refusal) -> Refusal {
    Refusal { outcome: request.is_write().then_some(Outcome::NotApplied), ..refusal }
}

#[cfg(test)]
mod tests {
    use ringfort_request::{
        Condition, Consume, ConsumeStep, Identity, Operation, Principal, Trace, Write,
    };
    use ringfort_types::Key;

    use super::*;

    const OLD: FeatureLevel = FeatureLevel(6);

    fn at(ms: u64) -> Monotonic {
        Monotonic(ms * 1_000_000)
    }

    fn context(deadline_ms: u64) -> Context {
        let (principal, trace) = (Principal::default(), Trace::default());
        Context { arrived: at(0), deadline: at(deadline_ms), principal, trace }
    }

    /// Holds a write, and uses the write's deadline as its waiter.
    fn hold(gate: &mut LevelGate<u64>, deadline_ms: u64) -> Result<(), Code> {
        let key = Key::new("four").unwrap();
        let operation = Operation::Delete { key, condition: Condition::Always };
        let write = KeyRequest::Write(Write { operation, identity: Identity::None });
        let held = gate.hold(at(0), &context(deadline_ms), write, || deadline_ms);
        held.map_err(|refusal| refusal.code)
    }

    fn answer(
        gate: &mut LevelGate<u64>,
        ms: u64,
        active: FeatureLevel,
        outlook: &Outlook,
    ) -> Vec<(u64, Result<(), Code>)> {
        assert!(gate.poll_question(at(ms)) && !gate.poll_question(at(ms)));
        let ended = gate.handle_outlook(at(ms), active, outlook).into_iter();
        ended.map(|(held, verdict)| (held.waiter, verdict.map_err(|it| it.code))).collect()
    }

    #[test]
    fn a_write_waits_for_the_floor_for_half_its_time_and_three_seconds_at_most() {
        let (mut gate, below) = (LevelGate::new(9, 99), Outlook::BelowFloor(String::new()));
        [1000, 60_000].into_iter().try_for_each(|ms| hold(&mut gate, ms)).unwrap();
        assert_eq!(answer(&mut gate, 480, OLD, &Outlook::Held), [], "the map is on its way");
        assert_eq!(answer(&mut gate, 490, OLD, &below), []);
        assert_eq!(answer(&mut gate, 500, OLD, &below), [(1000, Err(Code::Unavailable))]);
        assert_eq!(answer(&mut gate, 3000, OLD, &below), [(60_000, Err(Code::Unavailable))]);
        assert_eq!(gate.due(), None);
    }

    #[test]
    fn a_new_operation_is_refused_with_the_node_that_lacks_it_while_others_pass() {
        let mut gate = LevelGate::new(9, 99);
        let step = Some(ConsumeStep::ClaimExisting(ringfort_request::Claim::default()));
        let consume = Consume { step, ..Consume::default() }.into();
        let operation = Operation::Consume { key: Key::new("jobs").unwrap(), consume };
        let claim = KeyRequest::Write(Write { operation, identity: Identity::None });
        gate.hold(at(0), &context(1000), claim, || 0).unwrap();
        hold(&mut gate, 1000).unwrap();
        let lacking = Outlook::Lacking("node3".into());
        let ended = gate.handle_outlook(at(0), FeatureLevel::FLOOR, &lacking);
        let [(new, Err(refusal)), (_, Ok(()))] = &ended[..] else {
            panic!("one request is refused, and one passes");
        };
        assert!(refusal.detail.contains("start or upgrade node3"), "{refusal}");
        assert!(allows(FeatureLevel::NEWEST, &new.request));
    }

    #[test]
    fn waiting_writes_are_limited_and_end_together() {
        for (requests_max, bytes_max) in [(2, 99), (9, 8)] {
            let mut gate = LevelGate::new(requests_max, bytes_max);
            let held = [1000, 2000, 3000].map(|ms| hold(&mut gate, ms));
            assert_eq!(held, [Ok(()), Ok(()), Err(Code::Overloaded)]);
            let ended = answer(&mut gate, 0, FeatureLevel::FLOOR, &Outlook::Expected);
            assert_eq!(ended, [(1000, Ok(())), (2000, Ok(()))]);
            assert_eq!(gate.bytes, 0);
        }
    }
}
