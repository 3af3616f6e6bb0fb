//! A [table](rows) of ordinary misbehaviour in each protocol, against nodes and routers with little memory.
//!
//! A case fails if the process passes its limit by 5%, if a well-behaved client is not served meanwhile, or if memory stays counted after
//! the clients have left. The cases of a [`Setup`] share their processes until a case fails. `docs/internals/testing.md` says how to select cases.

mod bystander;
mod crowd;
mod rows;

use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ringfort_testkit::{
    RedisClient, Router, Server, ServerOptions, free_ports, retry, wait_until_every,
};

use super::{MIB, highest_use};
use crate::server::eviction::metric;
use bystander::Bystander;
use crowd::Crowd;
use rows::{LARGE, ROWS, Row, VALUES};

const STEP: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_secs(90);
/// So many setups run at once. Their crowds mostly wait.
const SETUPS_AT_ONCE: usize = 3;
/// The engine of the node, or `router`, and whether the node is full. A full `lsm` node has more data than memory.
const SERVERS: [(&str, bool); 5] =
    [("memory", false), ("memory", true), ("lsm", false), ("lsm", true), ("router", false)];

#[derive(Clone, Copy)]
struct Setup {
    limit_mib: u64,
    kind: &'static str,
    is_full: bool,
}

/// The processes of a setup.
struct Stage {
    setup: Setup,
    bystander: Bystander,
    redis: RedisClient,
    redis_port: u16,
    router: Option<Router>,
    node: Server,
    /// Dropped after the processes.
    _cap: Option<HardCap>,
}

/// A control group that ends its process at the limit. It is removed when dropped.
struct HardCap(PathBuf);

impl Setup {
    fn name(self, row: &Row) -> String {
        let state = if self.is_full { "full" } else { "empty" };
        format!("{}/{}/{}/{state}", row.0, self.kind, self.limit_mib)
    }

    fn allowed_bytes(self) -> u64 {
        self.limit_mib * MIB * 105 / 100
    }

    /// Lets the crowd of each row take at least so many steps. Returns the names of the cases that have failed.
    fn run(self, rows: &[&Row], steps: u32) -> Vec<String> {
        let (mut kept, mut failed) = (None, Vec::new());
        for row in rows {
            let (name, began) = (self.name(row), Instant::now());
            let stage = kept.take().map_or_else(|| Stage::start(self), Ok);
            match stage.and_then(|mut stage| Ok((stage.run(row, steps)?, stage))) {
                Ok((peak, stage)) => {
                    println!("{name}: {} MiB in {:.0?}", peak / MIB, began.elapsed());
                    kept = Some(stage);
                }
                Err(error) => {
                    println!("{name}: FAILED: {error:#}");
                    failed.push(name);
                }
            }
        }
        failed
    }
}

impl Stage {
    fn start(setup: Setup) -> Result<Self> {
        let cap = HardCap::new(setup.allowed_bytes())?;
        let (redis_port, limit) = (free_ports(1)?[0], format!("{}MiB", setup.limit_mib));
        let limited = |options: ServerOptions| options.set("limits.memory_bytes", &limit);
        let options = ServerOptions::new().with_production_sizes();
        let options = options.set("listen.redis", &format!("127.0.0.1:{redis_port}"));
        let node = match setup.kind {
            "router" => options.start()?,
            engine => limited(options).set("storage.engine", engine).start()?,
        };
        let start_router =
            || Router::start(&[node.port()], |it| limited(it).set("server.workers", "1"));
        let router = (setup.kind == "router").then(start_router).transpose()?;
        let server = router.as_deref().unwrap_or(&node);
        if let Some(HardCap(directory)) = &cap {
            std::fs::write(directory.join("cgroup.procs"), server.id()?.to_string())?;
        }
        let bystander = Bystander::new(server, redis_port, !setup.is_full)?;
        let redis = RedisClient::connect(redis_port, None)?;
        let mut stage = Self { setup, bystander, redis, redis_port, router, node, _cap: cap };
        if setup.is_full {
            stage.store(|_| true)?;
            if setup.kind != "memory" {
                stage.fill(0..setup.limit_mib * 10)?;
            }
        }
        Ok(stage)
    }

    fn server(&self) -> &Server {
        self.router.as_deref().unwrap_or(&self.node)
    }

    /// Returns the peak of the memory since the previous row.
    fn run(&mut self, &(name, count, manner, request): &Row, steps: u32) -> Result<u64> {
        let request = request();
        if !self.setup.is_full {
            let beginning = String::from_utf8_lossy(&request[..request.len().min(1000)]);
            self.store(|key| key == "medium" || beginning.contains(key))?;
        } else if self.setup.kind == "memory" {
            // Earlier rows may have freed memory.
            let stored: u64 = self.redis.call("DBSIZE")?[1..].parse()?;
            let refusals = self.fill(stored..stored + self.setup.limit_mib * 10)?;
            ensure!(refusals > 0, "the node has not become full");
        }
        let port = if name.starts_with("redis") { self.redis_port } else { self.server().port() };
        let served = self.bystander.watch(Crowd::new(port, count, manner, request), steps);
        let (server, allowed) = (self.server(), self.setup.allowed_bytes());
        let peak = highest_use(server).context("the process has ended")?;
        served.with_context(|| format!("with a peak of {} MiB", peak / MIB))?;
        ensure!(peak <= allowed, "the peak is {} MiB", peak / MIB);
        wait_until_every(STEP, "the release of all memory", TIMEOUT, || {
            let is_below = |name, bytes| metric(server, name).is_ok_and(|it| it < bytes);
            let is_free = is_below("ringfort_request_body_bytes", 1)
                && is_below("ringfort_connection_bytes", MIB);
            Ok(is_free.then_some(()))
        })?;
        let peak = highest_use(server)?;
        ensure!(peak <= allowed, "the peak is {} MiB after the clients have left", peak / MIB);
        // This makes the present use the peak.
        std::fs::write(format!("/proc/{}/clear_refs", server.id()?), "5")?;
        self.delete()?;
        Ok(peak)
    }

    /// Stores the values that rows can read, for Redis and as keys.
    fn store(&mut self, is_read: impl Fn(&str) -> bool) -> Result<()> {
        let (redis, mut http) = (&mut self.redis, self.node.client());
        let port = self.redis_port;
        let mut call = |command: &str, reply| {
            retry("a write", TIMEOUT, || {
                let result = expect(redis, command, reply);
                if result.is_err() {
                    // A node closes the connection of a write whose outcome is unknown.
                    *redis = RedisClient::connect(port, None)?;
                }
                result
            })
        };
        for (key, bytes) in VALUES.into_iter().filter(|(key, _)| is_read(key)) {
            let value = "x".repeat(bytes);
            call(&format!("SET {key} {value}"), "+OK")?;
            retry("a put", TIMEOUT, || {
                let put = http.put(key, value.as_bytes())?;
                ensure!(put.status == 200, "a put gets {}", put.text());
                Ok(())
            })?;
        }
        if is_read("list") {
            let push = format!("RPUSH list{}", format!(" {}", "x".repeat(500)).repeat(1000));
            (0..10).try_for_each(|_| call(&push, ":"))?;
        }
        if is_read("jobs") {
            call(&format!("RPUSH jobs {}", "x".repeat(LARGE)), ":")?;
        }
        Ok(())
    }

    /// Stores about an eighth of a MiB for each number, or until the engine `memory` refuses. Returns the number of refusals.
    fn fill(&mut self, numbers: std::ops::Range<u64>) -> Result<u64> {
        // Long names make the reply to `KEYS` and the indexes of `lsm` large.
        let (padding, mut refusals) = ("x".repeat(2000), 0);
        for number in numbers {
            let (name, value) = if number % 8 > 0 { (&*padding, "1") } else { ("", &*padding) };
            let pairs = (0..64).map(|key| format!(" {number}-{key}{name} {value}"));
            let reply = self.redis.call(&format!("MSET{}", String::from_iter(pairs)))?;
            ensure!(reply == "+OK" || reply.starts_with("-OOM"), "{reply}");
            refusals += u64::from(reply != "+OK");
            if refusals > 0 && self.setup.kind == "memory" {
                break;
            }
        }
        Ok(refusals)
    }

    /// Deletes the large values that a row has written, and on an empty node also those that it has read.
    fn delete(&mut self) -> Result<()> {
        let keys = ["written", "written%20too", "large", "list", "jobs"];
        for key in &keys[..if self.setup.is_full { 2 } else { keys.len() }] {
            expect(&mut self.redis, &format!("DEL {key}"), ":")?;
            let answer = self.node.client().call("DELETE", &format!("/v1/kv/{key}"))?;
            ensure!(answer.status < 300 || answer.status == 404, "a delete gets {}", answer.text());
        }
        Ok(())
    }
}

impl HardCap {
    /// `None`: `RINGFORT_TEST_CGROUP` names no control group in which the check may create its own.
    fn new(bytes: u64) -> Result<Option<Self>> {
        let Some(parent) = std::env::var_os("RINGFORT_TEST_CGROUP") else { return Ok(None) };
        let cap = Self(tempfile::tempdir_in(Path::new(&parent))?.keep());
        let files = ["memory.max", "memory.limit_in_bytes"].map(|name| cap.0.join(name));
        let file = files.iter().find(|file| file.exists()).context("no controller for memory")?;
        std::fs::write(file, bytes.to_string())?;
        Ok(Some(cap))
    }
}

impl Drop for HardCap {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir(&self.0) {
            println!("{} stays: {error}", self.0.display());
        }
    }
}

fn expect(client: &mut RedisClient, command: &str, beginning: &str) -> Result<()> {
    let reply = client.call(command)?;
    ensure!(reply.starts_with(beginning), "{command:.20} gets {reply:.200}");
    Ok(())
}

/// Runs the cases that one of the patterns selects. A pattern selects the names that contain all its words.
fn check(patterns: &str, steps: u32) -> Result<()> {
    ringfort_listener::limits::raise_open_files();
    let is_selected = |name: String| {
        patterns
            .split(',')
            .any(|pattern| pattern.split_whitespace().all(|word| name.contains(word)))
    };
    let setups = SERVERS
        .into_iter()
        .flat_map(|(kind, is_full)| [128, 256].map(|limit_mib| Setup { limit_mib, kind, is_full }));
    let selected = Vec::from_iter(setups.map(|setup| {
        let rows = ROWS.iter().filter(|row| setup.kind != "router" || !row.0.starts_with("redis"));
        (setup, Vec::from_iter(rows.filter(|row| is_selected(setup.name(row)))))
    }));
    ensure!(selected.iter().any(|(_, rows)| !rows.is_empty()), "no case matches {patterns}");
    let waiting = Mutex::new(selected.into_iter());
    let work = || {
        let taken = std::iter::from_fn(|| waiting.lock().unwrap().next());
        Vec::from_iter(taken.flat_map(|(setup, rows)| setup.run(&rows, steps)))
    };
    let failed = std::thread::scope(|scope| {
        [(); SETUPS_AT_ONCE].map(|()| scope.spawn(work)).map(|it| it.join().unwrap()).concat()
    });
    ensure!(failed.is_empty(), "{failed:?}");
    Ok(())
}

#[test]
fn misbehaving_clients_neither_exceed_the_limit_nor_stop_others() -> Result<()> {
    let cases = [
        "redis-idle-after-set",
        "redis-vanishing-script",
        "http-idle-after-put",
        "grpc-half-calls",
    ];
    check(&cases.map(|row| format!("{row}/memory/128/empty")).join(","), 20)
}

#[test]
#[ignore = "slow: hundreds of cases"]
fn slow_misbehaving_clients_neither_exceed_the_limit_nor_stop_others() -> Result<()> {
    check(&std::env::var("RINGFORT_MEMORY_CASES").unwrap_or_default(), 40)
}
