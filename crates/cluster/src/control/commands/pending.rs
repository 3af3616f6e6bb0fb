//! Commands that this node has submitted and that have no answer yet.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_types::Monotonic;

use super::{
    Command, CommandId, CommandRefusal, CommandRefusalKind, CommandRequest, CommandResult,
};

/// A command is sent again after this time.
const RESEND_INTERVAL: Duration = Duration::from_millis(500);
/// The maximum number of commands without an answer.
const PENDING_MAX: usize = 256;

/// The commands without an answer.
#[derive(Clone, Debug, Default)]
pub(in super::super) struct PendingCommands {
    commands: BTreeMap<CommandId, Pending>,
}

#[derive(Clone, Debug)]
struct Pending {
    request: CommandRequest,
    deadline: Monotonic,
    next_send: Monotonic,
}

impl PendingCommands {
    /// Adds a command.
    ///
    /// # Errors
    /// There are too many.
    pub(in super::super) fn add(
        &mut self,
        now: Monotonic,
        id: CommandId,
        request: CommandRequest,
        deadline: Monotonic,
    ) -> Result<(), CommandRefusal> {
        if self.commands.len() >= PENDING_MAX {
            let reason = "too many changes of the cluster wait on this node; try again later";
            return Err(CommandRefusal::new(CommandRefusalKind::Unavailable, reason));
        }
        self.commands.insert(id, Pending { request, deadline, next_send: now });
        Ok(())
    }

    /// Returns the commands to send now.
    pub(in super::super) fn due(&mut self, now: Monotonic) -> Vec<(CommandId, CommandRequest)> {
        let due = self.commands.iter_mut().filter(|(_, pending)| pending.next_send <= now);
        let send = |(id, pending): (&CommandId, &mut Pending)| {
            pending.next_send = now + RESEND_INTERVAL;
            (*id, pending.request.clone())
        };
        due.map(send).collect()
    }

    /// Ends a command. Returns false if it has ended before.
    pub(in super::super) fn end(&mut self, id: CommandId) -> bool {
        self.commands.remove(&id).is_some()
    }

    /// Ends the commands of operators, because this node has just learned that they need an identity.
    pub(in super::super) fn end_anonymous(&mut self) -> Vec<(CommandId, CommandResult)> {
        let anonymous = self.commands.extract_if(.., |_, pending| {
            !matches!(pending.request.command, Command::Join { .. } | Command::Accounts { .. })
        });
        let reason = "authentication was turned on: repeat the request with credentials";
        let refusal = CommandRefusal::new(CommandRefusalKind::Unavailable, reason);
        anonymous.map(|(id, _)| (id, Err(refusal.clone()))).collect()
    }

    /// Ends the commands whose deadline has passed, with their results.
    pub(in super::super) fn expire(&mut self, now: Monotonic) -> Vec<(CommandId, CommandResult)> {
        let late = self.commands.extract_if(.., |_, pending| pending.deadline <= now);
        let reason = "the leader of the catalog did not answer in time: a majority of the nodes that hold the catalog must run. The change may still be made; `ringfort cluster status` shows it. If the majority is permanently lost, see `ringfort cluster recover --help`";
        late.map(|(id, _)| (id, Err(CommandRefusal::new(CommandRefusalKind::Unavailable, reason))))
            .collect()
    }
}
