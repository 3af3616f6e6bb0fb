//! The commands. Each module is one, from its arguments to its exit code.

mod auth;
mod backup;
mod bench;
mod certs;
mod check_config;
mod cluster;
mod completions;
mod confirm;
mod copy;
mod delete_range;
mod destructive;
mod dev;
mod dev_router;
mod doctor;
mod health;
mod init;
mod kv;
mod lock;
mod mirror;
mod node_process;
mod operation;
mod polling;
mod progress;
mod quota;
mod redis;
mod runtime;
mod server;
mod stream;
mod txn;
mod watch;

use std::process::ExitCode;

use crate::arguments::Command;
use crate::exit::Failure;
use runtime::block_on;

/// Runs a command to its end.
pub(crate) fn run(command: Command) -> Result<ExitCode, Failure> {
    if let Some(connection) = destructive::connection(&command) {
        connection.name_cluster();
    }
    let ended = match command {
        Command::Init(arguments) => init::run(&arguments),
        Command::Server(arguments) => server::run(&arguments),
        Command::Router(arguments) => server::run_router(&arguments),
        Command::Dev(arguments) => dev::run(&arguments),
        Command::Kv(command) => block_on(kv::run(command))?,
        Command::Publish(arguments) => block_on(watch::publish(arguments))?,
        Command::Subscribe(arguments) => block_on(watch::subscribe(arguments))?,
        Command::Stream(command) => block_on(stream::run(&command))?,
        Command::Redis(command) => block_on(redis::run(&command))?,
        Command::Lock(arguments) => return block_on(lock::run(arguments))?,
        Command::LockHelper(helper) => block_on(lock::run_helper(helper))?,
        Command::Cluster(command) => block_on(cluster::run(command))?,
        Command::Quota(command) => block_on(quota::run(&command))?,
        Command::Backup(command) => block_on(backup::run(command))?,
        Command::Mirror(command) => block_on(mirror::run(&command))?,
        Command::Health(arguments) => block_on(health::run(arguments))?,
        Command::Doctor(arguments) => block_on(doctor::run(arguments))?,
        Command::Requests(arguments) => block_on(doctor::requests::run(arguments))?,
        Command::Auth(command) => block_on(auth::run(command))?,
        Command::Certs(command) => certs::run(&command),
        Command::CheckConfig(arguments) => check_config::run(arguments),
        Command::Bench(arguments) => bench::run(arguments),
        Command::Completions { shell } => completions::run(shell),
    };
    ended.map(ExitCode::from)
}
