//! Redis collections with tiny pages in the primary, and their checks.
//!
//! One client sends [edits](crate::cluster::redis::edit). Any copy of the database says which edits it has, so the same replay checks a
//! primary after any change of roles, a restored cluster and a restore point.

use ringfort_redis::connection::Sessions;
use ringfort_types::Monotonic;

use super::journal::{Journal, violation};
use super::world::World;
use super::{audit, operator};
use crate::cluster::mix::MILLI;
use crate::cluster::node::Reply;
use crate::cluster::redis::{Link, Next, Seen, Value, edit};
use crate::cluster::report::Violation;

/// The numbers of bases and of promotions. No write is lost while both stay the same.
type Era = (u64, usize);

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
        let reply = call(world, site, &mut sessions[site], &edit(id)).await;
        match reply.split(' ').next() {
            Some("-READONLY") => site = 1 - site,
            // Without a reply to `EXEC`, the outcome is unknown.
            Some("-OOM" | "-LOADING" | "QUEUED") => {}
            _ => {
                world.count("Redis edits acknowledged");
                world.journal.borrow_mut().edits.push(Edit { id, reply, era });
            }
        }
    }
}

/// The replies that the primary's database has to explain. Fails if any reply was an unexpected error.
pub(super) fn owed(journal: &Journal) -> Result<Seen, Violation> {
    let (mut seen, current) = (Seen::default(), era(journal));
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

/// Waits until both clusters have the same Redis keys and no unswept page, and the mirror refuses a write.
pub(super) async fn await_sweep(world: &World, mut primary: usize) {
    let mut sessions = Sessions::new(2);
    loop {
        let database = audit::settled_items_of(world, primary).await.redis;
        let swept = database.check_pages();
        let is_equal =
            audit::items_of(world, 1 - primary).await.is_ok_and(|copy| copy.redis == database);
        let reply = call(world, 1 - primary, &mut sessions, "DEL nothing").await;
        if swept.is_ok() && is_equal && reply.starts_with("-READONLY") {
            return world.count("Redis databases compared after the sweep");
        }
        primary = operator::settle(world).await;
        world.stage.replace(format!(
            "Redis pages: {swept:?}; the mirror is equal: {is_equal}, and answers {reply}"
        ));
        world.pause(500 * MILLI).await;
    }
}

fn era(journal: &Journal) -> Option<Era> {
    let is_calm = journal.disasters.iter().all(|disaster| disaster.ended.is_some());
    is_calm.then_some((journal.bases, journal.disasters.len()))
}

/// Sends commands on a new connection, and returns the last reply.
async fn call(world: &World, site: usize, sessions: &mut Sessions, commands: &str) -> String {
    let mut link = Link::new(0);
    link.send(commands);
    loop {
        match link.poll(Monotonic(world.now()), sessions, world.shards) {
            Next::Ask(body, _) => {
                let result = world.ask(site, *body).await.and_then(Reply::into_other);
                link.handle_result(Monotonic(world.now()), sessions, result);
            }
            Next::Sleep(until) => world.pause(until.0.saturating_sub(world.now())).await,
            Next::Idle | Next::Closed => {
                return Value::last_of(&link.take_output()).unwrap_or_default();
            }
        }
    }
}
