//! Describes the long programs that hold a database, for operators and for the clients that wait.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use ringfort_redis::command;
use ringfort_replica::ProgramPhase;
use ringfort_request::redis::RedisRequest;
use ringfort_types::{Monotonic, ShardTime};

use super::{LongPrograms, owner_of};
use crate::worker::Replicas;

/// A long Redis program that holds its database.
#[derive(Clone, Debug)]
pub struct LongProgram {
    pub database: u32,
    /// The time since the database was locked.
    pub age: Duration,
    /// Whether the program's effects are being applied, so that `SCRIPT KILL` comes too late.
    pub is_committed: bool,
    /// Whether the replicas remove the keys of a flush.
    pub is_flushing: bool,
    /// The program is the first one of this request. `None`: an earlier leader has run the program.
    pub request: Option<Arc<RedisRequest>>,
}

impl LongProgram {
    /// The name of the program's command in lower case, which is `exec` for a block.
    #[must_use]
    pub fn command(&self) -> Option<&'static str> {
        let program = self.request.as_ref()?.programs.first()?;
        let first = || Some(command::find(program.calls().next()?.arguments.first()?)?.name);
        if program.is_block { Some("exec") } else { first() }
    }
}

/// Other users see this text, so it names no key.
impl fmt::Display for LongProgram {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.command().map_or("program".into(), str::to_uppercase);
        write!(
            f,
            "a long {name} has held Redis database {} for {} s",
            self.database,
            self.age.as_secs()
        )
    }
}

impl LongPrograms {
    pub(in crate::worker::redis) fn describe(
        &self,
        now: Monotonic,
        replicas: &Replicas,
    ) -> Vec<LongProgram> {
        let mut all = Vec::new();
        for open in self.groups.keys().filter_map(|group| replicas.get(*group).ok()) {
            let time = open.replica.state().shard_time(now);
            all.extend(open.replica.state().locked_databases().iter().map(|(database, lock)| {
                let request = self.programs.get(database).map(|program| &program.request);
                LongProgram {
                    database: *database,
                    age: Duration::from_millis(time.millis_since(ShardTime(lock.time_ms))),
                    is_committed: lock.phase() == ProgramPhase::Committed,
                    is_flushing: lock.unflushed.is_some(),
                    request: request.filter(|it| owner_of(it) == lock.owner).cloned(),
                }
            }));
        }
        all
    }
}
