//! Pauses the clients, and compares the clusters, a watcher and the answers of sessions with the journal.
//!
//! The audit writes a *probe*, which is a new key, into each shard. A reader that has all probes must have everything before them too.

use bytes::Bytes;
use futures_util::future::join_all;
use prost::Message;
use ringfort_mirror::Clusters;
use ringfort_node::KeyRequest;
use ringfort_request::{BackupCall, BackupPage, BackupRead, BackupStep, Code, Identity, Refusal};

use super::clients::{self, STREAM};
use super::host::Site;
use super::journal::{Items, State, difference, violation};
use super::watcher::Watcher;
use super::world::World;
use super::{collections, functions, jobs, operator, reader};
use crate::cluster::calls::shard_of;
use crate::cluster::mix::{MILLI, SECOND};
use crate::cluster::redis::Seen;
use crate::cluster::report::Violation;

/// How long a reader may take to reach the probes. Then the audit begins again, because the reader may have skipped them.
const READER_TIMEOUT: u64 = 2 * SECOND;
const PAUSE: u64 = 100 * MILLI;

/// Waits until one cluster follows the other, and checks both. Returns the primary. The clients stay paused.
pub(super) async fn check_both(
    world: &World,
    watchers: &mut [Watcher; 2],
) -> Result<usize, Violation> {
    loop {
        let primary = operator::settle(world).await;
        let Some((items, probes)) = check_primary(world, primary, watchers).await? else {
            continue;
        };
        world.stage.replace(format!("the mirror of site {primary} lacks {probes:?}"));
        let reach_probes = async {
            loop {
                world.pause(2 * PAUSE).await;
                match items_of(world, 1 - primary).await {
                    Ok(copy) if probes.iter().all(|probe| copy.state.contains_key(probe)) => {
                        return copy;
                    }
                    _ => {}
                }
            }
        };
        let Some(copy) = world.within(READER_TIMEOUT, reach_probes).await else { continue };
        if let Some(what) = difference(&lasting(copy.state), &lasting(items.state)) {
            return Err(violation("a_mirror_has_the_history_of_its_primary", what));
        }
        if !jobs::compare(
            world,
            "a_mirror_has_the_queue_of_its_primary",
            &copy.queue,
            &items.queue,
        )? {
            continue;
        }
        world.note(1 - primary, "mirrors compared");
        return Ok(primary);
    }
}

/// Pauses the clients, and checks the primary. Returns its items and the probes, or `None` if the site is not the primary.
pub(super) async fn check_primary(
    world: &World,
    site: usize,
    watchers: &mut [Watcher; 2],
) -> Result<Option<(Items, Vec<String>)>, Violation> {
    world.is_paused.set(true);
    world.stage.replace("a write of a client is not acknowledged".into());
    while world.journal.borrow().writes.iter().any(|write| write.acknowledged.is_none()) {
        world.pause(PAUSE).await;
    }
    // The late part of an acknowledged transaction may follow the first probes, but precedes the cut after them.
    let mut has_late_parts = world.with_run(site, |run| run.no_lock_is_left().is_err());
    loop {
        let Some(probes) = probe(world, site).await else { return Ok(None) };
        let owed = collections::owed(&world.journal.borrow())?;
        let Items { state, generation, queue, redis } = settled_items_of(world, site).await;
        redis.check_edits(&owed)?;
        functions::check(&world.journal.borrow())?;
        world.journal.borrow().check(&state)?;
        if let Some(generation) = generation {
            reader::check(world, generation, &state)?;
        }
        world.journal.borrow_mut().add_branch(&state, world.now());
        world.stage.replace(format!("the watcher of site {site} lacks {probes:?}"));
        let watched = world.within(READER_TIMEOUT, watchers[site].read_until(world, site, &probes));
        let Some(watched) = watched.await else { continue };
        if watchers[site].has_wrong_value {
            return Err(violation("a_watcher_gets_whole_values", format!("site {site}")));
        }
        let mut keys = lasting(state.clone());
        keys.retain(|key, _| !key.starts_with(STREAM));
        if let Some(what) = difference(&lasting(watched), &keys) {
            if std::mem::take(&mut has_late_parts) {
                continue;
            }
            return Err(violation("a_token_leads_to_the_true_state", what));
        }
        world.count("watchers compared");
        repeat_lost_writes(world, site, &state).await?;
        return Ok(Some((Items { state, generation, queue, redis }, probes)));
    }
}

/// Leaves out the keys that may change while the clients are paused.
fn lasting(mut state: State) -> State {
    state.retain(|key, _| !["lease/", "session/", "{redis"].iter().any(|it| key.starts_with(it)));
    state
}

/// Repeats the writes of sessions that a site has acknowledged and no longer has. The site may execute them again, or refuse them.
async fn repeat_lost_writes(world: &World, site: usize, state: &State) -> Result<(), Violation> {
    let is_lost = |(at, number): &mut (usize, u64)| {
        *at == site && !state.contains_key(&format!("session/{number}"))
    };
    let lost = Vec::from_iter(world.journal.borrow_mut().sessions.extract_if(.., is_lost));
    for (_, number) in lost {
        // The audit does not wait for these writes, so a write may have arrived after `state` was read.
        if clients::put_in_session(world, site, number).await.is_ok_and(|result| result.replayed)
            && !settled_items_of(world, site).await.state.contains_key(&format!("session/{number}"))
        {
            let what = format!("site {site} confirms session/{number}, which it does not have");
            return Err(violation("lost_writes_are_not_confirmed", what));
        }
        world.count("lost writes of sessions repeated");
    }
    Ok(())
}

/// Writes a probe into each shard. Returns the probes, or `None` if a shard answers that its cluster is not the primary.
pub(super) async fn probe(world: &World, site: usize) -> Option<Vec<String>> {
    probe_each(world, site).await.into_iter().collect()
}

/// Returns the probe of each shard, or `None` for a shard which answers that its cluster is not the primary.
pub(super) async fn probe_each(world: &World, site: usize) -> Vec<Option<String>> {
    let write = async |shard: u32| {
        let mut names = std::iter::repeat_with(|| format!("probe/{}", world.next_number()));
        let name = names.find(|name| shard_of(name, world.shards).0 == shard)?;
        loop {
            let identity = Identity::IdempotencyKey(name.clone().into());
            let Err(refusal) = clients::put(world, site, name.clone(), identity).await else {
                return Some(name);
            };
            world.stage.replace(format!("shard {shard} of site {site} answers {refusal:?}"));
            if refusal.code == Code::NotPrimary {
                return None;
            }
            world.pause(PAUSE).await;
        }
    };
    join_all((0..world.shards).map(&write)).await
}

/// Reads a primary that gets no writes, after its transactions have ended.
pub(super) async fn settled_items_of(world: &World, site: usize) -> Items {
    let read = async || {
        // A cut waits for the late parts of all committed transactions.
        world.ask(site, KeyRequest::Cut).await?.into_other()?;
        items_of(world, site).await
    };
    let mut before = None;
    loop {
        match read().await {
            // An earlier edit may still be applied in pieces. But keys that are equal before and after a cut are those of that cut.
            Ok(items)
                if before.as_ref() != Some(&items.redis)
                    && items.redis.check_edits(&Seen::default()).is_err() =>
            {
                before = Some(items.redis);
            }
            Ok(items) => return items,
            Err(refusal) => _ = world.stage.replace(format!("site {site} answers {refusal:?}")),
        }
        world.pause(PAUSE).await;
    }
}

/// Reads all shards of a site, one after the other.
pub(super) async fn items_of(world: &World, site: usize) -> Result<Items, Refusal> {
    let (host, mut items) = (Site::new(world, site), Items::default());
    for shard in 0..world.shards {
        let (mut after, mut cursor) = (None, Some(Bytes::new()));
        while cursor.is_some() {
            let read =
                BackupRead { after, cursor, bytes_max: 1 << 20, ..BackupRead::of_this_version() };
            let call = BackupCall { origin: None, shard, step: Some(BackupStep::Read(read)) };
            let page = BackupPage::decode(host.own(call).await?).expect("the host has encoded it");
            if page.is_gone {
                return Err(Refusal::new(
                    Code::HistoryGone,
                    "the shard has changed between two pages",
                ));
            }
            page.changes.iter().for_each(|change| items.apply(change));
            (after, cursor) = (Some(page.through), page.cursor);
        }
    }
    Ok(items)
}

/// Waits until all leases have expired in both clusters.
pub(super) async fn await_expiry(world: &World) {
    let has_no_lease = |items: Items| !items.state.keys().any(|key| key.starts_with("lease/"));
    for site in [0, 1] {
        while !items_of(world, site).await.is_ok_and(has_no_lease) {
            world.pause(2 * PAUSE).await;
            operator::settle(world).await;
            world.stage.replace(format!("site {site} keeps a lease"));
        }
    }
}
