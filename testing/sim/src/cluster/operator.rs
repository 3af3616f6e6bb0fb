//! The operator of the cluster, and the nodes that join it: submits one command at a time through a random node, and
//! repeats it until there is an answer.
//!
//! ```text
//!   choose ──▶ submit to a node ──▶ done: act on it ──▶ choose
//!                ▲      │ refused for now, or no answer
//!                └──────┘
//! ```
//!
//! The number of a machine is that of its node. A machine that joins therefore starts only when its number is known.

use std::sync::Arc;
use std::time::Duration;

use ringfort_cluster::control::{
    Command, CommandDone, CommandRefusal, CommandRefusalKind, CommandRequest, CommandResult,
    NodeInfo,
};
use ringfort_sim_disk::SimDisk;
use ringfort_sim_random::Random;
use ringfort_types::{FeatureLevel, NodeNumber};

use super::Run;
use super::clock::Clock;
use super::formed::node_info;
use super::machine::Machine;
use super::mix::{MILLI, SECOND, about};
use super::node::catalog_file;
use super::queue::Event;
use super::report::{Count, Violation};

/// Separates the random stream from that of the run.
const STREAM: u64 = 0x6f70_6572_6174_6f72;
/// How long a node may take to answer a command.
const TIMEOUT: Duration = Duration::from_secs(4);
/// A command is repeated this often.
const TRIES_MAX: u32 = 8;
/// The most machines that join in one run.
const JOINS_MAX: usize = 8;
/// The interval between two looks at what is left to do in the second phase.
const SETTLE_INTERVAL: u64 = 300 * MILLI;

/// What the operator's timer triggers.
#[derive(Clone, Copy, Debug)]
pub(super) enum Act {
    /// A new command.
    Choose,
    /// Another attempt of the command with this number.
    Repeat(u64),
}

#[derive(Debug)]
pub(super) struct Operator {
    pub(super) random: Random,
    /// The mean time between two commands; 0 for never.
    pub(super) every: u64,
    /// No machine joins if there are as many.
    pub(super) machines_max: usize,
    /// Counts the data directories.
    pub(super) directories: usize,
    asked: Option<Asked>,
    last_number: u64,
    /// Why the last command was refused, if it was.
    pub(super) refusal: Option<CommandRefusal>,
}

/// A command without a final answer.
#[derive(Debug)]
struct Asked {
    /// The number of the latest attempt.
    number: u64,
    command: Command,
    tries: u32,
    /// The node has joined under this number.
    admitted: Option<NodeNumber>,
}

impl Operator {
    /// Makes the choices of a seed. Half of the seeds have no operator.
    pub(super) fn choose(seed: u64, nodes: usize) -> Self {
        let mut random = Random::new(seed ^ STREAM);
        let every = if random.one_in(2) { random.between(SECOND, 10 * SECOND) } else { 0 };
        let joins = if every > 0 { JOINS_MAX } else { 0 };
        Self::of(random, every, nodes, joins)
    }

    /// An operator who does nothing without being told.
    pub(super) fn idle(nodes: usize) -> Self {
        Self::of(Random::new(STREAM), 0, nodes, JOINS_MAX.max(nodes))
    }

    fn of(random: Random, every: u64, nodes: usize, joins: usize) -> Self {
        Self {
            random,
            every,
            machines_max: nodes + joins,
            directories: nodes,
            asked: None,
            last_number: 0,
            refusal: None,
        }
    }

    /// Ends the operator's work.
    pub(super) fn stop(&mut self) {
        (self.every, self.asked) = (0, None);
    }

    /// The most nodes that there can be. Some are admitted, and never start.
    pub(super) fn nodes_max(&self) -> usize {
        if self.every > 0 { 2 * self.machines_max } else { self.machines_max }
    }

    /// Whether a command has no final answer.
    pub(super) fn is_busy(&self) -> bool {
        self.asked.is_some()
    }
}

impl Run {
    pub(super) fn plan_operator(&mut self) {
        let every = self.operator.every;
        if every > 0 {
            let wait = match self.healed {
                true => SETTLE_INTERVAL,
                false => about(&mut self.operator.random, every),
            };
            self.queue.push(self.now + wait, Event::Operator(Act::Choose));
        }
    }

    pub(super) fn operate(&mut self, act: Act) -> Result<(), Violation> {
        match act {
            Act::Choose => {
                self.plan_operator();
                if self.operator.is_busy() || self.operator.every == 0 {
                    return Ok(());
                }
                if let Some(command) = self.choose_command() {
                    self.ask(command);
                }
                Ok(())
            }
            Act::Repeat(number) => {
                let Some(asked) = &self.operator.asked else { return Ok(()) };
                match (asked.number == number, asked.admitted) {
                    (false, _) => Ok(()),
                    (true, Some(node)) => self.start_joined(node),
                    (true, None) => {
                        self.submit();
                        Ok(())
                    }
                }
            }
        }
    }

    /// Begins a command.
    pub(super) fn ask(&mut self, command: Command) {
        self.trace(|| format!("operator: {command:?}"));
        self.operator.refusal = None;
        self.operator.asked = Some(Asked { number: 0, command, tries: 0, admitted: None });
        self.submit();
    }

    /// Sends the command to a random node.
    fn submit(&mut self) {
        let operator = &mut self.operator;
        operator.last_number += 1;
        let number = operator.last_number;
        let Some(asked) = &mut operator.asked else { return };
        if asked.tries >= TRIES_MAX {
            operator.asked = None;
            return;
        }
        asked.number = number;
        let request = CommandRequest {
            command: asked.command.clone(),
            dry_run: false,
            accepts_zone_risk: true,
        };
        let runs = |node: &usize| self.machines[*node].process.is_some();
        let running: Vec<_> =
            (0..self.machines.len()).filter(runs).filter(|node| self.is_member(*node)).collect();
        if running.is_empty() {
            return self.repeat_later();
        }
        let node = running[self.operator.random.index(running.len())];
        let machine = &mut self.machines[node];
        let deadline = machine.clock.at(self.now) + TIMEOUT;
        if let Some(process) = &mut machine.process {
            process.handle_command(number, request, deadline);
        }
        if let Some(asked) = &mut self.operator.asked {
            asked.tries += 1;
        }
        self.plan_turns(node);
        // The node may stop, or be paused.
        self.queue.push(self.now + 6 * SECOND, Event::Operator(Act::Repeat(number)));
    }

    fn repeat_later(&mut self) {
        let Some(asked) = &self.operator.asked else { return };
        let number = asked.number;
        let wait = self.operator.random.between(100 * MILLI, SECOND);
        self.queue.push(self.now + wait, Event::Operator(Act::Repeat(number)));
    }

    /// Handles the answer to a command.
    pub(super) fn handle_command_answer(
        &mut self,
        number: u64,
        result: CommandResult,
    ) -> Result<(), Violation> {
        let asked = self.operator.asked.as_mut().filter(|asked| asked.number == number);
        let Some(asked) = asked.filter(|asked| asked.admitted.is_none()) else { return Ok(()) };
        match result {
            Ok(CommandDone { number: admitted, .. }) => {
                let command = asked.command.clone();
                if matches!(command, Command::Join { .. })
                    && let Some(node) = admitted
                {
                    asked.admitted = Some(node);
                    return self.start_joined(node);
                }
                self.trace(|| format!("operator: done, {command:?}"));
                self.operator.asked = None;
                self.count_command(&command);
            }
            Err(refusal) if refusal.kind == CommandRefusalKind::Unavailable => {
                self.trace(|| format!("operator: again, {}", refusal.reason));
                self.repeat_later();
            }
            Err(refusal) => {
                self.trace(|| format!("operator: refused, {}", refusal.reason));
                self.totals.add(Count::CommandsRefused, 1);
                self.operator.asked = None;
                self.operator.refusal = Some(refusal);
            }
        }
        Ok(())
    }

    fn count_command(&mut self, command: &Command) {
        self.totals.add(Count::MembershipChanges, 1);
        let count = match command {
            Command::Join { replaces: Some(_), .. } => Count::Replacements,
            Command::Join { .. } => Count::Joins,
            Command::Drain(_) => Count::Drains,
            Command::Remove(_) => Count::Removals,
            Command::CancelDrain(_)
            | Command::Set(_)
            | Command::SetNode(_)
            | Command::Cordon { .. }
            | Command::FinishUpgrade
            | Command::Accounts { .. }
            | Command::Quotas(_)
            | Command::Backups { .. } => return,
        };
        self.totals.add(count, 1);
    }

    /// The command with which a new machine joins.
    pub(super) fn new_node(&mut self, name: usize) -> NodeInfo {
        self.operator.directories += 1;
        let mut node = node_info(name, self.operator.directories);
        if self.options.sites {
            node.zone = super::sites::zone_of(self.machines.len());
        }
        node
    }

    /// Starts the machine that has joined, with a copy of the catalog from a node that knows it.
    fn start_joined(&mut self, number: NodeNumber) -> Result<(), Violation> {
        let processes = self.machines.iter().filter_map(|machine| machine.process.as_ref());
        let copies: Vec<_> = processes.filter_map(|process| process.catalog_with(number)).collect();
        if copies.is_empty() {
            self.repeat_later();
            return Ok(());
        }
        self.add_absent_machines();
        let node = usize::from(number.0);
        if node > self.machines.len() {
            // The newest map does not name all earlier nodes yet.
            self.repeat_later();
            return Ok(());
        }
        let Some(Asked { command: Command::Join { node: info, replaces, .. }, .. }) =
            self.operator.asked.take()
        else {
            return Ok(());
        };
        if node != self.machines.len() {
            let what = format!("{info:?} got number {number} as machine {}", self.machines.len());
            return Err(Violation { name: "numbers_are_new", what });
        }
        let random = &mut self.operator.random;
        let mut disk = SimDisk::new(random.next_u64());
        let copy = copies[random.index(copies.len())].clone();
        let at = self.now + random.below(2 * SECOND);
        let written = catalog_file::write(&mut disk, copy);
        written.map_err(|error| Violation { name: "harness", what: error.to_string() })?;
        self.add_machine(info.clone(), disk);
        self.queue.push(at, Event::Start { node });
        self.trace(|| format!("{} joins as node {node}", info.name.id));
        let level = FeatureLevel::NEWEST;
        self.count_command(&Command::Join { node: info, replaces, level });
        Ok(())
    }

    fn add_machine(&mut self, info: NodeInfo, disk: SimDisk) {
        let random = &mut self.operator.random;
        let clock = Clock::new(random.below(1_000 * SECOND), self.now, 0);
        self.machines.push(Machine::new(info, disk, clock, 1 + random.below(3)));
        self.initial_groups.push(Arc::default());
        for link in self.network.add_node() {
            self.plan_connect(link);
        }
    }

    /// Adds the machines of nodes that were admitted after they had given up. They never start.
    pub(super) fn add_absent_machines(&mut self) {
        let Some(map) = self.newest.map().cloned() else { return };
        let awaited = self.operator.asked.as_ref().and_then(|asked| asked.admitted);
        for member in map.members().filter(|member| Some(member.number) != awaited) {
            if usize::from(member.number.0) == self.machines.len() {
                self.add_machine(member.info.clone(), SimDisk::new(0));
                let node = self.machines.len() - 1;
                self.machines[node].is_gone = true;
                self.trace(|| format!("node {node} was admitted, and never starts"));
            }
        }
    }
}
