//! The programs of a connection that have no reply yet, and the output. Replies enter the output in the order of their commands.
//!
//! The connection answers some commands itself, such as `MULTI`. Their replies wait here behind the programs that came before them, so
//! a pipeline of many blocks still needs only one request.

use std::collections::VecDeque;

use bytes::Bytes;
use ringfort_request::redis::Program;

use crate::command::Command;

/// A command that has got its reply, for metrics and the audit log.
#[derive(Clone, Debug)]
pub struct Finished {
    /// `None`: the command is unknown.
    pub command: Option<&'static Command>,
    /// The text of an error reply, which begins with its code.
    pub error: Option<Bytes>,
}

/// What is known about a program without its calls.
#[derive(Debug)]
pub(super) struct Queued {
    /// The program's command, or `EXEC`.
    pub(super) command: &'static Command,
    /// Whether any of its calls may write, or runs a script.
    pub(super) writes: bool,
    pub(super) has_script: bool,
    may_block: bool,
    bytes: usize,
    /// The replies that follow that of the program.
    following: Vec<u8>,
}

#[derive(Debug, Default)]
pub(super) struct Pipeline {
    pub(super) queue: VecDeque<Queued>,
    /// The programs of the queue. They are in the request while one is in flight.
    pub(super) programs: Vec<Program>,
    /// The size of the programs and of the replies that wait behind them.
    pub(super) bytes: usize,
    pub(super) output: Vec<u8>,
    pub(super) finished: Vec<Finished>,
}

impl Pipeline {
    pub(super) fn push(&mut self, command: &'static Command, mut program: Program, flags: u8) {
        // A leader of version 0.4.0 would otherwise flush in steps.
        program.is_whole |= matches!(command.name, "flushdb" | "flushall");
        let (bytes, following) = (program.bytes(), Vec::new());
        let (writes, has_script) = (flags & Command::WRITES != 0, flags & Command::IS_SCRIPT != 0);
        let mut words = program.calls.iter().flat_map(|call| &call.arguments);
        let may_block = command.has(Command::BLOCKS)
            && (command.name != "xread" || words.any(|word| word.eq_ignore_ascii_case(b"block")));
        self.queue.push_back(Queued { command, may_block, writes, has_script, bytes, following });
        self.programs.push(program);
        self.bytes += bytes;
    }

    /// Adds the reply to the newest command, which is no program.
    pub(super) fn reply(
        &mut self,
        command: Option<&'static Command>,
        encode: impl FnOnce(&mut Vec<u8>),
    ) {
        let out = self.queue.back_mut().map_or(&mut self.output, |last| &mut last.following);
        let start = out.len();
        encode(out);
        let (finished, len) = (Finished::of(command, &out[start..]), out.len() - start);
        self.bytes += if self.queue.is_empty() { 0 } else { len };
        self.finished.push(finished);
    }

    /// Adds the reply to the oldest program. The caller removes the program itself.
    pub(super) fn finish_first(&mut self, reply: &[u8]) {
        let Some(first) = self.queue.pop_front() else { return };
        self.bytes -= first.bytes + first.following.len();
        self.finished.push(Finished::of(Some(first.command), reply));
        self.output.extend_from_slice(reply);
        self.output.extend_from_slice(&first.following);
    }

    /// The position of the first program that may wait for an element.
    pub(super) fn first_blocking(&self) -> Option<usize> {
        self.queue.iter().position(|queued| queued.may_block)
    }

    /// Forgets the programs from a position on, with the replies behind them.
    pub(super) fn truncate(&mut self, len: usize) {
        self.programs.truncate(len);
        for dropped in self.queue.drain(len..) {
            self.bytes -= dropped.bytes + dropped.following.len();
        }
    }
}

impl Finished {
    fn of(command: Option<&'static Command>, reply: &[u8]) -> Self {
        let error =
            reply.strip_prefix(b"-").map(|text| Bytes::copy_from_slice(text.trim_ascii_end()));
        Self { command, error }
    }
}
