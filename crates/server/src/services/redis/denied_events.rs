//! The users who have tried in vain to turn on keyspace events. Programs such as Traefik ignore that error, and subscribe on another
//! connection, where they would wait for ever.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use ringfort_redis::Result;
use ringfort_request::redis::Events;
use ringfort_request::redis::keys::Kind;

/// Tokens can name any number of users, so only the latest ones are kept.
const USERS_MAX: usize = 1024;

/// Each user has all letters of its refused settings.
#[derive(Default)]
pub(super) struct DeniedEvents(Mutex<VecDeque<(String, Events)>>);

impl DeniedEvents {
    /// Notes a setting that a user was denied. A setting that publishes nothing says that the user no longer lacks any event.
    pub(super) fn note(&self, user: &str, denied: Events) {
        let mut users = self.users();
        let position = users.iter().position(|(known, _)| known == user);
        let earlier = position.and_then(|it| users.remove(it)).map_or(0, |(_, events)| events.0);
        if denied.is_on() {
            users.push_front((user.to_owned(), Events(earlier | denied.0)));
            users.truncate(USERS_MAX);
        }
    }

    /// The events that a user was denied.
    pub(super) fn of(&self, user: &str) -> Option<Events> {
        self.users().iter().find(|(known, _)| known == user).map(|(_, events)| *events)
    }

    /// Refuses subscriptions that would get no events with the present setting, or would miss events that their user was denied.
    pub(super) fn check(&self, user: &str, names: &[Bytes], present: Events) -> Result<()> {
        let Some(denied) = self.of(user) else { return Ok(()) };
        let misses = |name: &Bytes| {
            let channels = denied.0 & channels_of(name);
            channels != 0 && (channels | (denied.0 & classes_of(name))) & !present.0 != 0
        };
        if !names.iter().any(|name| is_silent(name, present) || misses(name)) {
            return Ok(());
        }
        let needed = names.iter().fold(present.0 | denied.0, |all, name| all | channels_of(name));
        Err(format!(
            "ERR keyspace events of this subscription are off, and this user's CONFIG SET was refused: as a user with the permission cluster, send CONFIG SET notify-keyspace-events {}",
            Events(needed)
        )
        .into())
    }

    fn users(&self) -> MutexGuard<'_, VecDeque<(String, Events)>> {
        // The list is valid after each single change.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether a channel or a pattern is meant for keyspace events, and gets none with this setting.
pub(super) fn is_silent(name: &[u8], present: Events) -> bool {
    let channels = channels_of(name);
    channels != 0 && (!present.is_on() || present.0 & channels == 0)
}

/// The letters `K` and `E`, as far as a channel or a pattern is meant for their events.
fn channels_of(name: &[u8]) -> u16 {
    match name.strip_prefix(b"__key") {
        Some(rest) if rest.starts_with(b"space") => Events::KEYSPACE.0,
        Some(rest) if rest.starts_with(b"event") => Events::KEYEVENT.0,
        Some([b'*', ..]) => Events::KEYSPACE.0 | Events::KEYEVENT.0,
        _ => 0,
    }
}

/// The classes whose events a channel or a pattern can get. Only the channel of a single event has a single class.
fn classes_of(name: &[u8]) -> u16 {
    let event = name.strip_prefix(b"__keyevent").and_then(|it| it.rsplit(|it| *it == b':').next());
    let event = event.filter(|event| !event.iter().any(|byte| b"*?[\\".contains(byte)));
    let class = match event.unwrap_or_default() {
        b"expired" => Events::EXPIRED,
        b"evicted" => Events::EVICTED,
        b"new" => Events::NEW,
        b"copy_to" | b"del" | b"expire" | b"persist" | [b'r', b'e', ..] => Events::GENERIC,
        b"append" | b"pfadd" | [b'i', ..] | [b's', b'e', ..] => Events::of(Kind::String),
        b"sortstore" | [b'l' | b'r', ..] => Events::of(Kind::List),
        [b's', ..] => Events::of(Kind::Set),
        [b'h', ..] => Events::of(Kind::Hash),
        [b'g' | b'z', ..] => Events::of(Kind::SortedSet),
        [b'x', ..] => Events::of(Kind::Stream),
        _ => {
            let others = Events::GENERIC.0 | Events::EXPIRED.0 | Events::EVICTED.0 | Events::NEW.0;
            Events(Kind::ALL.into_iter().fold(others, |all, kind| all | Events::of(kind).0))
        }
    };
    class.0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn events(letters: &str) -> Events {
        Events::parse(letters.as_bytes()).unwrap()
    }

    #[test]
    fn a_subscription_is_refused_if_it_would_miss_events_that_its_user_was_denied() {
        for (denied, present, name, is_refused) in [
            ("KEA", "Kx", "__keyspace@0__:*", true),
            ("KEA", "KA", "__keyspace@0__:*", false),
            ("KEA", "Kg$lshzxet", "__keyspace@0__:*", false),
            ("KEA", "KA", "__key*", true),
            ("EA", "Kx", "__keyspace@0__:*", false),
            ("KEA", "Ex", "__keyevent@*__:expired", false),
            ("KEA", "Ex", "__keyevent@0__:expire*", true),
            ("KEA", "Ex", "__keyevent@0__:set", true),
            ("KEA", "E$", "__keyevent@0__:set", false),
            ("KEA", "E$", "__keyevent@0__:sadd", true),
            ("KEA", "Eg", "__keyevent@0__:rename_to", false),
            ("KEA", "Eg", "__keyevent@0__:rpush", true),
            ("KEA", "", "news", false),
        ] {
            let (all, setting) = (DeniedEvents::default(), events(present));
            all.note("ada", events(denied));
            let results =
                ["ada", "bo"].map(|user| all.check(user, &[name.into()], setting).is_err());
            assert_eq!(results, [is_refused, false], "{denied}, {present}, {name}");
        }
    }

    #[test]
    fn the_error_names_a_remedy_that_works() {
        let all = DeniedEvents::default();
        all.note("ada", events("Eg"));
        all.note("ada", events("E$"));
        let check = |present| all.check("ada", &["__keyspace@0__:*".into()], events(present));
        assert!(format!("{:?}", check("Ex")).contains("notify-keyspace-events g$xKE"));
        assert_eq!(check("g$xKE"), Ok(()));
    }
}
