//! Warns if `ringfort backup create` makes no progress, and ends the process if its directory hangs.
//!
//! The watchdog has its own thread, because a file system that hangs can also stop the thread of the backup.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use ringfort_backup::Activity;
use ringfort_backup::schedule::stall;
use ringfort_types::Monotonic;
use tokio::sync::watch;

use crate::exit::{Exit, Failure};
use crate::output;

const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The thread ends when this value is dropped.
pub(super) struct Watchdog {
    _keep_going: mpsc::SyncSender<()>,
    problem: watch::Receiver<Option<String>>,
}

impl Watchdog {
    /// A wait of the length `limit` ends the process.
    pub(super) fn start(activity: Activity, limit: Option<Duration>) -> Result<Self, Failure> {
        let ((keep_going, stopped), (shown, problem)) =
            (mpsc::sync_channel(0), watch::channel(None));
        let watch = move || {
            let is_running = || stopped.recv_timeout(LOOK_EVERY) == Err(RecvTimeoutError::Timeout);
            if let Some(problem) = await_hang(&activity, limit, &shown, is_running) {
                output::say(&format!(
                    "ringfort: {problem}, and gives up. The earlier restore points stay usable"
                ));
                std::process::exit(Exit::NotDone as i32);
            }
        };
        std::thread::Builder::new()
            .name("watchdog".into())
            .spawn(watch)
            .map_err(Failure::not_done)?;
        Ok(Self { _keep_going: keep_going, problem })
    }

    /// Why the backup makes no progress at present.
    pub(super) fn problem(&self) -> Option<String> {
        self.problem.borrow().clone()
    }
}

/// Returns the problem once a wait has reached the limit. `is_running` pauses between two looks, and says whether the backup goes on.
fn await_hang(
    activity: &Activity,
    limit: Option<Duration>,
    shown: &watch::Sender<Option<String>>,
    mut is_running: impl FnMut() -> bool,
) -> Option<String> {
    // Counting the looks leaves out the time in which the process was suspended.
    let mut now = Monotonic::default();
    while is_running() {
        now = now + LOOK_EVERY;
        let wait = activity.longest_wait(now);
        let problem = wait.as_ref().and_then(stall);
        let was_known = shown.send_replace(problem.clone()).is_some();
        let Some(((time, _), problem)) = wait.zip(problem) else { continue };
        if limit.is_some_and(|limit| time >= limit) {
            return Some(problem);
        }
        if !was_known {
            output::say(&format!("warning: {problem}"));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_wait_that_reaches_the_limit_ends_the_backup() {
        let hung = "the backup has waited 5m for b/";
        for (limit_s, wait_s, end, last_shown) in [
            (Some(315), 1000, Some(hung), hung),
            (Some(315), 310, None, "the backup has waited 1m for b/"),
            (None, 1000, None, "the backup has waited 16m for b/"),
        ] {
            let (activity, (shown, problem)) = (Activity::default(), watch::channel(None));
            let (mut seconds, mut waits) = (0..1000, Vec::new());
            let is_running = || {
                let second = seconds.next();
                if second.is_some_and(|second| second % wait_s == 0) {
                    waits.clear();
                    waits.push(activity.wait("b/"));
                }
                second.is_some()
            };
            let ended = await_hang(&activity, limit_s.map(Duration::from_secs), &shown, is_running);
            assert_eq!((ended.as_deref(), problem.borrow().as_deref()), (end, Some(last_shown)));
        }
    }
}
