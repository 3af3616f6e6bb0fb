//! Redis collections with tiny pages in the primary, and their checks.
//!
//! One client sends [edits](crate::cluster::redis::sent_edit). Any copy of the database says which edits it has, so the same replay checks a
//! primary after any change of roles, a restored cluster and a restore point. The client also flushes and refills another database, and
//! no copy may have a part of such a block. Its expiring fields have to vanish from both clusters, whichever is the primary by then.

use ringfort_node::{KeyRequest, ProgramPhase};
use ringfort_redis::connection::Sessions;
use ringfort_types::Monotonic;

use super::journal::{Journal, violation};
use super::world::World;
use super::{audit, functions, operator};
use crate::cluster::mix::MILLI;
use crate::cluster::node::Reply;
use crate::cluster::redis::{
    FIELD_LEASES, Link, Next, Seen, Value, release, sent_edit, sent_refill,
};
use crate::cluster::report::Violation;

/// The numbers of bases and of promotions. No write is lost while both stay the same.
pub(super) type Era = (u64, usize);

/// An edit that has got a reply.
#[derive(Debug)]
pub(super) struct Edit {
    id: u64,
    reply: String,
    /// The era in which the edit was sent. `None`: a promotion was under way.
    era: Option<Era>,
}

/// Runs the client. It never ends.
pub(super) async fn run(world: &World) {
    let (mut site, mut sessions) = (0, [0, 1].map(Sessions::new));
    loop {
        world.pause(world.below(200 * MILLI)).await;
        if world.is_paused.get() {
            continue;
        }
        let (id, era) = (world.next_number(), era(&world.journal.borrow()));
        let reply = call(world, site, &mut sessions[site], &sent_edit(id)).await;
        if let Some(body) = release(Monotonic(world.now()), &mut sessions[site], world.shards) {
            drop(world.within(10 * MILLI, world.ask(site, body)).await);
        }
        match &*reply {
            // The outcome is unknown.
            "" => {}
            _ if is_refusal(&reply) => {
                world.journal.borrow_mut().failed_edits.push(id);
                site ^= usize::from(reply.starts_with("-READONLY"));
            }
            _ => {
                world.count("Redis edits acknowledged");
                world.journal.borrow_mut().edits.push(Edit { id, reply, era });
                if id % 3 == 0
                    && call(world, site, &mut sessions[site], &sent_refill(id)).await == "OK OK"
                {
                    world.count("Redis flushes acknowledged");
                }
                let (ms, field) = (1 + id * 37 % 2_000, id % 5);
                let set = format!("HSETEX {FIELD_LEASES} PX {ms} FIELDS 1 {field} 1");
                if id % 3 == 1 && call(world, site, &mut sessions[site], &set).await == "1" {
                    world.count("Redis fields with a deadline acknowledged");
                }
                functions::step(world, site, &mut sessions[site]).await;
            }
        }
    }
}

/// Whether a reply is an error that a fault or a change of roles explains.
pub(super) fn is_refusal(reply: &str) -> bool {
    matches!(reply.split(' ').next(), Some("-READONLY" | "-OOM" | "-LOADING" | "-BUSY"))
}

/// The replies that the primary's database has to explain. Fails if any reply was an unexpected error.
pub(super) fn owed(journal: &Journal) -> Result<Seen, Violation> {
    let (mut seen, current) = (Seen::default(), era(journal));
    seen.failed.extend(&journal.failed_edits);
    for edit in &journal.edits {
        if edit.reply.split(' ').any(|word| word.starts_with('-')) {
            return Err(violation("redis_replies_fit", format!("{edit:?}")));
        }
        if current.is_some() && edit.era == current {
            seen.edits.insert(edit.id, edit.reply.clone());
        }
    }
    Ok(seen)
}

/// Waits until both clusters have the same Redis keys and neither an unswept page nor a long program, and the mirror refuses a write.
pub(super) async fn await_sweep(world: &World, mut primary: usize) {
    let mut sessions = Sessions::new(2);
    loop {
        let database = audit::settled_items_of(world, primary).await.redis;
        let swept = database.check_pages();
        let is_equal =
            audit::items_of(world, 1 - primary).await.is_ok_and(|copy| copy.redis == database);
        let reply = call(world, 1 - primary, &mut sessions, "DEL nothing").await;
        let left = (0..2).try_for_each(|site| world.with_run(site, |run| run.no_program_is_left()));
        if swept.is_ok() && left.is_ok() && is_equal && reply.starts_with("-READONLY") {
            return world.count("Redis databases compared after the sweep");
        }
        primary = operator::settle(world).await;
        world.stage.replace(format!(
            "Redis pages: {swept:?}; programs: {left:?}; the mirror is equal: {is_equal}, and answers {reply}"
        ));
        world.pause(500 * MILLI).await;
    }
}

/// Waits for a short time until a long program at a site stages or applies its pieces. Random moments rarely meet those steps.
pub(super) async fn await_pieces(world: &World, site: usize) {
    let phase = [ProgramPhase::Running, ProgramPhase::Committed][world.index(2)];
    let deadline = world.now() + 300 * MILLI;
    while world.now() < deadline && !world.with_run(site, |run| run.has_program(phase)) {
        world.pause(MILLI).await;
    }
    world.pause(world.below(2 * MILLI)).await;
}

/// Counts a request that is about to meet a long program.
pub(super) fn count_overlap(world: &World, site: usize, request: &KeyRequest) {
    let has = |phase| world.with_run(site, |run| run.has_program(phase));
    match request {
        KeyRequest::Cut if has(ProgramPhase::Committed) => {
            world.count("long programs: half applied when a cut began");
        }
        KeyRequest::ShardWrite(_) if has(ProgramPhase::Running) || has(ProgramPhase::Committed) => {
            world.count("long programs: locked at a step of a mirror or a restore");
        }
        _ => {}
    }
}

pub(super) fn era(journal: &Journal) -> Option<Era> {
    let is_calm = journal.disasters.iter().all(|disaster| disaster.ended.is_some());
    is_calm.then_some((journal.bases, journal.disasters.len()))
}

/// Sends commands on a new connection, and returns the last reply. It is empty if the connection was closed without an error.
pub(super) async fn call(
    world: &World,
    site: usize,
    sessions: &mut Sessions,
    commands: &str,
) -> String {
    let mut link = Link::new(0);
    link.send(commands);
    loop {
        match link.poll(Monotonic(world.now()), sessions, world.shards) {
            Next::Ask(body, _) => {
                world.with_run(site, |run| run.totals.count_redis_request(&body));
                let result = world.ask(site, *body).await.and_then(Reply::into_other);
                link.handle_result(Monotonic(world.now()), sessions, result);
            }
            Next::Sleep(until) => world.pause(until.0.saturating_sub(world.now())).await,
            end @ (Next::Idle | Next::Closed) => {
                let is_whole = |reply: &String| matches!(end, Next::Idle) || reply.starts_with('-');
                return Value::last_of(&link.take_output()).filter(is_whole).unwrap_or_default();
            }
        }
    }
}
