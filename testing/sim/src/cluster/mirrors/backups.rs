//! Takes backups of both sites with the code of `ringfort-backup`, restores them, and checks their restore points.
//!
//! Every point is restored into a [`Model`], which takes no simulated time. Some points are also restored into the primary.

use std::cell::{Cell, RefCell};
use std::future::pending;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use ringfort_backup::{
    Backup, CallError, Choice, Cluster, Continuous, Error, Event, Fault, Host, MemoryStore, Reply,
    Restore, Sleep, Target, Verified, continuously, create, list, prepare,
};
use ringfort_mirror::Clusters;
use ringfort_request::{
    BackupCall, BackupStep, Code, Cut, Origin, Refusal, RestoreClaim, RestoreRead, RestoreState,
    RestoreStep,
};
use ringfort_types::Monotonic;

use super::host::{Site, description};
use super::journal::{Items, TOLERANCE, content_of, violation};
use super::world::World;
use crate::cluster::mix::{MILLI, SECOND};
use crate::cluster::redis::Seen;
use crate::cluster::report::Violation;

const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// A process that makes or restores backups. The function answers its calls.
struct Process<'a, F>(&'a World, F);

impl<F: AsyncFn(BackupCall) -> Result<Bytes, Refusal>> Cluster for Process<'_, F> {
    fn call(&self, body: Bytes) -> Reply<'_> {
        Box::pin(async move {
            let answer = self.1(BackupCall::decode(body).expect("a backup has encoded it")).await;
            answer.map_err(|refusal| CallError {
                status: Some(refusal.code.status()),
                message: refusal.detail.to_string(),
            })
        })
    }
}

impl<F: AsyncFn(BackupCall) -> Result<Bytes, Refusal>> Host for Process<'_, F> {
    fn now(&self) -> Monotonic {
        Monotonic(self.0.now())
    }

    fn sleep_until(&self, time: Monotonic) -> Sleep<'_> {
        Box::pin(async move { self.0.pause(time.0.saturating_sub(self.0.now())).await })
    }

    fn unix_ms(&self) -> u64 {
        self.0.unix_ms()
    }

    fn fill_random(&self, bytes: &mut [u8]) -> Result<(), Error> {
        bytes.fill_with(|| self.0.below(256).to_le_bytes()[0]);
        Ok(())
    }
}

/// Keeps a backup of a site running, and kills it now and then. It never ends.
pub(super) async fn take(world: &Rc<World>, site: usize) {
    while world.journal.borrow().is_mirrored_since.is_none() {
        world.pause(100 * MILLI).await;
    }
    let host = Process(world, async |call: BackupCall| answer_backup(world, site, call).await);
    let observer = |event: Event<'_>| {
        if matches!(event, Event::Made(_)) {
            world.count("full backups");
        }
    };
    let target = faulty_target(world, site);
    let millis = |least, more| Duration::from_millis(least + world.below(more));
    loop {
        let backup = Backup {
            host: &host,
            target: &target,
            key: &|| Ok(None),
            allows_unencrypted: false,
            excluded: &[],
            rate: (world.below(2) == 0).then(|| 1_000 + world.below(10_000)),
            keep: None,
            retry_timeout: RETRY_TIMEOUT,
            observer: &observer,
        };
        let intervals = Continuous {
            point_every: millis(300, 1_500),
            full_every: millis(2_000, 20_000),
            full_start_ms: None,
        };
        let work = async {
            match world.below(4) {
                0 => create(backup).await.map(drop),
                _ => continuously(backup, intervals, pending::<()>()).await.map(drop),
            }
        };
        match world.within(world.below(60 * SECOND), work).await {
            Some(Ok(())) => {}
            Some(Err(_)) => world.note(site, "backups failed"),
            None => world.count("backups killed"),
        }
        world.pause(world.below(SECOND)).await;
    }
}

/// Answers a call of a backup, and notes the time within which a primary has taken a cut.
async fn answer_backup(world: &World, site: usize, call: BackupCall) -> Result<Bytes, Refusal> {
    if world.hidden.get() == Some(site) {
        return Err(Refusal::new(Code::Unavailable, "the site cannot be reached"));
    }
    let (asked, is_cut) = (world.now(), matches!(call.step, Some(BackupStep::Cut(_))));
    let answer = Site::new(world, site).own(call).await?;
    if is_cut && Cut::decode(answer.clone()).is_ok_and(|cut| cut.as_of_unix_ms().is_none()) {
        world.journal.borrow_mut().cuts.entry((site, world.unix_ms())).or_insert(asked);
    }
    Ok(answer)
}

/// The files of a site, behind a link on which accesses take time and sometimes fail.
fn faulty_target(world: &Rc<World>, site: usize) -> Target {
    let shared = Rc::clone(world);
    Target::in_memory(&world.stores[site].with_faults(move |_, _| {
        let world = Rc::clone(&shared);
        async move {
            world.pause(world.below(10 * MILLI)).await;
            [Fault::Outage, Fault::LostAnswer].get(world.index(200)).copied()
        }
    }))
}

/// Restores a random point of either site in place of all keys of the primary. The restore is interrupted and resumed at random.
///
/// Returns what the point contains, or `None` if there is no point yet.
pub(super) async fn restore_any(
    world: &Rc<World>,
    primary: usize,
) -> Result<Option<Items>, Violation> {
    let site = world.index(2);
    let Some(first_ms) = first_label(world, site).await? else { return Ok(None) };
    let at_ms = &Cell::new(first_ms + world.below(world.unix_ms().saturating_sub(first_ms) + 1));
    let (cluster, source) = (Site::new(world, primary), faulty_target(world, site));
    let host = Process(world, async |call: BackupCall| cluster.own(call).await);
    let spool = (world.below(2) == 0).then(|| Target::in_memory(&MemoryStore::default()));
    let mut limit = 20 * MILLI;
    let label = loop {
        world.pause(world.below(200 * MILLI)).await;
        let inspect =
            BackupCall { origin: None, shard: 0, step: Some(BackupStep::Inspect(RestoreRead {})) };
        let Ok(state) = cluster.own(inspect).await else { continue };
        let resumes = RestoreState::decode(state).is_ok_and(|state| state.claim.is_some());
        if resumes {
            world.note(primary, "restores resumed");
        }
        limit = (limit + world.below(3 * limit)).min(60 * SECOND);
        match world.within(limit, restore(&host, (&source, spool.as_ref()), at_ms, resumes)).await {
            Some(Ok(point)) => break point.unix_ms,
            Some(Err(error)) => _ = world.stage.replace(format!("the restore fails: {error}")),
            None => {}
        }
    };
    world.note(primary, "restores into the primary");
    Ok(Some(read_point(world, site, label).await?.1))
}

/// Restores the newest point at or before `at_ms`, and returns that point.
///
/// `at_ms` becomes the label of the point. An attempt can be interrupted after its last step, and the next attempt must then restore the
/// same state, although a mirror's backup may have stored a newer point before `at_ms` meanwhile.
async fn restore(
    host: &dyn Host,
    (source, spool): (&Target, Option<&Target>),
    at_ms: &Cell<u64>,
    resumes: bool,
) -> Result<Verified, Error> {
    let restore = Restore {
        host,
        source,
        spool,
        choice: Choice { at_ms: Some(at_ms.get()), ..Choice::default() },
        keys: &[],
        prefix: Bytes::new(),
        into: None,
        replaces: true,
        with_users: false,
        with_expired: false,
        resumes,
        rate: None,
        retry_timeout: RETRY_TIMEOUT,
        observer: &|_| {},
    };
    let prepared = prepare(restore).await?;
    let point = prepared.verified.clone();
    at_ms.set(point.unix_ms);
    prepared.run().await.map(|_| point)
}

/// Checks that each restore point of a site is the state of one history at one moment within the time of the point.
pub(super) async fn check_points(world: &World, site: usize) -> Result<(), Violation> {
    let Some(first_ms) = first_label(world, site).await? else { return Ok(()) };
    let mut at_ms = world.unix_ms() + 1;
    while at_ms >= first_ms {
        let (Verified { unix_ms: label, taken_unix_ms, .. }, items) =
            read_point(world, site, at_ms).await?;
        let (journal, time) = (world.journal.borrow(), world.time_of(label));
        // A primary's point is labelled just after its cut. A mirror's point has all that was acknowledged before its label.
        let (what, time) =
            match journal.cuts.get(&(site, label - 1)).filter(|_| taken_unix_ms.is_none()) {
                Some(asked) => ("restore points of a primary checked", *asked..=time),
                None => (
                    "restore points of a mirror checked",
                    time.saturating_sub(TOLERANCE)..=u64::MAX,
                ),
            };
        let checked = journal.check_moment(&content_of(&items.state), &time);
        let checked =
            checked.and(items.redis.check_edits(&Seen::default()).map_err(|why| why.to_string()));
        items.queue.contradiction().map_or(checked, Err).map_err(|why| {
            violation(
                "a_restore_point_is_one_moment",
                format!("point {label} of site {site}: {why}"),
            )
        })?;
        world.count(what);
        let deferred =
            ["restore points with stale members", "restore points with lists of freed pages"];
        for (what, has) in deferred.into_iter().zip(items.redis.deferred_removals()) {
            world.counts.borrow_mut().add(what, has.into());
        }
        at_ms = label - 1;
    }
    Ok(())
}

async fn first_label(world: &World, site: usize) -> Result<Option<u64>, Violation> {
    let listed = list(&Target::in_memory(&world.stores[site])).await;
    let listed = listed.map_err(|error| violation("backups_can_be_read", error.to_string()))?;
    Ok(listed.iter().filter_map(|backup| backup.first_ms).min())
}

/// The newest point at or before `at_ms`, and its content.
async fn read_point(
    world: &World,
    site: usize,
    at_ms: u64,
) -> Result<(Verified, Items), Violation> {
    let model = RefCell::new(Model::default());
    let host = Process(world, async |call: BackupCall| {
        Ok(model.borrow_mut().answer(call, world.unix_ms()))
    });
    let source = Target::in_memory(&world.stores[site]);
    let point = restore(&host, (&source, None), &Cell::new(at_ms), false).await;
    let point = point.map_err(|error| {
        violation("backups_can_be_read", format!("site {site} at {at_ms}: {error}"))
    })?;
    Ok((point, model.take().items))
}

/// An empty cluster of one shard, which accepts one restore.
#[derive(Default)]
struct Model {
    restore: RestoreState,
    items: Items,
}

impl Model {
    fn answer(&mut self, call: BackupCall, unix_ms: u64) -> Bytes {
        match call.step {
            Some(BackupStep::Describe(_)) => return description(Origin::default(), 1, unix_ms),
            Some(BackupStep::Inspect(_)) => {}
            Some(BackupStep::Restore(step)) => {
                let RestoreStep { prefix, plan, load, .. } =
                    RestoreStep::decode(step).expect("a restore has encoded it");
                if let Some(load) = load {
                    load.changes.iter().for_each(|change| self.items.apply(change));
                    self.restore.loaded = load.through;
                } else {
                    self.restore.serial += 1;
                    self.restore.claim = plan.map(|plan| RestoreClaim { prefix, plan });
                }
            }
            _ => return Bytes::new(),
        }
        self.restore.encode_to_vec().into()
    }
}
