//! `ringfort lock`: runs a command while a lock is held.
//!
//! ```text
//!   ringfort lock ──── renews the lock, passes signals on, and stops the command
//!    ├─ the command    in a process group of its own; it begins as `lock-gate`
//!    └─ lock-guard     learns each deadline, and stops that group if `ringfort lock` is killed or paused
//! ```
//!
//! The lock is released only when no process of the group runs.

mod acquire;
mod gate;
mod group;
mod guard;
mod helpers;
mod signals;
mod terminal;

use std::os::unix::ffi::OsStrExt;
use std::process::{Child, ExitCode};
use std::sync::Arc;
use std::time::Duration;

use ringfort_client::{Lock, LockError};
use ringfort_types::Key;
use rustix::process::Signal;

use self::group::{Group, Leader, TICK, code_of_signal, now};
use self::guard::Guard;
use self::helpers::cannot_supervise;
use self::signals::Signals;
use self::terminal::Terminal;
use crate::arguments::{LockArguments, LockHelper};
use crate::exit::{Exit, Failure};
use crate::output;

pub(crate) async fn run(arguments: LockArguments) -> Result<ExitCode, Failure> {
    let format = arguments.connection.output;
    lock_and_run(&arguments).await.map(ExitCode::from).map_err(|failure| failure.in_format(format))
}

pub(crate) async fn run_helper(helper: LockHelper) -> Result<Exit, Failure> {
    let ended = match helper {
        LockHelper::Gate => return Err(gate::run()),
        LockHelper::Guard => guard::run().await,
        LockHelper::Terminal => terminal::give_to_parent(),
    };
    ended.map_err(|error| Failure::not_done(format_args!("{}: {error}", helper.name())))?;
    Ok(Exit::Done)
}

async fn lock_and_run(arguments: &LockArguments) -> Result<u8, Failure> {
    let ttl = arguments.ttl;
    let grace = arguments.grace.unwrap_or(ttl / 5);
    if grace > ttl / 3 {
        return Err(Failure::usage(
            "--grace: at most a third of --ttl, to leave time for renewals",
        ));
    }
    let key = Key::new(arguments.name.as_bytes().to_vec()).map_err(Failure::usage)?;
    // A question for the password comes before signals are caught.
    let client = Arc::new(arguments.connection.client()?);
    let mut signals = Signals::catch().map_err(cannot_supervise)?;
    let lock = tokio::select! {
        lock = acquire::run(arguments, &client, &key) => lock?,
        signal = signals.next() => return Ok(code_of_signal(signal.as_raw())),
    };
    let ended = match Job::start(arguments, &lock, grace) {
        Ok(mut job) => {
            let ended = job.supervise(&lock, &mut signals).await;
            job.finish().await?;
            ended
        }
        Err(failure) => Err(failure),
    };
    match (lock.release().await, ended) {
        (Err(LockError::Call(error)), ended) => {
            output::say(&format!("ringfort: the lock may stay until it expires: {error}"));
            ended
        }
        (Err(cause), Ok(_)) => Err(lost(&cause)),
        (_, ended) => ended,
    }
}

fn lost(cause: &LockError) -> Failure {
    Failure::new(Exit::NotDone, format_args!("the command has lost its lock: {cause}"))
}

/// The command and what watches over it.
struct Job {
    child: Child,
    /// Signals that a child has stopped or ended.
    changes: tokio::signal::unix::Signal,
    group: Group,
    guard: Guard,
    terminal: Option<Terminal>,
    grace: Duration,
    /// When the group has to be gone, unless the lock is renewed.
    deadline: Duration,
}

impl Job {
    fn start(arguments: &LockArguments, lock: &Lock, grace: Duration) -> Result<Self, Failure> {
        // Also needed if the caller ignores this signal: the system would then discard the exit code.
        let changes = signals::catch(Signal::CHILD).map_err(cannot_supervise)?;
        let guard = Guard::start().map_err(cannot_supervise)?;
        let terminal = Terminal::open().map_err(cannot_supervise)?;
        let deadline = now() + lock.remaining();
        // Names with a single underscore are no settings of a node.
        let child = gate::command(&arguments.command)
            .env("RINGFORT_LOCK_NAME", &arguments.name)
            .env("RINGFORT_LOCK_ID", lock.id())
            .env("RINGFORT_LOCK_FENCING_NUMBER", lock.fencing_number().0.to_string())
            .spawn()
            .map_err(cannot_supervise)?;
        Ok(Self { group: Group::led_by(&child), child, changes, guard, terminal, grace, deadline })
    }

    /// Returns when the command has ended, with its exit code, or when it has to be stopped.
    async fn supervise(&mut self, lock: &Lock, signals: &mut Signals) -> Result<u8, Failure> {
        // The next tick must not be too late for SIGTERM.
        let notice = self.grace + TICK;
        self.guard.tell(self.group, self.deadline, self.grace).map_err(cannot_supervise)?;
        let mut is_at_gate = true;
        loop {
            // In this order, a pause between the two makes the deadline earlier.
            let (now, remaining) = (now(), lock.remaining());
            if remaining <= notice {
                return Err(lost(&lock.expiring(Duration::MAX).await));
            }
            if now + remaining > self.deadline + TICK {
                self.guard
                    .tell(self.group, now + remaining, self.grace)
                    .map_err(cannot_supervise)?;
                self.deadline = now + remaining;
            }
            self.guard.require_running().map_err(cannot_supervise)?;
            match (self.group.leader().map_err(cannot_supervise)?, &self.terminal) {
                (Leader::Ended(code), _) => return Ok(code),
                (Leader::Stopped(_), _) if is_at_gate => {
                    is_at_gate = false;
                    self.group.signal(Signal::CONT).map_err(cannot_supervise)?;
                }
                (Leader::Stopped(signal), Some(terminal)) => {
                    terminal.handle_stop(self.group, signal).map_err(cannot_supervise)?;
                }
                _ => {}
            }
            tokio::select! {
                signal = signals.next() => self.group.wake_with(signal).map_err(cannot_supervise)?,
                _ = self.changes.recv() => {}
                () = tokio::time::sleep(TICK) => {}
            }
        }
    }

    /// Stops all processes that are left in the group, because they would run without the lock.
    async fn finish(mut self) -> Result<(), Failure> {
        let stopped = self.group.stop(self.deadline.min(now() + self.grace)).await;
        if let Some(Err(error)) =
            self.terminal.as_ref().map(|terminal| terminal.take_back(self.group))
        {
            output::say(&format!("ringfort: the terminal cannot be taken back: {error}"));
        }
        // The id of the group cannot be reused until its leader is reaped, so the guard ends first.
        drop(self.guard);
        stopped.and_then(|()| self.child.try_wait()).map(drop).map_err(|error| {
            let what = "the command may still run, and its lock is left to expire";
            Failure::new(Exit::NotDone, format_args!("{what}: {error}"))
        })
    }
}
