//! `ringfort backup`: the choice of its command, and the exit code of each error.

mod create;
mod display;
mod list;
mod matching;
mod points;
mod reading;
mod remote;
mod restore;
pub(super) mod schedule;
mod signals;
mod single;
mod source;
mod verify;
mod watchdog;

use ringfort_backup::Error;

pub(super) use self::single::make_one;
use crate::arguments::backup::BackupCommand;
use crate::exit::{Exit, Failure};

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
