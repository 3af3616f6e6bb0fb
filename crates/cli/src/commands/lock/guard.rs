//! A second process that stops the command if `ringfort lock` cannot: because it was killed, or is paused.
//!
//! Its standard input has a line `GROUP DEADLINE GRACE` for each renewal, with times in milliseconds. At the deadline it kills the group.
//! When its input ends, it stops the group as `ringfort lock` would have.

use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use rustix::process::{Pid, Signal};

use super::group::{Group, TICK, now};
use super::helpers::helper;
use super::signals::Signals;
use crate::arguments::LockHelper;
use crate::output;

/// The guard, as its parent sees it. It is killed when this is dropped.
pub(super) struct Guard(Child);

impl Guard {
    pub(super) fn start() -> io::Result<Self> {
        // In a group of its own, so that signals for either of the other groups do not reach it.
        let mut command = helper(LockHelper::Guard);
        command.stdin(Stdio::piped()).stdout(Stdio::null()).process_group(0).spawn().map(Self)
    }

    pub(super) fn tell(
        &mut self,
        group: Group,
        deadline: Duration,
        grace: Duration,
    ) -> io::Result<()> {
        let line = format!(
            "{} {} {}\n",
            group.0.as_raw_nonzero(),
            deadline.as_millis(),
            grace.as_millis()
        );
        self.0.stdin.as_mut().ok_or(io::ErrorKind::BrokenPipe)?.write_all(line.as_bytes())
    }

    pub(super) fn require_running(&mut self) -> io::Result<()> {
        match self.0.try_wait()? {
            Some(status) => Err(io::Error::other(format!("its guard has ended ({status})"))),
            None => Ok(()),
        }
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        // A guard that finds its input closed would signal the group.
        if !std::thread::panicking()
            && let Err(error) = self.0.kill().and_then(|()| self.0.wait())
        {
            output::say(&format!("ringfort: the guard of the command cannot be ended: {error}"));
        }
    }
}

/// One line of the input.
struct Order {
    group: Group,
    deadline: Duration,
    grace: Duration,
}

impl Order {
    fn parse(line: &str) -> Option<Self> {
        let mut words = line.split(' ');
        // The group 1 would mean all processes.
        let group = words.next()?.parse().ok().filter(|id| *id > 1).and_then(Pid::from_raw)?;
        let mut time = || words.next()?.parse().ok().map(Duration::from_millis);
        Some(Self { group: Group(group), deadline: time()?, grace: time()? })
    }
}

/// The guard itself.
pub(super) async fn run() -> io::Result<()> {
    // A service manager sends SIGTERM to all processes, and the command may go on for a while.
    let _caught = Signals::catch()?;
    let (sender, orders) = mpsc::sync_channel(1);
    std::thread::Builder::new().spawn(move || {
        let mut orders = io::stdin().lines().map_while(|line| Order::parse(&line.ok()?));
        orders.try_for_each(|order| sender.send(order).ok())
    })?;
    let Ok(mut order) = orders.recv() else { return Ok(()) };
    loop {
        match orders.recv_timeout(order.deadline.saturating_sub(now()).min(TICK)) {
            Ok(next) => order = next,
            Err(RecvTimeoutError::Timeout) if now() < order.deadline => {}
            Err(RecvTimeoutError::Timeout) => return order.group.signal(Signal::KILL),
            Err(RecvTimeoutError::Disconnected) => {
                return order.group.stop(order.deadline.min(now() + order.grace)).await;
            }
        }
    }
}
