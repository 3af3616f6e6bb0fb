//! Guesses which requests will change nothing, although their commands may write: a script that only reads, or a pop from an empty list.
//!
//! Such a request is sent as a *trial*, which has no session. The leader treats a trial as a read, so a trial needs no log entry, and has no
//! effect however late or however often it arrives. If a program would write, the connection sends that program again with a session.
//!
//! A wrong guess only costs time. Requests are of the same *kind* if they begin with the same command, or with the same script.

use ringfort_request::redis::{Ending, Programs, RedisAnswer};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::command::Command;

/// Kinds with the same hash share their count.
const KINDS: usize = 4096;
/// A request is a trial after this many requests of its kind in a row have changed nothing.
const STREAK: u8 = 3;

/// The position of a kind's count.
#[derive(Clone, Copy, Debug)]
pub(super) struct Kind(usize);

impl Kind {
    /// `command` is the command of the first program, or `EXEC`.
    #[inline]
    pub(super) fn of(command: &Command, programs: &Programs) -> Self {
        let first = || programs.first()?.calls().next();
        let word = match command.name {
            _ if command.has(Command::IS_SCRIPT) => first().and_then(|it| it.arguments.get(1)),
            "exec" => first().and_then(|it| it.arguments.first()),
            _ => None,
        };
        let index = command.index();
        let [low, high, ..] = word.map_or(0, |it| xxh3_64_with_seed(it, 0)).to_le_bytes();
        Self((index + usize::from(u16::from_le_bytes([low, high]))) % KINDS)
    }
}

/// For each kind, the number of requests in a row that have changed nothing.
#[derive(Debug)]
pub(super) struct Trials(Box<[u8; KINDS]>);

impl Default for Trials {
    fn default() -> Self {
        Self(Box::new([0; KINDS]))
    }
}

impl Trials {
    #[inline]
    pub(super) fn is_promising(&self, kind: Kind) -> bool {
        self.0[kind.0] >= STREAK
    }

    /// Only a leader that understands trials reports that a request has changed nothing.
    #[inline]
    pub(super) fn handle_answer(&mut self, kind: Kind, was_trial: bool, answer: &RedisAnswer) {
        let streak = &mut self.0[kind.0];
        if answer.changed_nothing {
            *streak = streak.saturating_add(1);
        } else if !was_trial || matches!(answer.ending, Some(Ending::NeedsSession(()))) {
            *streak = 0;
        }
    }
}
