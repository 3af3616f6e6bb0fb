//! The process group of the command, and the clock of its deadlines.

use std::io;
use std::process::Child;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};
use rustix::time::{ClockId, clock_gettime};

/// How often deadlines, processes and the terminal are looked at.
pub(super) const TICK: Duration = Duration::from_millis(25);

/// How long killed processes may take to end. One that waits for a disk, or that belongs to another user, may never do so.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy)]
pub(super) struct Group(pub(super) Pid);

/// The state of the command itself.
pub(super) enum Leader {
    Running,
    /// With the signal.
    Stopped(i32),
    /// With the exit code that a shell would report.
    Ended(u8),
}

impl Group {
    pub(super) fn led_by(child: &Child) -> Self {
        Self(Pid::from_child(child))
    }

    /// Does not reap the leader, so the id stays that of this group.
    pub(super) fn leader(self) -> io::Result<Leader> {
        let changes = WaitIdOptions::EXITED | WaitIdOptions::STOPPED;
        let options = changes | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let Some(status) = waitid(WaitId::Pid(self.0), options)? else {
            return Ok(Leader::Running);
        };
        Ok(match (status.exit_status(), status.terminating_signal(), status.stopping_signal()) {
            (Some(code), _, _) => Leader::Ended(u8::try_from(code).unwrap_or(u8::MAX)),
            (_, Some(signal), _) => Leader::Ended(code_of_signal(signal)),
            (_, _, Some(signal)) => Leader::Stopped(signal),
            _ => Leader::Running,
        })
    }

    /// A group that is gone needs no signal.
    pub(super) fn signal(self, signal: Signal) -> io::Result<()> {
        match kill_process_group(self.0, signal) {
            Ok(()) | Err(Errno::SRCH) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Sends a signal that stopped processes handle too.
    pub(super) fn wake_with(self, signal: Signal) -> io::Result<()> {
        self.signal(signal)?;
        self.signal(Signal::CONT)
    }

    /// Sends SIGTERM, and SIGKILL at `kill_at`. Returns when no process of the group runs.
    pub(super) async fn stop(self, kill_at: Duration) -> io::Result<()> {
        let asked = async {
            if now() < kill_at {
                self.wake_with(Signal::TERM)?;
            }
            self.ends_by(kill_at).await
        };
        let asked = asked.await;
        // In any case: a search of `/proc` can miss a process that was just forked.
        let killed = self.signal(Signal::KILL);
        if self.ends_by(now() + KILL_TIMEOUT).await? {
            return Ok(());
        }
        asked.and(killed)?;
        Err(io::Error::other(format!(
            "process group {} has survived SIGKILL",
            self.0.as_raw_nonzero()
        )))
    }

    async fn ends_by(self, end: Duration) -> io::Result<bool> {
        while let Some(left) = end.checked_sub(now()) {
            if !self.runs()? {
                return Ok(true);
            }
            tokio::time::sleep(left.min(TICK)).await;
        }
        Ok(false)
    }

    /// Whether the group has a process that is no zombie. Signal 0 would count those.
    fn runs(self) -> io::Result<bool> {
        for entry in std::fs::read_dir("/proc")? {
            // Other entries are no processes, and a process may end at any time.
            let Ok(stat) = std::fs::read(entry?.path().join("stat")) else { continue };
            if running_group(&String::from_utf8_lossy(&stat)) == Some(self.0.as_raw_nonzero().get())
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// The time since the boot, which is the same for all processes and includes suspensions.
pub(super) fn now() -> Duration {
    // It is not negative.
    Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default()
}

/// The exit code that a shell reports for a process that this signal has ended.
pub(super) fn code_of_signal(signal: i32) -> u8 {
    u8::try_from(128 + signal).unwrap_or(u8::MAX)
}

/// The group in `ID (NAME) STATE PARENT GROUP …`, unless the process has ended.
fn running_group(stat: &str) -> Option<i32> {
    let mut fields = stat.rsplit_once(") ")?.1.split(' ');
    fields.next().filter(|state| !matches!(*state, "Z" | "X"))?;
    fields.nth(1)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zombies_do_not_run_and_names_may_be_anything() {
        assert_eq!(running_group("12 (sh) S 1 12 3"), Some(12));
        assert_eq!(running_group("12 (a) Z 1 2 (b) T 1 34 3"), Some(34));
        assert_eq!(running_group("12 (sh) Z 1 12 3"), None);
        assert_eq!(running_group("cpu 1 2 3"), None);
    }
}
