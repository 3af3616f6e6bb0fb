//! Clients of two routers, while nodes and routers are killed, leaders move and all processes restart in turn. The history must be that of
//! one store that loses nothing, applies nothing twice and reads nothing stale.

use std::fs::File;
use std::io::BufWriter;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use ringfort_check::{Report, Verdict, check, write_history};
use ringfort_testkit::load::{Load, LoadOptions, Recorder};
use ringfort_testkit::{
    Cluster, Leaders, Random, Router, binary, seed_from_environment, wait_until,
};

use crate::server::cluster::sessions;

const NODES: usize = 3;
const PROGRESS_DEADLINE: Duration = Duration::from_secs(60);

type Fault = fn(&mut Campaign) -> Result<()>;
const FAULTS: [(&str, Fault); 5] = [
    ("kill a node", Campaign::kill_node),
    ("kill a router", Campaign::kill_router),
    ("pause the node that leads the most shards", Campaign::pause_leader),
    ("restart everything in turn", Campaign::restart_in_turn),
    ("kill all nodes", Campaign::kill_all_nodes),
];

struct Campaign {
    random: Random,
    cluster: Cluster,
    routers: [Router; 2],
    load: Load,
}

#[test]
#[ignore = "slow: a campaign with a new seed"]
fn slow_two_routers_keep_the_history_linearizable_under_faults() -> Result<()> {
    run(seed_from_environment()?, super::number_from_environment("RINGFORT_ROUTER_SECONDS", 0)?)
}

fn run(seed: u64, seconds: u64) -> Result<()> {
    println!("RINGFORT_SEED={seed}");
    let cluster = Cluster::start(NODES, 3, |node, options| {
        let engine = if node == 0 { crate::server::disk_engine() } else { "memory" };
        crate::server::with_small_segments(options).for_failover().set("storage.engine", engine)
    })?;
    sessions::open(&mut cluster.node(0).client())?;
    let terms_before = terms(&cluster.await_agreement()?);
    let start = || Router::start(&cluster.ports(), |options| options);
    let routers = [start()?, start()?];
    let (mut recorder, options) =
        (Recorder::default(), LoadOptions { clients: 12, seed, ..LoadOptions::default() });
    let load =
        recorder.start_load_through(&routers.each_ref().map(|router| router.port()), &options)?;
    let mut campaign = Campaign { random: Random::new(seed), cluster, routers, load };
    let rounds = campaign.make_faults(Duration::from_secs(seconds));
    recorder.stop_load(campaign.load)?;
    let (rounds, elections) = (rounds?, terms(&campaign.cluster.await_agreement()?) - terms_before);
    for router in &mut campaign.routers {
        router.await_ready()?;
        recorder.read_all(router.port(), &options)?;
    }
    let history = recorder.history();
    let report = check(&history);
    let Report { acknowledged, unknown, reads, .. } = report;
    println!(
        "{rounds} rounds of all faults, {elections} terms begun; {acknowledged} acknowledged writes, {unknown} of unknown outcome, \
         {reads} reads; {} keys undecided",
        report.undecided.len(),
    );
    if report.verdict() == Verdict::Violated {
        let path = binary::target_dir()?.join(format!("routers-{seed}.jsonl"));
        write_history(BufWriter::new(File::create(&path)?), &history)?;
        bail!("history: {}\n{report}", path.display());
    }
    ensure!(elections > 0 && report.undecided.len() < report.keys / 2, "the run proves too little");
    Ok(())
}

impl Campaign {
    /// Makes each fault in turn, at least once. Returns the number of rounds.
    fn make_faults(&mut self, during: Duration) -> Result<u64> {
        let (begun, mut rounds) = (Instant::now(), 0);
        self.await_writes()?;
        let is_piped = |line: &str| {
            line.starts_with("ringfort_router_node_piped_total") && !line.ends_with(" 0")
        };
        wait_until("pipes from the routers to the nodes", PROGRESS_DEADLINE, || {
            Ok(self.routers[0].client().get("/metrics")?.text().lines().any(is_piped).then_some(()))
        })?;
        while rounds == 0 || begun.elapsed() < during {
            for (name, fault) in FAULTS {
                fault(self).and_then(|()| self.await_writes()).context(name)?;
            }
            rounds += 1;
        }
        Ok(rounds)
    }

    fn await_writes(&mut self) -> Result<()> {
        let count = self.load.acknowledged() + 100 + self.random.below(300);
        self.load.await_acknowledged(count, PROGRESS_DEADLINE)
    }

    fn kill_node(&mut self) -> Result<()> {
        self.cluster.kill(usize::try_from(self.random.below(NODES as u64))?)?;
        self.await_writes()?;
        self.cluster.start_all()
    }

    fn kill_router(&mut self) -> Result<()> {
        let router = usize::from(self.random.percent(50));
        self.routers[router].kill()?;
        self.await_writes()?;
        self.routers[router].restart()
    }

    /// The node then executes requests that the routers have long since sent elsewhere.
    fn pause_leader(&mut self) -> Result<()> {
        let node = self.cluster.leads_most()?;
        self.cluster.node_mut(node).pause()?;
        self.await_writes()?;
        self.cluster.node_mut(node).resume()?;
        self.cluster.await_ready(node)
    }

    /// Each node hands its shards over when it stops.
    fn restart_in_turn(&mut self) -> Result<()> {
        for node in 0..NODES {
            ensure!(self.cluster.node_mut(node).terminate()?.success(), "node {node} failed");
            self.cluster.stopped(node);
            self.cluster.start_all()?;
            self.await_writes()?;
        }
        for router in 0..self.routers.len() {
            ensure!(self.routers[router].terminate()?.success(), "router {router} failed");
            self.routers[router].restart()?;
            self.await_writes()?;
        }
        Ok(())
    }

    fn kill_all_nodes(&mut self) -> Result<()> {
        self.cluster.kill_all()?;
        self.cluster.start_all()
    }
}

fn terms(leaders: &Leaders) -> u64 {
    leaders.values().map(|(_, term)| term).sum()
}
