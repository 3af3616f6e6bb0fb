//! Decides when a node checks that the last scheduled backup can still be restored.
//!
//! The node that has last seen the files checks them, because the target may be its own disk. The other nodes take over if that node is
//! lost, or proves nothing for a long time.

use std::time::Duration;

use ringfort_status::backups::ScheduledBackup;
use ringfort_types::Monotonic;

/// The interval of the checks. A check that takes longer has failed.
const CHECK_EVERY: Duration = Duration::from_secs(60);
/// Each stored proof changes the catalog, so an unchanged result is stored only this often.
const STORE_EVERY: Duration = Duration::from_secs(600);
/// A node that restarts is back sooner, and causes no new backup.
const LOST_AFTER: Duration = Duration::from_secs(60);
/// The other nodes check too when the checks of one node have failed for this long.
const FAILING_MAX: Duration = Duration::from_secs(360);
/// The time in which the other nodes can find the backup of a lost node, before that backup stops being good.
const SEARCH_TIME: Duration = Duration::from_secs(10);

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Proof {
    Whole,
    /// A file is missing, damaged or unreadable, or the key does not open the backup. The second field has the newest older backup.
    Lost(String, Option<Box<ScheduledBackup>>),
    /// The check could not be made.
    Unknown(String),
    /// The node that has last seen the files is lost, and no other node has found them.
    NodeIsLost,
}

/// Since when a value has stayed the same, by the monotonic clock.
#[derive(Debug)]
pub(super) struct Unchanged<T>(Option<(T, Monotonic)>);

impl<T> Default for Unchanged<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T: PartialEq> Unchanged<T> {
    /// For how long each call has had this value. Zero if there is no value.
    pub(super) fn duration(&mut self, now: Monotonic, value: Option<T>) -> Duration {
        let known = self.0.take().filter(|(known, _)| Some(known) == value.as_ref());
        self.0 = known.or(value.map(|value| (value, now)));
        self.0.as_ref().map_or(Duration::ZERO, |(_, since)| now.since(*since))
    }
}

/// What a node can do about the stored backup.
#[derive(Clone, Copy)]
pub(super) struct Standing {
    /// This node has last seen the files.
    pub(super) is_holder: bool,
    pub(super) is_holder_absent: bool,
    pub(super) can_check: bool,
    pub(super) hung_checks: usize,
    /// The age of the stored proof.
    pub(super) age: Duration,
}

pub(super) enum Action {
    Check,
    Store(Proof),
}

#[derive(Debug, Default)]
pub(super) struct Prover {
    absence: Unchanged<String>,
    failing: Unchanged<u64>,
    unproven: Unchanged<(u64, Option<u64>)>,
    began: Option<Monotonic>,
    /// The backup that is being checked, and the result once there is one.
    open: Option<(ScheduledBackup, Option<Proof>)>,
}

impl Prover {
    pub(super) fn handle_checked(&mut self, proof: Proof) {
        if let Some((_, result)) = &mut self.open {
            *result = Some(proof);
        }
    }

    pub(super) fn look(
        &mut self,
        now: Monotonic,
        last: &ScheduledBackup,
        standing: Standing,
    ) -> Option<Action> {
        let absence =
            self.absence.duration(now, standing.is_holder_absent.then(|| last.node.clone()));
        let unproven =
            self.unproven.duration(now, Some((last.backup.unix_ms, last.proven_unix_ms)));
        let failing =
            self.failing.duration(now, last.problem.as_ref().map(|_| last.backup.unix_ms));
        let is_due = self.began.is_none_or(|began| now.since(began) >= CHECK_EVERY);
        self.open.take_if(|(checked, _)| checked != last);
        if let Some((_, result)) = &mut self.open
            && (is_due || result.is_some())
        {
            let proof =
                result.get_or_insert_with(|| Proof::Unknown("the target does not answer".into()));
            let is_news = match proof {
                Proof::Whole => {
                    !standing.is_holder || last.problem.is_some() || standing.age >= STORE_EVERY
                }
                Proof::Unknown(_) => last.problem.is_none() || last.proven_unix_ms.is_some(),
                Proof::Lost(..) | Proof::NodeIsLost => true,
            };
            // The result is offered until the record has it, or until the next check is due.
            let action = is_news.then(|| Action::Store(proof.clone()));
            self.open.take_if(|_| is_due || !is_news);
            return action;
        }
        if absence >= LOST_AFTER + SEARCH_TIME && last.proven_unix_ms.is_some() {
            return Some(Action::Store(Proof::NodeIsLost));
        }
        let is_in_charge = standing.is_holder
            || absence >= LOST_AFTER
            || unproven >= 2 * STORE_EVERY
            || failing >= FAILING_MAX;
        // Each check that hangs keeps a thread, so the pause grows fourfold with each of them.
        let pause = CHECK_EVERY * (1 << (2 * standing.hung_checks.min(15)));
        (self.began.is_none_or(|began| now.since(began) >= pause)
            && is_in_charge
            && standing.can_check)
            .then(|| {
                (self.began, self.open) = (Some(now), Some((last.clone(), None)));
                Action::Check
            })
    }
}
