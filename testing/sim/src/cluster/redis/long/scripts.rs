//! For each guard of long programs, a script that fails without the guard.

use std::time::Duration;

use ringfort_node::{KeyRequest, NodeGuard, ProgramPhase};
use ringfort_request::Response;

use crate::cluster::Run;
use crate::cluster::mix::{MILLI, SECOND};
use crate::cluster::redis::require;
use crate::cluster::redis::scene::Scene;
use crate::cluster::redis::scripts::Script;
use crate::cluster::report::Violation;
use crate::cluster::script::TIMEOUT;

/// Each script with its guard and its number of nodes.
pub(in crate::cluster::redis) const SCRIPTS: [(NodeGuard, usize, Script); 5] = [
    (NodeGuard::ProgramsWaitForLongOnes, 1, increment_beside_a_program),
    (NodeGuard::LongProgramsStopTime, 1, pass_a_deadline_within_a_program),
    (NodeGuard::LongProgramsAreInDoubt, 3, outlast_the_patience_of_a_connection),
    (NodeGuard::LongProgramsAreInherited, 3, lose_the_leader_after_the_commit),
    (NodeGuard::CutsHaveWholePrograms, 3, cut_after_the_commit),
];

/// Takes thousands of slices. Returns the new count, and whether the key `lease` exists at the end.
const SLOW_SCRIPT: &str = "EVAL \"local count = redis.call('INCR', 'count') \
    for i = 1, 4000 do redis.call('GET', 'nothing') end return {count, redis.call('EXISTS', 'lease')}\" 0";

impl Scene {
    /// A cluster in which a program with ten writes is long, and a piece has four small effects.
    pub(in crate::cluster::redis) fn long(
        seed: u64,
        nodes: usize,
        prepare: impl FnOnce(&mut Run),
    ) -> Self {
        Self::with(seed, nodes, |run| {
            let limits = &mut run.mix.limits.redis_programs;
            (limits.first_attempt, limits.slice) =
                (Duration::from_micros(20), Duration::from_nanos(500));
            limits.piece_bytes = 512;
            prepare(run);
        })
    }

    /// Locks the database with the [`SLOW_SCRIPT`], and makes all turns so late that the script would take more than a minute.
    pub(super) fn hold(&mut self) -> usize {
        self.hold_after("")
    }

    /// The same in a block that begins with these commands.
    pub(super) fn hold_after(&mut self, commands: &str) -> usize {
        let client = self.begin(self.follower, &format!("MULTI;{commands}{SLOW_SCRIPT};EXEC"));
        self.until(|scene| scene.run.has_program(ProgramPhase::Running));
        self.run.mix.late_turns = 1024;
        client
    }

    /// Lets the script of [`Self::hold`] finish after a time.
    pub(super) fn release_after(&mut self, time: u64) {
        self.pass(time);
        self.run.mix.late_turns = 0;
    }

    /// Begins to set 400 keys, and waits until some of them are applied.
    pub(super) fn apply_half(&mut self) -> usize {
        self.slow(10 * MILLI);
        let client = self.begin(self.follower, &set_many(400, 1));
        self.until(|scene| scene.run.programs().any(|program| program.applied > 0));
        client
    }
}

/// Sets the keys from 0 to values of this length.
pub(super) fn set_many(keys: usize, bytes: usize) -> String {
    format!("MSET{}", String::from_iter((0..keys).map(|key| format!(" {key} {:0bytes$}", 1))))
}

fn increment_beside_a_program(scene: &mut Scene) -> Result<(), Violation> {
    scene.hold();
    let client = scene.begin(0, "INCR count");
    scene.release_after(SECOND);
    scene.expect(client, SECOND, "2", "redis_is_linearizable")
}

/// The last `SCRIPT KILL` begins as a trial. The next leader must not run the killed program again.
pub(in crate::cluster::redis) fn kill_after_fruitless_kills(
    scene: &mut Scene,
) -> Result<(), Violation> {
    let client = scene.invite_trials(scene.leader, "SCRIPT KILL");
    let holder = scene.hold();
    scene.run.network.slow(scene.leader, scene.follower, 500 * MILLI);
    scene.send(client, "SCRIPT KILL");
    scene.expect(client, TIMEOUT, "OK", "redis_replies_fit")?;
    scene.run.power_off(scene.leader);
    scene.release_after(0);
    scene.reply(holder, TIMEOUT);
    let reader = scene.begin(scene.follower, "GET count");
    scene.expect(reader, TIMEOUT, "nil", "redis_is_linearizable")
}

fn pass_a_deadline_within_a_program(scene: &mut Scene) -> Result<(), Violation> {
    scene.call(0, "SET lease 1 PX 500");
    let client = scene.hold();
    scene.release_after(2 * SECOND);
    scene.expect(client, SECOND, "1 1", "redis_blocks_are_atomic")
}

/// The reports of progress have to reach a distant node.
fn outlast_the_patience_of_a_connection(scene: &mut Scene) -> Result<(), Violation> {
    // A late answer or a hand-over can put the request in doubt, and such a request waits for its database even without reports. One
    // round may therefore not need the guard.
    for count in 1..=4 {
        scene.slow(0);
        let client = scene.hold();
        scene.slow(80 * MILLI);
        scene.release_after(40 * SECOND);
        scene.expect(client, 2 * SECOND, &format!("{count} 0"), "redis_errors_have_no_effect")?;
    }
    Ok(())
}

fn lose_the_leader_after_the_commit(scene: &mut Scene) -> Result<(), Violation> {
    let client = scene.apply_half();
    scene.run.power_off(scene.leader);
    scene.expect(client, 15 * SECOND, "OK", "liveness")
}

fn cut_after_the_commit(scene: &mut Scene) -> Result<(), Violation> {
    scene.apply_half();
    let keys = scene
        .answer(KeyRequest::Cut)
        .into_other()
        .and_then(Response::into_cut)
        .map(|cut| cut.shards[0].figures.keys);
    require(
        matches!(keys, Ok(400)),
        "redis_blocks_are_atomic",
        &format!("a cut has {keys:?} of 400 keys"),
    )
}
