//! The programs of a connection that have no reply yet, and the output. Replies enter the output in the order of their commands.
//!
//! The connection answers some commands itself, such as `MULTI`. Their replies wait here behind the programs that came before them, so
//! a pipeline of many blocks still needs only one request.

use bytes::Bytes;
use ringfort_request::redis::{Call, CallNotes, Calls, ProgramOptions};

use super::queue::{Queue, Queued};
use crate::command::Command;

/// Replies of this size become the output without a copy, if the output is empty.
const MOVED_BYTES_MIN: usize = 4 << 10;

/// Consecutive calls of one command that have got their replies, for metrics and the audit log.
#[derive(Clone, Debug)]
pub struct Finished {
    /// `None`: the command is unknown.
    pub command: Option<&'static Command>,
    /// The number of calls. It is 1 if there is an error.
    pub calls: u32,
    /// The text of an error reply, which begins with its code.
    pub error: Option<Box<[u8]>>,
}

#[derive(Debug, Default)]
pub(super) struct Pipeline {
    pub(super) queue: Queue,
    /// The size of the programs and of the replies that wait behind them.
    pub(super) bytes: usize,
    pub(super) output: Vec<u8>,
    pub(super) finished: Vec<Finished>,
}

impl Pipeline {
    /// Adds a command as a program.
    #[inline]
    pub(super) fn push_command(
        &mut self,
        command: &'static Command,
        words: &mut Vec<Bytes>,
        notes: CallNotes,
    ) {
        let is_block_option = |word: &Bytes| word.eq_ignore_ascii_case(b"block");
        let may_block = command.has(Command::BLOCKS)
            && (command.name != "xread" || words.iter().any(is_block_option));
        let (bytes, flags) = (Call::bytes_with(words), command.flags());
        self.queue.programs.push_command(words, notes);
        if command.has(Command::IS_WHOLE)
            && let Some(options) = self.queue.programs.options_mut(self.queue.entries.len())
        {
            options.is_whole = true;
        }
        self.push(Queued {
            command,
            flags,
            may_block,
            is_tracked: false,
            bytes,
            following_bytes: 0,
        });
    }

    /// Adds a `MULTI` block. `flags` are those that any of its commands has.
    pub(super) fn push_block(
        &mut self,
        exec: &'static Command,
        (calls, options, flags): (Calls, ProgramOptions, u16),
    ) {
        let bytes = calls.bytes() + options.bytes();
        self.queue.programs.push(calls, options);
        self.push(Queued {
            command: exec,
            flags,
            may_block: false,
            is_tracked: false,
            bytes,
            following_bytes: 0,
        });
    }

    /// Adds the reply to the newest command, which is no program.
    pub(super) fn reply(
        &mut self,
        command: Option<&'static Command>,
        encode: impl FnOnce(&mut Vec<u8>),
    ) {
        let Queue { entries, following, .. } = &mut self.queue;
        let out = if entries.is_empty() { &mut self.output } else { following };
        let start = out.len();
        encode(out);
        note_finished(&mut self.finished, command, &out[start..]);
        if let Some(last) = entries.last_mut() {
            last.following_bytes += out.len() - start;
            self.bytes += out.len() - start;
        }
    }

    /// Removes the oldest programs, and adds their replies to the output. The lengths must add up to the length of `replies`.
    pub(super) fn finish(&mut self, replies: Bytes, lengths: impl ExactSizeIterator<Item = usize>) {
        let Queue { entries, programs, following } = &mut self.queue;
        programs.remove_first(lengths.len());
        // The replies before `copied` are in the output, and so are the following replies before `followed`.
        let (mut end, mut copied, mut followed) = (0, 0, 0);
        for (queued, len) in entries.drain(..lengths.len().min(entries.len())).zip(lengths) {
            note_finished(&mut self.finished, Some(queued.command), &replies[end..end + len]);
            self.bytes -= queued.bytes + queued.following_bytes;
            end += len;
            if queued.following_bytes > 0 {
                self.output.extend_from_slice(&replies[copied..end]);
                self.output.extend_from_slice(&following[followed..][..queued.following_bytes]);
                (copied, followed) = (end, followed + queued.following_bytes);
            }
        }
        if followed > 0 {
            following.drain(..followed);
        }
        if self.output.is_empty() && end >= MOVED_BYTES_MIN {
            self.output = replies.into();
            // The replies of another node may have been a small part of their buffer.
            self.output.shrink_to(2 * end);
        } else {
            self.output.extend_from_slice(&replies[copied..end]);
        }
    }

    /// The command of the oldest program.
    #[inline]
    pub(super) fn first_command(&self) -> Option<&'static Command> {
        self.queue.entries.first().map(|first| first.command)
    }

    /// The flags that any command of any program has.
    pub(super) fn flags(&self) -> u16 {
        self.queue.entries.iter().fold(0, |flags, queued| flags | queued.flags)
    }

    /// The position of the first program that may wait for an element.
    #[inline]
    pub(super) fn first_blocking(&self) -> Option<usize> {
        self.queue.entries.iter().position(|queued| queued.may_block)
    }

    /// Forgets the programs from a position on, with the replies behind them.
    pub(super) fn truncate(&mut self, len: usize) {
        let Queue { entries, programs, following } = &mut self.queue;
        programs.truncate(len);
        for dropped in entries.drain(len..) {
            self.bytes -= dropped.bytes + dropped.following_bytes;
            following.truncate(following.len() - dropped.following_bytes);
        }
    }

    #[inline]
    fn push(&mut self, queued: Queued) {
        self.bytes += queued.bytes;
        self.queue.entries.push(queued);
    }
}

#[inline(always)]
fn note_finished(all: &mut Vec<Finished>, command: Option<&'static Command>, reply: &[u8]) {
    let is_same =
        |last: &Finished| last.command.map(std::ptr::from_ref) == command.map(std::ptr::from_ref);
    match (reply, all.last_mut()) {
        ([b'-', text @ ..], _) => {
            all.push(Finished { command, calls: 1, error: Some(text.trim_ascii_end().into()) });
        }
        (_, Some(last)) if last.error.is_none() && is_same(last) => last.calls += 1,
        _ => all.push(Finished { command, calls: 1, error: None }),
    }
}
