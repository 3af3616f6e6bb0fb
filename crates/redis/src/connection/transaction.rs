//! The state of `MULTI` and `WATCH`. It stays in the connection until `EXEC` makes one program of it.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use ringfort_request::redis::{Call, CallNotes, Calls, ProgramOptions, Watched};

use crate::command::{Command, Runner};
use crate::error::{Error, Result};

/// A shorter word is copied out of the input if its block stays open.
const SHORT_WORD_BYTES: usize = 16 << 10;

/// The commands since `MULTI`.
#[derive(Debug, Default)]
struct Block {
    calls: Calls,
    /// The calls that still need their replies from the host, each with its position and the positions of its words.
    for_host: VecDeque<(usize, Range<usize>)>,
    /// The words before this position no longer share the memory of the input.
    detached_words: usize,
    /// The flags that any of the commands has.
    flags: u16,
    bytes: usize,
    /// A command was refused, so `EXEC` runs none.
    has_failed: bool,
}

#[derive(Debug, Default)]
pub(super) struct Transaction {
    block: Option<Box<Block>>,
    watched: BTreeMap<Bytes, Watched>,
    watched_bytes: usize,
    /// A `WATCH` has failed. A pipelined `EXEC` must not run without its protection.
    has_watch_failed: bool,
}

impl Transaction {
    /// Whether the connection is between `MULTI` and `EXEC`.
    #[inline]
    pub(super) fn is_open(&self) -> bool {
        self.block.is_some()
    }

    /// The number of commands in the open block.
    #[inline]
    pub(super) fn queued(&self) -> Option<usize> {
        self.block.as_ref().map(|block| block.calls.len())
    }

    /// The number of watched keys.
    #[inline]
    pub(super) fn watched(&self) -> usize {
        self.watched.len()
    }

    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.watched_bytes + self.block.as_ref().map_or(0, |block| block.bytes)
    }

    pub(super) fn open(&mut self) -> Result<()> {
        if self.is_open() {
            return Err(Error::of("ERR MULTI calls can not be nested"));
        }
        self.block =
            Some(Box::new(Block { calls: Calls::with_capacity(8, 24), ..Block::default() }));
        Ok(())
    }

    /// Makes the open block fail, if there is one, and frees its memory.
    pub(super) fn fail(&mut self) {
        if let Some(block) = &mut self.block {
            **block = Block { has_failed: true, ..Block::default() };
        }
    }

    pub(super) fn queue(
        &mut self,
        command: &Command,
        (words, notes): (&mut Vec<Bytes>, CallNotes),
        bytes_max: usize,
    ) -> Result<()> {
        const OK: &[u8] = b"+OK\r\n";
        let is_answered = matches!(command.runner, Runner::Connection);
        let reply_bytes = if is_answered { size_of::<Bytes>() + OK.len() } else { 0 };
        let bytes = Call::bytes_with(words) + reply_bytes;
        if self.bytes() + bytes > bytes_max {
            return Err(too_large(bytes_max));
        }
        if let Some(block) = self.block.as_mut().filter(|block| !block.has_failed) {
            let (position, start) = (block.calls.len(), block.calls.words().len());
            block.flags |= command.flags();
            block.bytes += bytes;
            block.calls.push(words, notes);
            if is_answered {
                block.calls.set_reply(position, Bytes::from_static(OK));
            } else if matches!(command.runner, Runner::Host) {
                block.for_host.push_back((position, start..block.calls.words().len()));
            }
        }
        Ok(())
    }

    /// Copies the short words of the open block, because each could keep a whole input buffer alive until `EXEC`. A block that arrives
    /// together with its `EXEC` needs no copies.
    pub(super) fn detach_from_input(&mut self) {
        let Some(block) = &mut self.block else { return };
        let words = &mut block.calls.words_mut()[block.detached_words..];
        block.detached_words += words.len();
        for word in words.iter_mut().filter(|word| word.len() < SHORT_WORD_BYTES) {
            *word = Bytes::copy_from_slice(word);
        }
    }

    /// The words of the next call of the open block that needs its reply from the host.
    pub(super) fn call_for_host(&self) -> Option<&[Bytes]> {
        let block = self.block.as_ref()?;
        block.calls.words().get(block.for_host.front()?.1.clone())
    }

    /// Adds the host's reply to [that call](Self::call_for_host). A block that outgrows the limit fails.
    pub(super) fn handle_reply(&mut self, reply: Bytes, bytes_max: usize) {
        if let Some(block) = &mut self.block
            && let Some((position, _)) = block.for_host.pop_front()
        {
            block.bytes += reply.len();
            block.calls.set_reply(position, reply);
        }
        if self.bytes() > bytes_max {
            self.fail();
        }
    }

    /// Adds keys that are not watched yet.
    pub(super) fn watch(&mut self, keys: Vec<Watched>, bytes_max: usize) -> Result<()> {
        for key in keys {
            if !self.watched.contains_key(&key.name) {
                self.watched_bytes += 2 * size_of::<Watched>() + key.name.len();
                // The name would keep the whole input buffer alive.
                let name = Bytes::copy_from_slice(&key.name);
                self.watched.insert(name.clone(), Watched { name, ..key });
            }
        }
        if self.watched_bytes > bytes_max {
            *self = Self::default();
            return Err(too_large(bytes_max));
        }
        Ok(())
    }

    pub(super) fn fail_watch(&mut self) {
        self.has_watch_failed = true;
    }

    /// Ends the block and all watches. Returns the program, with the flags of its commands.
    pub(super) fn exec(&mut self) -> Result<(Calls, ProgramOptions, u16)> {
        let block = self.block.take().ok_or(Error::of("ERR EXEC without MULTI"))?;
        let Self { watched, has_watch_failed, .. } = std::mem::take(self);
        if block.has_failed || has_watch_failed {
            return Err(Error::of("EXECABORT Transaction discarded because of previous errors."));
        }
        let watched = watched.into_values().collect();
        Ok((
            block.calls,
            ProgramOptions { is_block: true, watched, ..ProgramOptions::default() },
            block.flags,
        ))
    }
}

fn too_large(bytes_max: usize) -> Error {
    format!("ERR the MULTI block and its watched keys exceed {bytes_max} bytes (limits.max_request_bytes)").into()
}
