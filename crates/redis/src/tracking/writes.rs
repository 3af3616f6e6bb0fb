//! Which keys a request may write, and which of them no other request of its round has written.

use std::collections::BTreeSet;

use bytes::Bytes;
use ringfort_request::redis::{RedisAnswer, RedisRequest, keys};

use super::mail::name_of;
use crate::buffer::Buffer;
use crate::command::Command;
use crate::commands;

/// The Ringfort keys that the writing commands of a request name, and whether the request may write other keys too.
pub(super) fn written_keys(request: &RedisRequest) -> (Vec<Bytes>, bool) {
    let (mut all, mut has_others) = (Vec::new(), false);
    for call in request.programs.iter().calls() {
        let Ok(command) = commands::of_call(call) else { continue };
        if command.has(Command::WRITES) && !command.has(Command::PUBLISHES) {
            has_others |= command.has(Command::IS_SCRIPT) || !command.has_keys();
            let names = command.keys_in(call.arguments);
            let names = names.filter(|name| name.len() <= keys::NAME_BYTES_MAX);
            all.extend(names.map(|name| keys::key(request.database, name)));
        }
    }
    (all, has_others)
}

/// The keys that requests under `NOLOOP` were the first to write in a round. The history has one record for all writes of a key in a
/// round, so a connection may ignore that record only if no other request has written the key.
#[derive(Debug, Default)]
pub(crate) struct FirstWrites {
    /// The session of the request, the key, and the number of the request's last command that wrote the key.
    all: Vec<(u64, Bytes, u64)>,
}

impl FirstWrites {
    /// The keys of a request that the round has not written, before the request runs.
    #[cold]
    pub(crate) fn candidates(request: &RedisRequest, buffer: &Buffer) -> BTreeSet<Bytes> {
        written_keys(request).0.into_iter().filter(|key| buffer.get(key).is_none()).collect()
    }

    /// Notes which of the candidates the request has changed.
    #[cold]
    pub(crate) fn add(&mut self, request: &RedisRequest, keys: BTreeSet<Bytes>, buffer: &Buffer) {
        self.all.extend(keys.into_iter().filter_map(|key| {
            let slot =
                buffer.get(&key).filter(|it| it.value.is_some() || it.stored_len.is_some())?;
            Some((request.session, key, slot.command))
        }));
    }

    /// Completes the answer to a request, after the last request of the round.
    #[cold]
    pub(crate) fn report(&self, request: &RedisRequest, answer: &mut RedisAnswer, buffer: &Buffer) {
        let sole = self.all.iter().filter(|(session, key, command)| {
            *session == request.session && buffer.get(key).is_some_and(|it| it.command == *command)
        });
        let written = sole.map(|(_, key, _)| key.slice_ref(name_of(key)));
        answer.used_keys.get_or_insert_default().written = written.collect();
    }
}
