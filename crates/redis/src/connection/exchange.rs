//! One request on its way to the leader, and the policy for its retries.
//!
//! An election is only a pause: the request is sent again, with the same session and sequence number, for up to [`PATIENCE`]. That time
//! begins again whenever the leader reports that the request is running.

use std::sync::Arc;
use std::time::Duration;

use ringfort_request::redis::RedisRequest;
use ringfort_request::{Backoff, Cause, Code, Refusal};
use ringfort_types::{Monotonic, Outcome};

use super::trials::Kind;

/// How long a request is retried.
pub const PATIENCE: Duration = Duration::from_secs(30);
/// How long a request in doubt waits for a busy database. A shard recognises the request for much longer.
const DOUBT_MAX: Duration = Duration::from_secs(600);
const ATTEMPT_TIME: Duration = Duration::from_secs(5);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(100));
/// A script that was running on this many leaders when they were lost may be what crashes them.
const LOST_LEADERS_MAX: u32 = 2;

/// What follows a refusal.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Retry,
    /// No attempt had an effect. Every program of the request gets this error.
    Fail(String),
    /// No attempt had an effect. The first program gets this error, and the connection is closed.
    GiveUp(String),
    /// The outcome is unknown, so the connection is closed without a reply.
    Abandon,
}

#[derive(Debug)]
pub(super) struct Exchange {
    pub(super) request: Arc<RedisRequest>,
    /// Is present if the request may write, and says something about further requests of this kind.
    pub(super) kind: Option<Kind>,
    /// Whether the request only [prepares](super::errands) the request of the waiting programs.
    pub(super) is_errand: bool,
    since: Monotonic,
    /// When the leader last refused the request because the database was busy.
    busy: Option<Monotonic>,
    /// The next attempt is not sent before this time.
    pub(super) next_attempt: Monotonic,
    pause: Duration,
    /// Whether an attempt may have been executed.
    pub(super) is_in_doubt: bool,
    lost_leaders: u32,
}

impl Exchange {
    #[inline]
    pub(super) fn new(now: Monotonic, request: RedisRequest) -> Self {
        let (request, pause) = (Arc::new(request), BACKOFF.min);
        Self {
            request,
            kind: None,
            is_errand: false,
            since: now,
            busy: None,
            next_attempt: now,
            pause,
            is_in_doubt: false,
            lost_leaders: 0,
        }
    }

    /// The deadline of an attempt that is sent now.
    pub(super) fn deadline(&self, now: Monotonic) -> Monotonic {
        // A very short attempt could end before the leader has said that the database is still busy.
        let shortest = if self.busy.is_some() { ATTEMPT_TIME / 5 } else { BACKOFF.max };
        (now + ATTEMPT_TIME).min(self.end()).max(now + shortest)
    }

    /// The leader runs the request as a long program. From now on, no refusal can prove that the request has had no effect.
    pub(super) fn handle_progress(&mut self, now: Monotonic) {
        (self.since, self.next_attempt, self.busy) = (now, now, None);
        self.is_in_doubt |= self.request.is_write();
    }

    /// When the retries end. A request in doubt cannot get `BUSY`, so it goes on waiting for the database.
    fn end(&self) -> Monotonic {
        let busy = self.busy.filter(|_| self.is_in_doubt);
        busy.map_or(self.since, |busy| busy.min(self.since + DOUBT_MAX)) + PATIENCE
    }

    pub(super) fn handle_refusal(&mut self, now: Monotonic, refusal: &Refusal) -> Verdict {
        // The first attempt for a piece waits until the client has read the previous piece, which can take any time.
        if self.request.piece.is_some() && self.pause == BACKOFF.min {
            self.since = now;
        }
        let may_have_run = self.request.is_write() && refusal.outcome != Some(Outcome::NotApplied);
        self.is_in_doubt |= may_have_run;
        // The refusal of a read has this outcome only if the read has a script, and its leader was lost before the answer.
        let is_lost = may_have_run || refusal.outcome == Some(Outcome::Unknown);
        self.lost_leaders += u32::from(is_lost && refusal.code == Code::Unavailable);
        let is_suspect = self.request.has_script && self.lost_leaders >= LOST_LEADERS_MAX;
        let is_busy = refusal.has_cause(&Cause::DatabaseBusy);
        self.busy = is_busy.then_some(now).or(self.busy);
        if refusal.code.is_transient() && !is_suspect && now < self.end() {
            self.next_attempt = now + self.pause;
            self.pause = BACKOFF.after(self.pause);
            return Verdict::Retry;
        }
        match (self.is_in_doubt, refusal.code.is_transient() && !is_busy) {
            (true, _) => Verdict::Abandon,
            (false, true) => Verdict::GiveUp(error_of(refusal)),
            (false, false) => Verdict::Fail(error_of(refusal)),
        }
    }
}

/// The error reply to a command that was refused and had no effect.
#[must_use]
pub fn error_of(refusal: &Refusal) -> String {
    let detail = &refusal.detail;
    match refusal.code {
        _ if refusal.has_cause(&Cause::DatabaseBusy) => {
            format!("BUSY {detail}: wait for it to finish, or stop it with SCRIPT KILL")
        }
        // Job queues survive this code, and stop at most others.
        _ if refusal.code.is_transient() => {
            format!("LOADING the database is not available: {detail}")
        }
        // The refusal's own text offers stale reads, which Redis clients cannot ask for.
        Code::NotPrimary => format!(
            "READONLY this cluster is not the primary: connect to the Redis port of {}",
            refusal.primary().map_or("the primary".into(), |url| format!("the cluster at {url}"))
        ),
        Code::StorageFull => format!("OOM command not allowed: {detail}"),
        _ => format!("ERR {detail}"),
    }
}
