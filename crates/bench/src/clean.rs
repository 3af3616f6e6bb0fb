//! Removes the keys of a run.
//!
//! A run removes the keys that it wrote, even if it was interrupted. The keys of `--workload load` remain, because they serve several runs.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Instant;

use tokio::task::JoinSet;

use crate::arguments::{Arguments, Workload};
use crate::drivers::{AnyClient, Client, Failure, Servers, connect};
use crate::progress::{Progress, Until};
use crate::workload::{Kind, Operation, Operations, PREFIX, Values};

/// The number of keys that are read to find out whether all keys exist.
const PROBES: u64 = 8;
/// The maximum number of connections that remove keys.
const LANES_MAX: usize = 64;
/// After this number of failures for each connection, the removal stops, because the server is probably not reachable.
const FAILURES_PER_LANE: u64 = 2;

/// The number of operations that the phases of a run have sent.
#[derive(Debug, Default)]
pub(crate) struct Trail {
    /// By the load.
    pub(crate) loaded: Rc<Cell<u64>>,
    /// By the measured run.
    pub(crate) sent: Rc<Cell<u64>>,
}

/// Whether the keys that the run writes should remain. This can depend on whether they already exist.
pub(crate) async fn stays(arguments: &Arguments, servers: &Servers, values: &Values) -> bool {
    match arguments.workload {
        _ if arguments.clean || arguments.keep => arguments.keep,
        Workload::Load => true,
        // They write nothing.
        Workload::Get | Workload::Scan | Workload::Range | Workload::Delete if !arguments.load => {
            true
        }
        _ => is_loaded(arguments, servers, values).await,
    }
}

/// Whether all keys exist, judged by a sample. If the server does not respond, the run reports it.
async fn is_loaded(arguments: &Arguments, servers: &Servers, values: &Values) -> bool {
    let strict = Arguments { allow_absent: false, route: false, ..arguments.clone() };
    let Ok(clients) = connect(&strict, servers, 1).await else { return false };
    let Some(mut client) = clients.into_iter().next() else { return false };
    let last = arguments.keys - 1;
    for probe in 0..PROBES {
        let number = u128::from(last) * u128::from(probe) / u128::from(PROBES - 1);
        let get = Operation::get(u64::try_from(number).unwrap_or(last));
        match client.exchange(&get, values).await {
            Ok(()) => {}
            // The key exists with a value of another length.
            Err(failure) if failure.code == "value_mismatch" => {}
            Err(_) => return false,
        }
    }
    true
}

/// Removes the keys that a run may have written, or all of them with `--clean`.
///
/// # Errors
/// Some keys remain. The error says why, and how to remove them.
pub(crate) async fn remove(
    arguments: &Arguments,
    servers: &Servers,
    values: &Rc<Values>,
    trail: &Trail,
    interrupt: impl Future<Output = std::io::Result<()>>,
) -> Result<(), String> {
    let (loaded, sent) = (trail.loaded.get(), trail.sent.get());
    let all = arguments.keys;
    let count = if arguments.clean { all } else { loaded.saturating_add(sent).min(all) };
    if count == 0 {
        return Ok(());
    }
    let loaded = if arguments.clean { all } else { loaded };
    let lanes = arguments.connections.min(LANES_MAX);
    let removal = Rc::new(Removal {
        operations: RefCell::new(Operations::removal(arguments, loaded, sent)),
        removed: Cell::new(0),
        failures_left: Cell::new(FAILURES_PER_LANE * lanes as u64),
        failure: RefCell::new(None),
    });
    let progress = Progress::new("clean", Until::Operations(count));
    let ended = tokio::select! {
        ended = removal.run(arguments, servers, values, lanes) => ended,
        never = progress.follow(Instant::now(), || removal.removed.get()) => match never {},
        _ = interrupt => Err("interrupted".into()),
    };
    progress.finish();
    ended.map_err(|why| {
        format!(
            "some keys of this run could not be removed ({why}); to remove them, run the same command with --clean; they begin \
             with {PREFIX}"
        )
    })
}

/// The state of a removal, which all lanes share.
struct Removal {
    operations: RefCell<Operations>,
    removed: Cell<u64>,
    failures_left: Cell<u64>,
    /// The first failure.
    failure: RefCell<Option<Failure>>,
}

impl Removal {
    async fn run(
        self: &Rc<Self>,
        arguments: &Arguments,
        servers: &Servers,
        values: &Rc<Values>,
        count: usize,
    ) -> Result<(), String> {
        let clients = connect(arguments, servers, count).await;
        let mut lanes = JoinSet::new();
        for client in clients.map_err(|error| error.to_string())? {
            lanes.spawn_local(Rc::clone(self).run_lane(client, Rc::clone(values)));
        }
        while let Some(ended) = lanes.join_next().await {
            ended.map_err(|error| error.to_string())?;
        }
        match self.failure.take() {
            Some(failure) => Err(format!("{}: {}", failure.code, failure.detail)),
            None => Ok(()),
        }
    }

    async fn run_lane(self: Rc<Self>, mut client: AnyClient, values: Rc<Values>) {
        while self.failures_left.get() > 0 {
            let Some(operation) = self.operations.borrow_mut().next() else { return };
            debug_assert_eq!(operation.kind, Kind::Delete);
            let removed = match client.prepare().await {
                Ok(()) => client.exchange(&operation, &values).await,
                Err(failure) => Err(failure),
            };
            match removed {
                Ok(()) => self.removed.set(self.removed.get() + 1),
                Err(failure) => {
                    self.failures_left.set(self.failures_left.get().saturating_sub(1));
                    self.failure.borrow_mut().get_or_insert(failure);
                }
            }
        }
    }
}
