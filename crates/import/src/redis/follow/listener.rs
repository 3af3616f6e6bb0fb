//! Collects the names of changed keys from a subscribed connection.
//!
//! A thread sends `PING` after `PING`. The source answers in order, so a reply proves that all earlier notifications have arrived. The source
//! sends invalidations at the end of a turn of its event loop, so only the reply to the following `PING` counts as that proof.

use std::collections::BTreeSet;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use redis::{RedisResult, Value};

use crate::redis::key::Word;
use crate::redis::server::{Connection, is_match};

const PING_INTERVAL: Duration = Duration::from_millis(10);
/// A connection that is silent for this long counts as lost.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(10);
/// The memory for names. Each name counts [`NAME_BYTES`] more than its length.
const BYTES_MAX: usize = 256 << 20;
const NAME_BYTES: usize = 64;
const UNPOISONED: &str = "nothing panics while it holds the lock";

/// The thread ends when this is dropped.
pub(super) struct Listener(Arc<Shared>);

#[derive(Default)]
struct Shared {
    inbox: Mutex<Inbox>,
    changed: Condvar,
}

#[derive(Default)]
struct Inbox {
    names: BTreeSet<Word>,
    bytes: usize,
    /// Whether a database was flushed since the names were last taken.
    has_flush: bool,
    /// All changes before this time have arrived.
    complete_until: Option<Instant>,
    /// Why the names are incomplete.
    gap: Option<String>,
}

impl Listener {
    pub(super) fn start(connection: Connection, pattern: String) -> std::io::Result<Self> {
        let shared = Arc::<Shared>::default();
        let listener = Self(Arc::clone(&shared));
        std::thread::Builder::new().name("changes".into()).spawn(move || {
            if let Err(error) = listen(connection, &pattern, &shared) {
                let error = if error.is_timeout() { "no answer".into() } else { error.to_string() };
                shared.lock().gap =
                    Some(format!("the connection that reports changes is lost ({error})"));
            }
            shared.changed.notify_all();
        })?;
        Ok(listener)
    }

    /// Takes the names of all keys that have changed until now, and whether a flush was reported, or says why changes may be missing.
    pub(super) fn take(&self) -> Result<(BTreeSet<Word>, bool), String> {
        let mut inbox = self.complete_inbox()?;
        inbox.bytes = 0;
        Ok((std::mem::take(&mut inbox.names), std::mem::take(&mut inbox.has_flush)))
    }

    /// Whether one of the keys has not changed since the names were last taken.
    pub(super) fn has_unchanged(&self, names: &[Word]) -> Result<bool, String> {
        self.complete_inbox().map(|inbox| names.iter().any(|name| !inbox.names.contains(name)))
    }

    /// Whether the names should be taken before other work continues.
    pub(super) fn is_urgent(&self) -> bool {
        let inbox = self.0.lock();
        inbox.bytes > BYTES_MAX / 8 || inbox.gap.is_some()
    }

    fn complete_inbox(&self) -> Result<MutexGuard<'_, Inbox>, String> {
        let now = Some(Instant::now());
        let is_behind = |inbox: &mut Inbox| inbox.gap.is_none() && inbox.complete_until < now;
        let inbox = self.0.changed.wait_while(self.0.lock(), is_behind).expect(UNPOISONED);
        inbox.gap.clone().map_or(Ok(inbox), Err)
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Inbox> {
        self.inbox.lock().expect(UNPOISONED)
    }
}

fn listen(mut connection: Connection, pattern: &str, shared: &Arc<Shared>) -> RedisResult<()> {
    let mut previous = None;
    while Arc::strong_count(shared) > 1 && shared.lock().gap.is_none() {
        let sent = Instant::now();
        connection.send(&redis::cmd("PING").get_packed_command())?;
        loop {
            let message: Vec<Value> =
                redis::from_redis_value(connection.receive()?.extract_error()?)?;
            match &message[..] {
                [Value::BulkString(kind), _] if kind == b"pong" => break,
                message => shared.lock().handle_message(message, pattern),
            }
        }
        shared.lock().complete_until = previous.replace(sent);
        shared.changed.notify_all();
        std::thread::sleep(PING_INTERVAL);
    }
    Ok(())
}

impl Inbox {
    fn handle_message(&mut self, message: &[Value], pattern: &str) {
        match message {
            [_, _, Value::Array(names)] => {
                for name in names {
                    if let Value::BulkString(name) = name {
                        self.insert(name, pattern);
                    }
                }
            }
            [_, _, Value::BulkString(channel), Value::BulkString(payload)] => {
                let rest = channel.strip_prefix(b"__keyspace@");
                let name = rest.and_then(|rest| rest.splitn(2, |byte| *byte == b':').nth(1));
                self.insert(name.unwrap_or(payload), pattern);
            }
            [_, _, Value::Nil] => self.has_flush = true,
            _ => self.gap = Some("the source has sent an unknown notification".into()),
        }
    }

    fn insert(&mut self, name: &[u8], pattern: &str) {
        if self.bytes > BYTES_MAX {
            self.gap = Some("keys change faster than they are copied".into());
        } else if is_match(pattern, name) && self.names.insert(name.into()) {
            self.bytes += name.len() + NAME_BYTES;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalidation_without_names_is_a_flush() {
        let mut inbox = Inbox::default();
        let word = |word: &str| Value::BulkString(word.into());
        inbox.handle_message(&[word("message"), word("__redis__:invalidate"), Value::Nil], "a*");
        assert!(inbox.has_flush && inbox.gap.is_none());
    }

    #[test]
    fn a_name_counts_once_and_a_full_inbox_reports_a_gap() {
        let mut inbox = Inbox { bytes: BYTES_MAX - 100, ..Inbox::default() };
        let mut send = |channel: &str, payload: &str| {
            let message =
                ["pmessage", "*", channel, payload].map(|it| Value::BulkString(it.into()));
            inbox.handle_message(&message, "a:*");
            (inbox.names.len(), inbox.gap.is_some())
        };
        assert_eq!(send("__keyspace@0__:a:1", "set"), (1, false));
        assert_eq!(send("__keyevent@3__:del", "a:1"), (1, false));
        assert_eq!(send("__keyevent@3__:del", "b:1"), (1, false));
        assert_eq!(send("__keyevent@3__:del", "a:2"), (2, false));
        assert_eq!(send("__keyevent@3__:del", "a:3"), (2, true));
    }
}
