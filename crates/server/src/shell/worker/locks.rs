//! The locks of transactions and of long Redis programs, as operators see them.

use ringfort_listener::clock;
use ringfort_node::LongProgram;
use ringfort_redis::command::first_key;
use ringfort_status::diagnostics::{KeyName, LockView, LocksView, ProgramView};

use crate::services::handles::Workers;
use crate::shell::worker::host::Host;

/// The most locks of a worker that are described, and the most keys of each.
const LOCKS_MAX: usize = 100;
const KEYS_MAX: usize = 10;

/// The locks in the shards that this node leads. Workers that hang or have stopped are left out.
pub(super) async fn view(host: &Host) -> LocksView {
    let mut all = LocksView::default();
    for number in 0..host.shared.workers.len() {
        all.add(host.ask(number, of_worker).await.unwrap_or_default());
    }
    all
}

fn of_worker(host: &Host) -> LocksView {
    let mut locks = host.with_worker(|worker| worker.locks(clock::now()));
    locks.sort_by_key(|(_, lock)| std::cmp::Reverse(lock.age));
    let oldest = locks.iter().take(LOCKS_MAX).map(|(shard, lock)| LockView {
        txn: lock.id.to_string(),
        shard: shard.0,
        home: lock.id.home.0,
        age_ms: lock.age.as_millis().try_into().unwrap_or(u64::MAX),
        key_count: lock.keys.len() as u64,
        keys: lock.keys.iter().take(KEYS_MAX).map(|key| KeyName::of(key)).collect(),
    });
    let programs = host.with_worker(|worker| worker.long_programs(clock::now()));
    let redis_programs = programs.iter().map(of_program).collect();
    LocksView { count: locks.len() as u64, oldest: oldest.collect(), redis_programs }
}

fn of_program(program: &LongProgram) -> ProgramView {
    let (request, command) = (program.request.as_deref(), program.command().unwrap_or("unknown"));
    let argument = request.and_then(|it| it.programs.first()?.calls().next()?.arguments.get(1));
    let digest = argument.filter(|it| command.starts_with("evalsha") && it.len() == 40);
    ProgramView {
        database: program.database,
        age_ms: program.age.as_millis().try_into().unwrap_or(u64::MAX),
        committed: program.is_committed,
        command: command.to_owned(),
        script: digest.map(|digest| digest.escape_ascii().to_string()),
        name: request.and_then(first_key).map_or_default(|key| KeyName::of(&key)),
    }
}
