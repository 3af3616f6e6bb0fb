//! What a host can see of a connection.

use bytes::Bytes;
use ringfort_request::redis::RedisRequest;
use ringfort_types::Monotonic;

use super::Connection;
use crate::command::Command;

/// The state of a connection, for `CLIENT LIST`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Status {
    /// The oldest command without a reply.
    pub running: Option<&'static Command>,
    pub is_blocked: bool,
    /// The number of commands since `MULTI`. `None`: no block is open.
    pub queued: Option<usize>,
    pub watched: usize,
    pub input_bytes: usize,
    pub free_input_bytes: usize,
    /// The size of the commands that wait for their replies.
    pub command_bytes: usize,
    pub output_bytes: usize,
    /// See [`Connection::bytes`].
    pub bytes: usize,
}

impl Connection {
    #[inline]
    #[must_use]
    pub fn status(&self) -> Status {
        let first = self.pipeline.first_command();
        Status {
            running: first.or(self.exclusive.as_ref().map(|(command, _)| *command)),
            is_blocked: self.is_blocked(),
            queued: self.transaction.queued(),
            watched: self.transaction.watched(),
            input_bytes: self.input.len(),
            free_input_bytes: self.input.capacity() - self.input.len(),
            command_bytes: self.pipeline.bytes,
            output_bytes: self.pipeline.output.len(),
            bytes: self.bytes(),
        }
    }

    /// The memory that the connection needs. It includes the rest of an argument whose length has been announced.
    #[inline]
    #[must_use]
    pub fn bytes(&self) -> usize {
        let unparsed = self.input.len().saturating_sub(self.parser.awaited_bytes());
        let exclusive = self.exclusive.iter().flat_map(|(_, words)| words).map(Bytes::len);
        let commands = self.parser.announced_bytes() + self.transaction.bytes() + unparsed;
        let replies = self.pipeline.output.len() + self.steps.elements.len();
        commands + exclusive.sum::<usize>() + self.pipeline.bytes + replies
    }

    /// The part of [`Self::bytes`] that has only been announced, and takes no memory yet.
    #[must_use]
    pub fn unarrived_bytes(&self) -> usize {
        self.awaited_bytes().saturating_sub(self.input.len() + 2) + self.parser.unbegun_bytes()
    }

    /// How many bytes the input must have before the next argument is complete.
    #[must_use]
    pub fn awaited_bytes(&self) -> usize {
        self.parser.awaited_bytes()
    }

    /// Whether the connection is between `MULTI` and `EXEC`.
    #[must_use]
    pub fn is_in_block(&self) -> bool {
        self.transaction.is_open()
    }

    /// Whether a blocking command waits for an element.
    #[must_use]
    pub fn is_blocked(&self) -> bool {
        self.blocking.is_some()
    }

    /// When the timeout of the blocked command passes. The host ends the command's wait then, even if the leader is silent.
    #[must_use]
    pub fn blocked_until(&self) -> Option<Monotonic> {
        self.blocking.as_ref()?.until
    }

    /// Whether a blocking command has no reply yet. Before the host sends such a command, the host checks that the client is still there.
    #[inline]
    #[must_use]
    pub fn has_blocking_command(&self) -> bool {
        self.pipeline.first_blocking().is_some()
    }

    /// Whether the output only confirms the commands of the block that runs next. The client has sent `EXEC` without waiting for these
    /// confirmations, so the host may send them together with the block's reply.
    #[inline]
    #[must_use]
    pub fn only_confirms_block(&self) -> bool {
        const QUEUED: &[u8] = b"+QUEUED\r\n";
        let are_queued = |rest: &[u8]| rest.chunks(QUEUED.len()).all(|reply| reply == QUEUED);
        self.pipeline.output.strip_prefix(b"+OK\r\n").is_some_and(are_queued)
            && self.pipeline.first_command().is_some_and(|first| first.name == "exec")
    }

    /// Whether [`Self::handle_stop`] would drop commands that have arrived, or a part of a command.
    #[must_use]
    pub fn has_untaken_input(&self) -> bool {
        !self.input.is_empty() || self.parser.announced_bytes() > 0 || self.exclusive.is_some()
    }

    /// Whether the output ends within a reply, so that the host may append nothing.
    #[inline]
    #[must_use]
    pub fn has_partial_reply(&self) -> bool {
        self.download.is_some() || self.is_cut_off
    }

    /// For each program without a reply, whether the keys that it reads are tracked.
    pub(crate) fn tracked_programs(&self) -> impl Iterator<Item = bool> {
        self.pipeline.queue.entries.iter().map(|queued| queued.is_tracked)
    }

    /// Lets the request of a connection with tracking ask for the keys that only the leader knows. Below feature level 8, some replicas
    /// could not read an answer with such keys.
    #[inline(never)]
    pub(super) fn ask_for_keys(&self, request: &mut RedisRequest) {
        let mut tracked = self.pipeline.queue.entries.iter().filter(|queued| queued.is_tracked);
        request.reports_reads = !self.client.lacks_functions
            && tracked.any(|queued| queued.flags & Command::IS_SCRIPT != 0);
        request.reports_writes = request.is_write()
            && self.client.tracking.as_ref().is_some_and(|options| options.skips_own_writes);
    }

    /// Whether the host has [reported the end of the input](Self::handle_end_of_input).
    #[must_use]
    pub fn has_input_ended(&self) -> bool {
        self.has_input_ended
    }
}
