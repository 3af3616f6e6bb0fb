//! A subscriber of all keyspace events. Like the relay of a server, it watches the channels of all databases, and drops the messages that a
//! resumed watch repeats. It derives from the events which keys exist, so a lost, repeated or overtaken event leads to a contradiction.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringfort_node::WatchId;
use ringfort_request::redis::{Event, keys};
use ringfort_request::{Change, Note, Selector, Watch, WatchFrom};

use super::{Database, require};
use crate::cluster::Run;
use crate::cluster::mix::{MILLI, SECOND};
use crate::cluster::report::{Count, Violation};

/// How often the subscriber looks for messages.
pub(super) const PAUSE: u64 = 5 * MILLI;
/// After the faults, a subscriber that is behind has to get its next event within this time. The whole backlog can take longer, because a
/// read of the history returns only one or two events if the engine has a tiny cache.
const SILENCE_MAX: u64 = 30 * SECOND;

#[derive(Debug, Default)]
pub(super) struct Subscriber {
    /// The node, its start, and the watch there.
    watch: Option<(usize, u64, (usize, WatchId))>,
    /// `None`: the subscription has not begun.
    token: Option<WatchFrom>,
    /// The position of the last message of each database.
    positions: BTreeMap<u32, u64>,
    /// The last event of each key.
    last: BTreeMap<Bytes, String>,
}

fn is_removal(event: &str) -> bool {
    matches!(event, "del" | "expired" | "evicted" | "rename_from")
}

impl Subscriber {
    fn handle_message(&mut self, change: &Change) -> Result<(), Violation> {
        let Some(Event { database, name, event, .. }) = Event::decode(&change.key, &change.value)
        else {
            return Ok(());
        };
        let position = self.positions.entry(database).or_default();
        if change.position <= *position {
            return Ok(());
        }
        *position = change.position;
        let event = String::from_utf8_lossy(event).into_owned();
        let last = self.last.insert(keys::key(database, name), event.clone());
        // Each of these keys is created, set and deleted once.
        let is_ghost =
            name.strip_prefix(b"g").is_some_and(|id| id.first().is_some_and(u8::is_ascii_digit));
        let fits = match (last.as_deref(), event.as_str()) {
            (Some(last), event) if is_ghost => {
                matches!((last, event), ("new", "set") | ("set", "del"))
            }
            // A native write has no event `new`, and `RENAME` has that event for a key that it replaces.
            (Some(last), "new") => is_removal(last) || name != b"lease",
            (None, _) | (_, "set") => true,
            (Some(last), _) => !is_removal(last),
        };
        require(
            fits,
            "redis_events_are_complete",
            &format!("{} has {event} after {last:?}", name.escape_ascii()),
        )
    }

    /// A key that is listed may have expired since.
    fn agrees_with(&self, database: &Database) -> Result<(), Violation> {
        self.last.iter().try_for_each(|(key, last)| {
            let exists = database.0.contains_key(key);
            let fits = exists != is_removal(last) || matches!(last.as_str(), "expired" | "evicted");
            require(
                fits,
                "redis_events_are_complete",
                &format!("{key:?} exists: {exists}, after {last}"),
            )
        })
    }
}

impl Run {
    pub(super) fn poll_subscriber(&mut self, subscriber: &mut Subscriber) -> Result<(), Violation> {
        let is_gone = |(node, boot, _): &mut (usize, u64, _)| {
            self.machines[*node].boot != *boot || self.healed && !self.is_member(*node)
        };
        subscriber.watch.take_if(is_gone);
        let node = subscriber
            .watch
            .map_or_else(|| self.random.index(self.machines.len()), |(node, ..)| node);
        let machine = &mut self.machines[node];
        let Some(process) = machine.process.as_mut().filter(|_| !machine.paused) else {
            return Ok(());
        };
        let now = machine.clock.at(self.now);
        let Some((_, _, id)) = subscriber.watch else {
            let selector =
                Selector { is_channel: true, prefix: keys::PREFIX.into(), ..Selector::default() };
            let watch = Watch {
                selector,
                from: subscriber.token.clone().unwrap_or(WatchFrom::Now),
                keys_only: false,
            };
            subscriber.watch =
                process.open_watch(now, 0, &watch).ok().map(|id| (node, machine.boot, id));
            self.plan_turns(node);
            return Ok(());
        };
        let batch = process.pull_watch(now, id).unwrap_or_default();
        let ends =
            matches!(batch.note, Some(Note::End(_))) || !self.healed && self.random.one_in(400);
        if ends {
            process.close_watch(id);
            subscriber.watch = None;
        }
        self.plan_turns(node);
        for Change { key, position, value, .. } in batch.changes.iter().map(AsRef::as_ref) {
            self.trace(|| format!("the subscriber gets {value:?} of {key:?} at {position}"));
        }
        self.totals.add(Count::RedisEvents, batch.changes.len() as u64);
        batch.changes.iter().try_for_each(|change| subscriber.handle_message(change))?;
        subscriber.token = batch.token.map(WatchFrom::Token).or(subscriber.token.take());
        // A server closes its subscribers then.
        if matches!(&batch.note, Some(Note::End(why)) if !why.code.is_transient())
            || ends && subscriber.token.is_none()
        {
            *subscriber = Subscriber::default();
        }
        Ok(())
    }

    /// Waits until the events explain which keys exist.
    pub(super) fn check_subscriber(
        &mut self,
        mut subscriber: Subscriber,
        database: &Database,
    ) -> Result<(), Violation> {
        let mut deadline = self.now + SILENCE_MAX;
        while subscriber.agrees_with(database).is_err() && self.now < deadline {
            let positions = subscriber.positions.clone();
            self.poll_subscriber(&mut subscriber)?;
            if subscriber.positions != positions {
                deadline = self.now + SILENCE_MAX;
            }
            self.idle(PAUSE)?;
        }
        subscriber.agrees_with(database)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ringfort_request::redis::Events;

    use super::*;
    use crate::cluster::redis::scene::Scene;
    use crate::cluster::sizes::Size;

    #[test]
    fn the_check_waits_for_a_long_backlog_but_not_for_a_lost_event() {
        for loses_events in [false, true] {
            let mut scene = Scene::with(0, 3, |run| {
                let formed = Arc::get_mut(&mut run.mix.formed).unwrap();
                formed.record.settings.keyspace_events = Events::parse(b"KA").unwrap().0;
                run.mix.limits.watch_page_bytes = 1;
            });
            let mut subscriber = Subscriber::default();
            for _ in 0..50 {
                scene.run.poll_subscriber(&mut subscriber).unwrap();
                scene.call(scene.leader, "SET key 1");
            }
            let (node, _, id) = subscriber.watch.take().unwrap();
            scene.run.machines[node].process.as_mut().unwrap().close_watch(id);
            subscriber.token.take_if(|_| loses_events);
            for _ in 0..70 {
                scene.call(scene.leader, &["INCR counter"; 100].join(";"));
            }
            scene.call(scene.leader, "DEL key");
            scene.run.healed = true;
            let (database, began) = (scene.run.swept_database().unwrap(), scene.run.now);
            assert_eq!(scene.run.check_subscriber(subscriber, &database).is_err(), loses_events);
            assert!(scene.run.now - began >= SILENCE_MAX);
        }
    }

    #[test]
    fn an_evicted_key_and_an_expired_key_have_events_of_their_own() {
        let mut scene = Scene::with(0, 3, |run| {
            let formed = Arc::get_mut(&mut run.mix.formed).unwrap();
            formed.record.settings.keyspace_events = Events::parse(b"Kxe").unwrap().0;
        });
        let mut subscriber = Subscriber::default();
        let mut listen = |scene: &mut Scene, time: u64| {
            for _ in 0..time / PAUSE {
                scene.run.poll_subscriber(&mut subscriber).unwrap();
                scene.pass(PAUSE);
            }
        };
        listen(&mut scene, SECOND);
        scene.call(scene.leader, "SET short 1 PX 10;SETRANGE large 399999 x;EXPIRE large 1000");
        listen(&mut scene, SECOND);
        scene.run.sizes.set(scene.follower, Size::Small { limit: 1 << 20, base: 0 });
        scene.run.machines[scene.follower].process.as_mut().unwrap().start_eviction();
        listen(&mut scene, 10 * SECOND);
        assert_eq!(Vec::from_iter(subscriber.last.values()), ["evicted", "expired"]);
    }
}
