//! `cargo xtask jobs-test`: eight consumers work off a job queue on three nodes, while consumers and nodes are killed.
//!
//! One job in a hundred always fails, and one in a hundred outlasts its lease. At the end, a consumer must have completed every job that
//! does not fail, and the stream must contain exactly the failing jobs, as dead messages.

mod consumer;
mod nodes;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::Args;
use ringfort_testkit::{Cluster, Process, wait_until_every};
use serde_json::{Value, json};

use self::nodes::Nodes;
use crate::launcher::{Launcher, NODES};
use crate::options::{Executable, up_to};
use crate::programs::tethered;

const STREAM: &str = "/v1/streams/jobs";
const GROUP: &str = "/v1/streams/jobs/groups/workers";
const JOBS: u64 = 1_000_000;
const CONSUMERS: usize = 8;
/// A job's value is its id, with leading zeros.
const JOB_BYTES: usize = 100;
const LEASE_SECONDS: u64 = 2;
const APPENDS_PER_BATCH: u64 = 500;
/// The work has so many parts. A consumer is killed after each part but the last one.
const PARTS: u64 = 20;
/// Each node is killed after one of these parts, and stays down during the next part. So the stream's leader is killed too.
const NODE_KILLS: [u64; NODES] = [4, 9, 14];
/// The longest time for one part.
const PART_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Args, Debug)]
pub(crate) struct Options {
    #[command(flatten)]
    executable: Executable,
    /// The number of jobs
    #[arg(long, default_value_t = JOBS, value_parser = up_to(10_000_000))]
    jobs: u64,
    /// The lease of a job. A slow job takes one and a half leases
    #[arg(long, default_value_t = LEASE_SECONDS, value_parser = up_to(60))]
    lease_seconds: u64,
    /// Be one of the test's consumers, and append the ids of completed jobs to this file
    #[arg(long, hide = true, requires = "ports")]
    consume_into: Option<PathBuf>,
    /// The client ports of the nodes, for a consumer
    #[arg(long, hide = true, value_delimiter = ',')]
    ports: Vec<u16>,
}

impl Options {
    /// The options of the part `jobs` of the slow tests.
    pub(crate) fn full() -> Self {
        let executable = Executable::default();
        Self {
            executable,
            jobs: JOBS,
            lease_seconds: LEASE_SECONDS,
            consume_into: None,
            ports: Vec::new(),
        }
    }
}

fn always_fails(id: u64) -> bool {
    id % 100 == 13
}

fn is_slow(id: u64) -> bool {
    id % 100 == 57
}

pub(crate) fn run(root: &Path, options: &Options) -> anyhow::Result<()> {
    if let Some(file) = &options.consume_into {
        return consumer::run(
            Nodes::new(&options.ports),
            Duration::from_secs(options.lease_seconds),
            file,
        );
    }
    let launcher = Launcher::new(root, options.executable.resolve(root)?)?;
    let mut cluster = launcher.cluster()?;
    cluster.await_feature_level()?;
    let (ports, jobs, began) = (cluster.ports(), options.jobs, Instant::now());
    let mut nodes = Nodes::new(&ports);
    nodes.call("PUT", GROUP, &json!({"max_deliveries": 5, "backoff": "100ms"}))?;
    nodes.call("PUT", &format!("{STREAM}/settings"), &json!({"retain": "unacknowledged"}))?;
    let mut test = Test {
        launcher: &launcher,
        nodes,
        ports: ports.clone(),
        jobs,
        lease_seconds: options.lease_seconds,
        bytes_max: 0,
    };
    let info = thread::scope(|scope| {
        let producer = scope.spawn(|| produce(Nodes::new(&ports), jobs));
        let info = test.work_off(&mut cluster);
        producer.join().ok().context("the producer has panicked")?.and(info)
    })?;
    let seconds = began.elapsed().as_secs_f64();
    let dead = test.check_stream(&info)?;
    let repeated = test.check_completions()?;
    println!(
        "{jobs} jobs in {seconds:.0} s, with {} kills of consumers and {NODES} kills of nodes\n  \
         completed: {}, and {repeated} of them more than once\n  \
         dead: {dead}, missed: 0, lost: 0\n  \
         size of the stream: at most {} bytes, and {} bytes at the end",
        PARTS - 1,
        jobs - dead,
        test.bytes_max,
        info["bytes"],
    );
    Ok(())
}

/// Appends the jobs in order, each exactly once. One shard could not remember a million idempotency keys, so the producer uses a session.
fn produce(mut nodes: Nodes, jobs: u64) -> anyhow::Result<()> {
    let opened = nodes.call("POST", "/v1/sessions", &Value::Null)?;
    let session = opened["session"].as_str().context("no session was opened")?;
    for batch in 0..jobs.div_ceil(APPENDS_PER_BATCH) {
        let first = batch * APPENDS_PER_BATCH + 1;
        let append =
            |id| json!({"op": "append", "key": "jobs", "value": format!("{id:0JOB_BYTES$}")});
        let ops = Vec::from_iter((first..=jobs.min(first + APPENDS_PER_BATCH - 1)).map(append));
        let answer = nodes.post_once(
            "/v1/batch",
            &json!({"ops": ops, "atomic": true}),
            &format!("{session}, {0}, {0}", batch + 1),
        )?;
        let result = &answer["results"][0];
        ensure!(result["id"] == first, "the append of job {first} has got {result}");
    }
    Ok(())
}

struct Test<'a> {
    launcher: &'a Launcher,
    nodes: Nodes,
    ports: Vec<u16>,
    jobs: u64,
    lease_seconds: u64,
    /// The largest size of the stream that was seen.
    bytes_max: u64,
}

impl Test<'_> {
    /// Runs the consumers and the kills. Returns the state of the stream when the group has nothing left to do.
    fn work_off(&mut self, cluster: &mut Cluster) -> anyhow::Result<Value> {
        let consumers = (0..CONSUMERS).map(|number| self.start_consumer(number));
        let mut consumers = consumers.collect::<anyhow::Result<Vec<_>>>()?;
        for (part, victim) in (1..PARTS).zip((0..CONSUMERS).cycle()) {
            let goal = self.jobs * part / PARTS;
            self.await_group(&mut consumers, |claimed, _| claimed >= goal)?;
            eprintln!("  {goal} jobs were claimed: killing consumer {victim}");
            consumers[victim].kill()?;
            consumers[victim] = self.start_consumer(victim)?;
            if let Some(node) = NODE_KILLS.iter().position(|after| *after == part) {
                eprintln!("  killing node {}", node + 1);
                cluster.kill(node)?;
            } else if let Some(node) = NODE_KILLS.iter().position(|after| after + 1 == part) {
                cluster.start_node(node)?;
            }
        }
        let jobs = self.jobs;
        self.await_group(&mut consumers, |claimed, group| {
            claimed == jobs && group["pending"] == 0 && group["waiting"] == 0
        })
    }

    /// Waits for a condition on the number of jobs that were claimed at least once, and on the group. Returns the state of the stream.
    fn await_group(
        &mut self,
        consumers: &mut [Process],
        is_reached: impl Fn(u64, &Value) -> bool,
    ) -> anyhow::Result<Value> {
        let mut info = Value::Null;
        let waited =
            wait_until_every(Duration::from_millis(100), "the consumers", PART_TIMEOUT, || {
                for consumer in &mut *consumers {
                    ensure!(
                        consumer.poll()?.is_none(),
                        "a consumer has ended: {}",
                        consumer.log_tail()
                    );
                }
                info = self.nodes.call("GET", &format!("{STREAM}/info"), &Value::Null)?;
                let group = &info["groups"][0];
                self.bytes_max = self.bytes_max.max(number(&info["bytes"])?);
                let claimed = number(&info["last_id"])? - number(&group["backlog"])?;
                Ok(is_reached(claimed, group).then_some(()))
            });
        waited.with_context(|| format!("the stream is {info}"))?;
        Ok(info)
    }

    fn start_consumer(&self, number: usize) -> anyhow::Result<Process> {
        let ports = self.ports.iter().cycle().skip(number).take(NODES);
        let ports = Vec::from_iter(ports.map(u16::to_string)).join(",");
        let mut command = tethered(std::env::current_exe()?);
        command.args(["jobs-test", "--ports", &ports, "--consume-into"]).arg(self.file_of(number));
        command.args(["--lease-seconds", &self.lease_seconds.to_string()]);
        Process::start(command, &self.launcher.directory.file(&format!("consumer{number}.log")))
    }

    fn file_of(&self, consumer: usize) -> PathBuf {
        self.launcher.directory.file(&format!("consumer{consumer}.ids"))
    }

    /// Checks that the stream has only the failing jobs, as dead messages. Returns their number.
    fn check_stream(&mut self, info: &Value) -> anyhow::Result<u64> {
        let (mut dead, mut cursor) = (BTreeSet::new(), Some(String::new()));
        while let Some(after) = cursor {
            let target = format!("{GROUP}/dead?limit=1000&cursor={after}");
            let page = self.nodes.call("GET", &target, &Value::Null)?;
            for item in page["items"].as_array().context("a page has no items")? {
                dead.insert(number(&item["id"])?);
            }
            cursor = page["next_cursor"].as_str().map(str::to_owned);
        }
        let failing = BTreeSet::from_iter((1..=self.jobs).filter(|id| always_fails(*id)));
        let wrong = Vec::from_iter(dead.symmetric_difference(&failing).take(20));
        ensure!(wrong.is_empty(), "these jobs are dead or failing, but not both: {wrong:?}");
        ensure!(info["groups"][0]["missed"] == 0, "the group has missed jobs: {info}");
        ensure!(
            info["messages"] == dead.len() && info["bytes"] == dead.len() * JOB_BYTES,
            "the stream has more than its {} dead messages: {info}",
            dead.len()
        );
        Ok(dead.len() as u64)
    }

    /// Checks that every job which does not fail was completed. Returns how many were completed more than once.
    fn check_completions(&self) -> anyhow::Result<usize> {
        let (mut completed, mut repeated) = (BTreeSet::new(), BTreeSet::new());
        for consumer in 0..CONSUMERS {
            let ids = consumer::read_completed(&self.file_of(consumer))?;
            repeated.extend(ids.into_iter().filter(|id| !completed.insert(*id)));
        }
        let lost = (1..=self.jobs).filter(|id| !always_fails(*id) && !completed.contains(id));
        let lost = Vec::from_iter(lost.take(20));
        ensure!(lost.is_empty(), "no consumer has completed these jobs: {lost:?}");
        Ok(repeated.len())
    }
}

fn number(value: &Value) -> anyhow::Result<u64> {
    value.as_u64().with_context(|| format!("{value} is not a number"))
}
