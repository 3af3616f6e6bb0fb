//! A timer that is finer than the runtime's timers, which count whole milliseconds. A delay before a sync is often much shorter.

use std::io;

use ringfort_listener::clock;
use ringfort_types::Monotonic;
use tokio::runtime::Runtime;

/// Wakes one task at a time of the [clock]. Systems other than Linux use the runtime's timers.
pub(crate) struct Alarm {
    #[cfg(target_os = "linux")]
    timer: linux::Timer,
}

impl Alarm {
    pub(super) fn new(runtime: &Runtime) -> io::Result<Self> {
        let _context = runtime.enter();
        Ok(Self {
            #[cfg(target_os = "linux")]
            timer: linux::Timer::new()?,
        })
    }

    /// Waits until this time. Nothing is lost if the future is dropped.
    pub(super) async fn wait_until(&mut self, time: Monotonic) {
        #[cfg(target_os = "linux")]
        match self.timer.wait_until(time).await {
            Ok(()) => return,
            Err(error) => {
                tracing::debug!(%error, "a wait uses a coarse timer, because the fine timer has failed");
            }
        }
        tokio::time::sleep(time.since(clock::now())).await;
    }
}

#[cfg(target_os = "linux")]
mod linux {
    use std::io;
    use std::time::Duration;

    use ringfort_types::Monotonic;
    use rustix::time::{
        Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
        timerfd_settime,
    };
    use tokio::io::AsyncReadExt;
    use tokio::net::unix::pipe::Receiver;

    pub(super) struct Timer {
        /// A timer is read like a pipe.
        file: Receiver,
        /// The time for which the timer is set, until the timer has fired.
        set_for: Option<Monotonic>,
    }

    impl Timer {
        pub(super) fn new() -> io::Result<Self> {
            let flags = TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK;
            let file = timerfd_create(TimerfdClockId::Boottime, flags)?;
            Ok(Self { file: Receiver::from_owned_fd_unchecked(file)?, set_for: None })
        }

        pub(super) async fn wait_until(&mut self, time: Monotonic) -> io::Result<()> {
            if self.set_for != Some(time) {
                // A time of zero would stop the timer.
                let since_boot = Duration::from_nanos(time.0.max(1));
                let it_value = Timespec::try_from(since_boot).map_err(io::Error::other)?;
                let setting = Itimerspec { it_interval: Timespec::default(), it_value };
                timerfd_settime(&self.file, TimerfdTimerFlags::ABSTIME, &setting)?;
                self.set_for = Some(time);
            }
            // The timer returns its number of expirations, which each setting resets.
            self.file.read_exact(&mut [0; 8]).await?;
            self.set_for = None;
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn each_wait_lasts_until_its_time_even_if_that_time_has_passed() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let mut alarm = Alarm::new(&runtime).unwrap();
        for micros in [200, 0, 3000, 0] {
            let time = clock::now() + Duration::from_micros(micros);
            for _ in 0..2 {
                let wait = async {
                    tokio::time::timeout(Duration::from_secs(30), alarm.wait_until(time)).await
                };
                runtime.block_on(wait).unwrap();
                assert!(clock::now() >= time);
            }
        }
    }
}
