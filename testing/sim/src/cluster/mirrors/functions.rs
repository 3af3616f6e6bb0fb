//! The calls of a Redis function in the primary, while its library is replaced.
//!
//! The connections of a site keep what they have looked up, so a site that becomes the primary again still knows an earlier library.

use ringfort_check::Library;
use ringfort_redis::connection::Sessions;

use super::collections::{Era, call, era, is_refusal};
use super::journal::{Journal, violation};
use super::world::World;
use crate::cluster::redis::{CALL_VERSION, NOT_FOUND, sent_load};
use crate::cluster::report::Violation;

/// A load or a call, with its reply.
#[derive(Debug)]
pub(super) struct FunctionUse {
    /// The version that a load stores.
    loads: Option<u64>,
    reply: String,
    sent: u64,
    returned: u64,
    era: Option<Era>,
}

/// Calls the function, or replaces its library.
pub(super) async fn step(world: &World, site: usize, sessions: &mut Sessions) {
    let (loads, sent) = ((world.index(6) == 0).then(|| world.next_number()), world.now());
    let (command, era) =
        (loads.map_or(CALL_VERSION.into(), sent_load), era(&world.journal.borrow()));
    let reply = call(world, site, sessions, &command).await;
    world.count(if loads.is_some() { "Redis libraries sent" } else { "Redis functions called" });
    let used = FunctionUse { loads, reply, sent, returned: world.now(), era };
    world.journal.borrow_mut().functions.push(used);
}

/// Checks the replies since the last loss of writes.
pub(super) fn check(journal: &Journal) -> Result<(), Violation> {
    let (mut library, current) = (Library::default(), era(journal));
    for used in &journal.functions {
        let counts = current.is_some() && used.era == current;
        let is_missing = used.reply.strip_prefix('-') == Some(NOT_FOUND);
        let version = if is_missing { Some(0) } else { used.reply.parse().ok() };
        match (used.loads, version) {
            _ if is_refusal(&used.reply) => {}
            (Some(version), _) if matches!(&*used.reply, "a" | "") => {
                library.begin_load(version, used.sent);
                if counts && !used.reply.is_empty() {
                    library.handle_loaded(version, used.returned);
                }
            }
            (None, Some(version)) if counts => {
                library.handle_call(version, used.sent, used.returned)?;
            }
            (None, _) if version.is_some() || used.reply.is_empty() => {}
            _ => return Err(violation("redis_replies_fit", format!("{used:?}"))),
        }
    }
    Ok(())
}
