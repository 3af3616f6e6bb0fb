//! Commands that have arrived at the catalog's leader. It executes one at a time, in order of arrival.

use std::collections::VecDeque;
use std::time::Duration;

use ringfort_types::{Monotonic, NodeNumber};

use super::super::effect::{ProposalId, ProposalOutcome, RecordUpdate};
use super::decide::{Decision, Situation, decide};
use super::{CommandDone, CommandId, CommandRequest, CommandResult};

/// The maximum number of commands that wait. The senders of further ones repeat them.
const OPEN_MAX: usize = 256;
/// How many answers are kept for commands that are sent again.
const ANSWERS_KEPT: usize = 256;
/// How long a command waits for a condition that will soon hold.
const WAIT_TIMEOUT: Duration = Duration::from_secs(3);

/// The commands that have arrived.
#[derive(Clone, Debug, Default)]
pub(in super::super) struct OpenCommands {
    commands: VecDeque<Open>,
    /// The proposal of the first command, and its answer if the proposal succeeds.
    proposed: Option<(ProposalId, CommandDone)>,
    /// The latest answers.
    answered: VecDeque<Answered>,
    /// Answers to be sent again.
    repeated: Vec<Answered>,
}

#[derive(Clone, Debug)]
struct Open {
    from: NodeNumber,
    id: CommandId,
    request: CommandRequest,
    arrived: Monotonic,
}

/// An answer for the node that sent a command.
pub(in super::super) type Answered = (NodeNumber, CommandId, CommandResult);

impl OpenCommands {
    /// Adds a command, unless it is here already.
    pub(in super::super) fn add(
        &mut self,
        now: Monotonic,
        from: NodeNumber,
        id: CommandId,
        request: CommandRequest,
    ) {
        let is_known = self.commands.iter().any(|open| (open.from, open.id) == (from, id));
        // A command that was sent again while its answer was on the way is not executed again.
        if let Some(answer) =
            self.answered.iter().find(|(to, known, _)| (*to, *known) == (from, id))
        {
            self.repeated.push(answer.clone());
            return;
        }
        if !is_known && self.commands.len() < OPEN_MAX {
            self.commands.push_back(Open { from, id, request, arrived: now });
        }
    }

    /// Whether a command waits for its proposal.
    pub(in super::super) fn is_proposing(&self) -> bool {
        self.proposed.is_some()
    }

    /// Decides waiting commands until one needs a proposal. `propose` returns `None` if none is possible now.
    pub(in super::super) fn advance(
        &mut self,
        now: Monotonic,
        situation: &Situation<'_>,
        mut propose: impl FnMut(Vec<RecordUpdate>) -> Option<ProposalId>,
    ) -> Vec<Answered> {
        let mut answered = std::mem::take(&mut self.repeated);
        while self.proposed.is_none()
            && let Some(open) = self.commands.front()
        {
            let result = match decide(situation, &open.request) {
                Decision::Answer(result) => result,
                Decision::Write { done, .. } if open.request.dry_run => Ok(done),
                Decision::Write { updates, done } => {
                    self.proposed = propose(updates).map(|id| (id, done));
                    break;
                }
                Decision::Wait(_) if now.since(open.arrived) < WAIT_TIMEOUT => break,
                Decision::Wait(refusal) => Err(refusal),
            };
            let answer = (open.from, open.id, result);
            self.commands.pop_front();
            answered.push(self.remember(answer));
        }
        answered
    }

    /// Handles the outcome of a proposal. If it failed, the command is decided again.
    pub(in super::super) fn handle_proposed(
        &mut self,
        id: ProposalId,
        outcome: ProposalOutcome,
    ) -> Option<Answered> {
        let (_, done) = self.proposed.take_if(|(proposed, _)| *proposed == id)?;
        if outcome != ProposalOutcome::Applied {
            return None;
        }
        let Open { from, id, .. } = self.commands.pop_front()?;
        Some(self.remember((from, id, Ok(done))))
    }

    fn remember(&mut self, answer: Answered) -> Answered {
        self.answered.push_back(answer.clone());
        if self.answered.len() > ANSWERS_KEPT {
            self.answered.pop_front();
        }
        answer
    }

    /// Forgets everything: another node leads the catalog, and the senders repeat their commands.
    pub(in super::super) fn clear(&mut self) {
        *self = Self::default();
    }
}
