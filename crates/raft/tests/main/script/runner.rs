//! Maps verbs to functions.

use std::collections::VecDeque;

use goldenscript::{Command, Context};
use ringfort_sim_raft::Violation;

use super::args::{Args, Failure};
use super::world::World;
use super::{Setup, Storage, setup};

/// Number of commands whose output is included in a failure message.
const TRAIL_MAX: usize = 12;

/// Executes the commands of one script.
pub(super) struct Runner {
    setup: Setup,
    world: Option<World>,
    /// Whether the script chooses its storage.
    pub(super) says_storage: bool,
    /// The latest commands and their output, to help find the cause of a failure.
    pub(super) trail: VecDeque<String>,
    /// Why the last verb failed, if it did.
    pub(super) cause: Option<Cause>,
}

/// The reason for a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// An invariant was violated.
    Violation,
    /// An expectation of the script does not hold.
    Expectation,
    /// The verb is not possible here.
    Other,
}

impl Runner {
    pub(super) fn new(setup: Setup) -> Self {
        Self { setup, world: None, says_storage: false, trail: VecDeque::new(), cause: None }
    }

    fn begin(&mut self, args: &mut Args) -> Result<(), Failure> {
        let (mut options, storage) = setup::parse(args)?;
        if let Some(guard) = self.setup.without {
            options.guards = options.guards.and_without(guard);
        }
        self.says_storage = storage.is_some();
        let storage = storage.or(self.setup.storage).unwrap_or(Storage::Sync);
        self.world = Some(World::new(options, storage, self.setup.loud)?);
        Ok(())
    }

    fn execute(&mut self, command: &Command) -> Result<(), Failure> {
        let mut args = Args::of(command);
        if command.name == "cluster" {
            self.begin(&mut args)?;
        }
        let world = self.world.as_mut().ok_or("a script begins with a cluster")?;
        if command.name != "cluster" {
            verb(&command.name)?(world, &mut args)?;
        }
        args.finish()?;
        world.end_verb()
    }
}

impl goldenscript::Runner for Runner {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Failure> {
        let done = self.execute(command);
        let output = self.world.as_mut().map_or_default(World::take_output);
        self.trail.push_back(format!("> {command}\n{output}"));
        if self.trail.len() > TRAIL_MAX {
            self.trail.pop_front();
        }
        self.cause = done.as_ref().err().map(|error| {
            if error.is::<Violation>() {
                Cause::Violation
            } else if command.name.starts_with("expect") {
                Cause::Expectation
            } else {
                Cause::Other
            }
        });
        done.map(|()| output)
    }
}

type Verb = fn(&mut World, &mut Args) -> Result<(), Failure>;

fn verb(name: &str) -> Result<Verb, Failure> {
    Ok(match name {
        "propose" => World::propose,
        "propose-conf" => World::propose_conf,
        "campaign" => World::campaign,
        "priority" => World::priority,
        "tick" => World::tick,
        "pass" => World::pass,
        "clock" => World::set_clock,
        "run" => World::run,
        "settle" => World::settle,
        "stabilize" => World::stabilize,
        "read" => World::read,
        "transfer" => World::transfer,
        "unreachable" => World::unreachable,
        "disconnected" => World::disconnected,
        "quiesce" => World::quiesce,
        "wake" => World::wake,
        "coalesced-heartbeat" => World::coalesced_heartbeat,
        "coalesced-ack" => World::coalesced_ack,
        "deliver" => World::deliver,
        "drop" => World::lose,
        "dup" => World::dup,
        "reorder" => World::reorder,
        "hold" => World::hold,
        "release" => World::release,
        "partition" => World::partition,
        "heal" => World::heal,
        "replay" => World::replay,
        "inject" => World::inject,
        "persist" => World::persist,
        "ack-persist" => World::ack_persist,
        "apply" => World::apply_some,
        "stall-disk" => World::stall_disk,
        "crash" => World::crash,
        "restart" => World::restart,
        "lose" => World::lose_entries,
        "wipe" => World::wipe,
        "compact" => World::compact,
        "snapshot" => World::snapshot,
        "status" => World::status,
        "log" => World::log,
        "expect" => World::expect,
        "expect-messages" => World::expect_messages,
        "expect-read" => World::expect_read,
        _ => return Err(format!("no verb is called {name}").into()),
    })
}
