//! `ringfort backup`, and what its commands share.

mod create;
mod list;
mod points;
mod reading;
mod restore;
pub(super) mod schedule;
mod single;
mod verify;
mod watchdog;

use std::cell::RefCell;
use std::time::Duration;

use bytes::Bytes;
use indicatif::ProgressBar;
use ringfort_backup::{
    CallError, CallTime, Cluster, EncryptionKey, Error, Event, Phase, Reply, SystemHost,
};
use ringfort_client::{Client, Failure as ClientFailure};
use tokio::signal::unix::{SignalKind, signal};

pub(super) use self::single::make_one;
use super::progress::Progress;
use crate::arguments::Connection;
use crate::arguments::backup::{BackupCommand, FileArguments};
use crate::exit::{Exit, Failure};
use crate::output::{self, Format};

pub(super) async fn run(command: BackupCommand) -> Result<Exit, Failure> {
    let (format, ended) = match command {
        BackupCommand::Create(arguments) => {
            (arguments.connection.output, create::run(&arguments).await)
        }
        BackupCommand::List(arguments) => (arguments.output, list::run(&arguments).await),
        BackupCommand::Verify(arguments) => (arguments.output, verify::run(&arguments).await),
        BackupCommand::Restore(arguments) => {
            (arguments.change.connection.output, restore::run(&arguments).await)
        }
        BackupCommand::Schedule(arguments) => {
            (arguments.connection.output, schedule::run(&arguments).await)
        }
    };
    ended.map_err(|failure| failure.in_format(format))
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let exit = match error {
            Error::Usage(_) => Exit::Usage,
            Error::Damaged(_) => Exit::No,
            Error::Target(_) | Error::File(_) | Error::Cluster(_) | Error::Gap(_) => Exit::NotDone,
            Error::Interrupted(_) => Exit::Unknown,
        };
        Self::new(exit, error)
    }
}

/// The cluster at the endpoints of a command.
struct Remote {
    client: Client,
    timeout: Duration,
    call_time: CallTime,
}

impl Remote {
    fn of(connection: &Connection) -> Result<SystemHost<Self>, Failure> {
        let (client, timeout) = (connection.client()?, connection.request_timeout());
        Ok(SystemHost::new(Self { client, timeout, call_time: CallTime::default() }))
    }
}

impl Cluster for Remote {
    fn call(&self, body: Bytes) -> Reply<'_> {
        Box::pin(async move {
            let send = |body, time, is_cut| self.client.backup_call_with(body, time, is_cut);
            self.call_time.limit(body, self.timeout, send).await.map_err(|error| {
                let status = if let ClientFailure::Refused(rejection) = &error.failure {
                    Some(rejection.status)
                } else {
                    None
                };
                CallError {
                    status,
                    message: Failure::of_call(&error, Format::Table).into_message(),
                }
            })
        })
    }
}

/// Shows the phases as bars, and the warnings.
struct Display {
    progress: Progress,
    bar: RefCell<ProgressBar>,
}

impl Display {
    fn new(format: Format) -> Self {
        Self { progress: Progress::new(format), bar: RefCell::new(ProgressBar::hidden()) }
    }

    fn show(&self, event: Event<'_>) {
        match event {
            Event::Began(phase, total) => {
                self.clear();
                self.bar.replace(match phase {
                    Phase::Copy => self.progress.keys("copying shards", total),
                    Phase::Verify => self.progress.bytes("verifying", total),
                    Phase::Delete => self.progress.keys("deleting", total),
                    Phase::Load => self.progress.bytes("restoring", total),
                });
            }
            Event::Advanced(more) => self.bar.borrow().inc(more),
            Event::Made(_) => self.clear(),
            Event::Warning(warning) => {
                self.bar.borrow().suspend(|| output::say(&format!("warning: {warning}")));
            }
        }
    }

    fn clear(&self) {
        self.bar.replace(ProgressBar::hidden()).finish_and_clear();
    }
}

fn key_of(files: &FileArguments) -> Result<Option<EncryptionKey>, Error> {
    files.key_file.as_deref().map(EncryptionKey::read).transpose()
}

/// `None`: SIGINT or SIGTERM has come first, and the work is dropped.
async fn unless_stopped<T>(work: impl Future<Output = T>) -> Result<Option<T>, Failure> {
    let stopped = stop_signal()?;
    Ok(tokio::select! {
        done = work => Some(done),
        () = stopped => None,
    })
}

fn stop_signal() -> Result<impl Future<Output = ()>, Failure> {
    let handle = |kind| {
        signal(kind)
            .map_err(|error| Failure::not_done(format_args!("signals cannot be handled: {error}")))
    };
    let (mut interrupt, mut terminate) =
        (handle(SignalKind::interrupt())?, handle(SignalKind::terminate())?);
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    })
}
