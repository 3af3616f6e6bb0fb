//! Runs in which one or two faults stay. Four [`properties`] have to hold meanwhile.
//!
//! | property | statement |
//! | --- | --- |
//! | honest | If a node says `healthy` for 30 s, every kind of request succeeds through every node, also after any one node dies |
//! | healing | If each group has a sound majority, and sound nodes connect through at most one relay, every request succeeds through them after 30 s |
//! | named | A fault that fails a request gets a finding of the doctor, and no sound node is blamed |
//! | calm | The rate of new leaders and new connections falls. Equally slow nodes move a leader only to even out their numbers of leaders |
//!
//! The cluster has the server's timeouts. After the checks, short random faults join the lasting ones. Then all faults end, the status has
//! to return to `healthy`, and the clients' history is checked as in any other run.

pub(super) mod backups;
mod faults;
mod properties;
#[cfg(test)]
mod remedy_tests;
pub(super) mod requests;
mod scene;
pub(super) mod scripts;
mod status;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use ringfort_sim_random::Random;

use super::disk_engines::DiskEngines;
use super::faults::Fault;
use super::formed::Formed;
use super::impairments::Files;
use super::mix::{MILLI, SECOND};
use super::script::usual_cluster;
use super::{Count, Outcome, Run, RunOptions, Violation};
use faults::Lasting;
use properties::GRACE;
use scene::Scene;

/// Separates the random stream from that of the run.
const STREAM: u64 = 0x006c_6173_7469_6e67;
/// The faults that join the lasting ones at the end.
const SHORT_FAULTS: [Fault; 5] =
    [Fault::Crash, Fault::Pause, Fault::Cut, Fault::LeaseAttack, Fault::LeaseAttack];

/// The cluster of a run.
#[derive(Clone, Copy, Debug)]
struct Shape {
    nodes: usize,
    workers: u16,
    has_sites: bool,
    is_on_disk: bool,
    /// Only the checks send requests.
    is_idle: bool,
    /// A node is given up after 20 s.
    repairs: bool,
}

impl Shape {
    fn choose(random: &mut Random) -> Self {
        let has_sites = random.one_in(5);
        Self {
            nodes: if has_sites {
                [3, 6][random.index(2)]
            } else {
                [3, 3, 3, 4, 5][random.index(5)]
            },
            workers: [1, 1, 2][random.index(3)],
            has_sites,
            is_on_disk: random.one_in(2),
            is_idle: random.one_in(3),
            repairs: random.one_in(2),
        }
    }

    fn cluster(self, options: RunOptions) -> Run {
        let form = if self.has_sites { Formed::in_sites } else { std::convert::identity };
        let mut run = usual_cluster(options.seed, self.nodes, 6, form);
        run.options = RunOptions { counters: true, ..options };
        (run.mix.workers, run.mix.rate, run.mix.value_bytes) = (self.workers, 12, 200);
        (run.mix.log.segment_bytes, run.mix.log.log_bytes_target) = (256 << 10, 768 << 10);
        (run.mix.retry_bytes_max, run.mix.holds) = (16 << 20, run.random.one_in(2));
        run.clients.script_only = self.is_idle;
        if self.has_sites {
            run.mix.site_delays = [(); 3].map(|()| run.random.between(MILLI, 40 * MILLI));
        }
        if self.is_on_disk {
            run.disk_engines = DiskEngines::everywhere(8 << 10).with_cache_of(1 << 20);
        }
        if self.repairs {
            run.mix.formed = Arc::new((*run.mix.formed).clone().with_repair_after(20_000));
        }
        run
    }
}

/// Runs one seed with lasting faults. Of the options, only the seed, the mutant and the trace count.
#[must_use]
pub fn run_lasting(options: RunOptions) -> Outcome {
    let mut random = Random::new(options.seed ^ STREAM);
    let shape = Shape::choose(&mut random);
    let faults = Lasting::choose_all(&mut random, shape.nodes);
    // Only the use of a file reveals a fault of that file alone.
    let is_partial = |fault: &Lasting| matches!(fault, Lasting::Reads(.., files) | Lasting::Syncs(.., files) if *files != Files::All);
    let shape = Shape { is_idle: shape.is_idle && !faults.iter().any(is_partial), ..shape };
    shape.cluster(options).conclude(|run| {
        run.trace(|| format!("{shape:?}"));
        let mut scene = Scene::begin(run, faults)?;
        check(&mut scene)?;
        end(scene)
    })
}

/// Checks the four properties.
fn check(scene: &mut Scene<'_>) -> Result<(), Violation> {
    let (terms, imbalance) = (scene.terms(), scene.imbalance());
    let mut failures =
        if scene.run.clients.script_only { Vec::new() } else { scene.try_everything()? };
    scene.pass_until(2 * GRACE / 3)?;
    let changes = scene.changes();
    scene.pass_until(GRACE)?;
    scene.judge(&mut failures)?;
    scene.repairs()?;
    if scene.can_heal() {
        scene.run.totals.add(Count::LastingHealed, 1);
        scene.calm(changes)?;
    }
    // By now, a probation may have ended although its fault stays.
    scene.pass_until(3 * GRACE / 2)?;
    scene.judge(&mut failures)?;
    // While one node counts as slow, the others have other shares. The ordinary balancing may then find a node with too many leaders.
    // That node may pass a leadership on through another node, which takes two transfers.
    let balancing = 2 * (imbalance.saturating_sub(scene.imbalance()) / 2);
    if scene.faults.len() == scene.run.mix.nodes && scene.terms() > terms + balancing {
        return Err(scene.violation("calm", "leaders have moved between equally slow nodes"));
    }
    let node = scene.run.random.index(scene.run.mix.nodes);
    scene.survives(node)
}

/// Adds short faults, ends all faults, and checks what the clients have seen.
fn end(mut scene: Scene<'_>) -> Result<(), Violation> {
    scene.run.clients.script_only = false;
    scene.run.start_clients();
    for _ in 0..3 {
        scene.pass(2 * SECOND)?;
        let fault = SHORT_FAULTS[scene.run.random.index(SHORT_FAULTS.len())];
        scene.run.inject(fault);
    }
    scene.pass(2 * SECOND)?;
    scene.run.totals.set(Count::LastingMillis, (scene.run.now - scene.began) / MILLI);
    scene.run.heal()?;
    scene.faults.clear();
    // The longest probation lasts for ten minutes.
    let deadline = scene.run.now + 600 * SECOND + GRACE;
    while scene.statuses.healthy_since.len() < scene.run.mix.nodes {
        if scene.run.now > deadline {
            return Err(scene.violation("honest", &format!("{:?} stay", scene.statuses.findings)));
        }
        scene.pass(SECOND)?;
    }
    scene.run.check_history()
}
