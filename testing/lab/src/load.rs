//! Runs `ringfort bench`, and parses its JSON.

use std::io::Read;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, bail};
use ringfort_testkit::Server;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::programs::tethered;

/// The duration of the warm-up.
pub(crate) const WARMUP: Duration = Duration::from_secs(1);

/// The compared systems.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum System {
    Ringfort,
    Etcd,
    Redis,
    Nats,
}

impl System {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Ringfort => "ringfort",
            Self::Etcd => "etcd",
            Self::Redis => "redis",
            Self::Nats => "nats",
        }
    }
}

/// The target of a load: one server, or all members of a cluster.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) system: System,
    /// The endpoints. Connections are distributed over them.
    pub(crate) endpoints: Vec<String>,
    /// The processes whose CPU time is measured.
    pub(crate) pids: Vec<u32>,
    /// Further arguments of the load generator.
    pub(crate) arguments: Vec<String>,
}

impl Target {
    /// Each server is given by its port on loopback and its process id.
    pub(crate) fn new(system: System, servers: impl IntoIterator<Item = (u16, u32)>) -> Self {
        let scheme = if system == System::Redis { "redis" } else { "http" };
        let (endpoints, pids) = servers
            .into_iter()
            .map(|(port, pid)| (format!("{scheme}://127.0.0.1:{port}"), pid))
            .unzip();
        Self { system, endpoints, pids, arguments: Vec::new() }
    }

    /// The target with these running nodes or routers.
    pub(crate) fn of<'a>(servers: impl IntoIterator<Item = &'a Server>) -> anyhow::Result<Self> {
        let servers = servers.into_iter().map(|server| Ok((server.port(), server.id()?)));
        Ok(Self::new(System::Ringfort, servers.collect::<anyhow::Result<Vec<_>>>()?))
    }
}

/// The length of a load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Until {
    /// A number of seconds after the warm-up.
    Seconds(u64),
    /// A number of operations, without warm-up.
    Operations(u64),
    /// Until each key has been written once.
    Loaded,
    /// Until the load is stopped, after the warm-up.
    Stopped,
}

/// One run of the load generator.
#[derive(Clone, Debug)]
pub(crate) struct Load<'a> {
    pub(crate) workload: &'a str,
    pub(crate) connections: u64,
    /// The number of gRPC connections, for etcd.
    pub(crate) channels: u64,
    pub(crate) keys: u64,
    pub(crate) until: Until,
    /// The rate of an open loop, in operations per second.
    pub(crate) rate: Option<f64>,
}

/// The key with this number, as the load generator writes it.
pub(crate) fn key(mut number: u64) -> String {
    const DIGITS: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let mut key = *b"_bench:000000000";
    for byte in key[7..].iter_mut().rev() {
        *byte = DIGITS[(number % 62) as usize];
        number /= 62;
    }
    key.map(char::from).iter().collect()
}

/// The results that are used here.
#[derive(Clone, Debug, Default)]
pub(crate) struct LoadResult {
    pub(crate) per_second: f64,
    pub(crate) p50_us: f64,
    pub(crate) p99_us: f64,
    pub(crate) cpu_us: Option<f64>,
    pub(crate) syncs: Option<f64>,
    pub(crate) switches: Option<f64>,
    pub(crate) written_bytes: Option<f64>,
    pub(crate) peer_frames: Option<f64>,
    pub(crate) peer_bytes: Option<f64>,
    pub(crate) generator_cpu_us: Option<f64>,
    /// The number of failed operations.
    pub(crate) errors: u64,
}

/// A load that runs in the background.
#[derive(Debug)]
pub(crate) struct Running {
    child: Child,
    what: String,
}

impl Load<'_> {
    /// One put of each key, over 64 connections.
    pub(crate) fn of_all(keys: u64) -> Self {
        Self {
            workload: "load",
            connections: 64,
            channels: 1,
            keys,
            until: Until::Loaded,
            rate: None,
        }
    }

    /// The command line for a target.
    pub(crate) fn command(&self, executable: &Path, target: &Target) -> Command {
        let mut command = tethered(executable);
        command.args(["bench", "-o", "json"]);
        command.args(["--target", target.system.name()]);
        command.args(["--workload", self.workload]);
        for endpoint in &target.endpoints {
            command.args(["--endpoint", endpoint]);
        }
        for pid in &target.pids {
            command.arg("--server-pid").arg(pid.to_string());
        }
        for (flag, number) in [("--connections", self.connections), ("--keys", self.keys)] {
            command.arg(flag).arg(number.to_string());
        }
        if let Some(rate) = self.rate {
            command.arg("--rate").arg(format!("{rate:.0}"));
        }
        let warmup = format!("{}s", WARMUP.as_secs());
        match self.until {
            Until::Seconds(seconds) => {
                command.arg("--duration").arg(format!("{seconds}s"));
                command.arg("--warmup").arg(warmup);
            }
            Until::Operations(operations) => {
                command.arg("--requests").arg(operations.to_string());
                command.args(["--warmup", "0ms"]);
            }
            Until::Stopped => {
                command.args(["--duration", "86400s"]).arg("--warmup").arg(warmup);
            }
            Until::Loaded => {}
        }
        if target.system == System::Etcd {
            command.arg("--etcd-channels").arg(self.channels.to_string());
        }
        command.args(&target.arguments);
        command
    }

    /// Runs the load, and waits for its end.
    ///
    /// # Errors
    /// An operation failed.
    pub(crate) fn run(&self, executable: &Path, target: &Target) -> anyhow::Result<LoadResult> {
        self.run_as(&mut self.command(executable, target), target)
    }

    /// Starts the load in the background.
    pub(crate) fn start(&self, executable: &Path, target: &Target) -> anyhow::Result<Running> {
        // The output fits into the pipe's buffer, so it can be read after the end.
        let child = self
            .command(executable, target)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .context("cannot run the load generator")?;
        Ok(Running { child, what: format!("{} at {}", self.workload, target.system.name()) })
    }

    /// Runs a command that runs the load generator.
    pub(crate) fn run_as(
        &self,
        command: &mut Command,
        target: &Target,
    ) -> anyhow::Result<LoadResult> {
        let output = command
            .stdin(Stdio::null())
            .stderr(Stdio::piped())
            .output()
            .context("cannot run the load generator")?;
        let text = String::from_utf8_lossy(&output.stdout);
        if !output.status.success() {
            let errors = String::from_utf8_lossy(&output.stderr);
            bail!("{} at {}: {errors}{text}", self.workload, target.system.name());
        }
        let report: Value =
            serde_json::from_str(&text).context("invalid JSON from the load generator")?;
        LoadResult::read(&report)
    }
}

impl LoadResult {
    fn read(report: &Value) -> anyhow::Result<Self> {
        let number = |value: &Value, key: &str| value.get(key).and_then(Value::as_f64);
        let part = |key: &str| report.get(key).cloned().unwrap_or_default();
        let (latency, server) = (part("latency"), part("server"));
        let needed = |value: &Value, key: &str| {
            number(value, key)
                .with_context(|| format!("the output of the load generator has no {key}"))
        };
        Ok(Self {
            per_second: needed(report, "operations_per_second")?,
            p50_us: needed(&latency, "p50_us")?,
            p99_us: needed(&latency, "p99_us")?,
            cpu_us: number(&server, "cpu_us_per_operation"),
            syncs: number(&server, "syncs_per_operation"),
            peer_frames: number(&server, "peer_frames_per_operation"),
            peer_bytes: number(&server, "peer_bytes_per_operation"),
            switches: number(&server, "switches_per_operation"),
            written_bytes: number(&server, "written_bytes_per_operation"),
            generator_cpu_us: number(report, "generator_cpu_us_per_operation"),
            errors: part("errors")
                .as_object()
                .map_or(0, |errors| errors.values().filter_map(Value::as_u64).sum()),
        })
    }
}

impl Running {
    /// Stops the load, and returns its results, which include the number of failed operations.
    pub(crate) fn stop(mut self) -> anyhow::Result<LoadResult> {
        let pid = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw);
        kill_process(pid.context("the process has no id")?, Signal::INT)?;
        let mut text = String::new();
        let mut stdout = self.child.stdout.take().context("the load generator has no output")?;
        stdout.read_to_string(&mut text)?;
        let status = self.child.wait()?;
        let report = serde_json::from_str(&text)
            .with_context(|| format!("{} ended with {status} and without valid JSON", self.what))?;
        LoadResult::read(&report)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // After `stop`, the process has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns `None` if the value is not a number.
pub(crate) fn known(number: f64) -> Option<f64> {
    Some(number).filter(|number| number.is_finite())
}

/// The median over the rounds that have the value, or NaN if there are none.
pub(crate) fn median<T>(rounds: &[T], figure: impl Fn(&T) -> Option<f64>) -> f64 {
    let mut values: Vec<f64> = rounds.iter().filter_map(figure).collect();
    values.sort_by(f64::total_cmp);
    match (values.len(), values.len() / 2) {
        (0, _) => f64::NAN,
        (len, middle) if len % 2 == 0 => f64::midpoint(values[middle - 1], values[middle]),
        (_, middle) => values[middle],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_those_of_the_load_generator() {
        assert_eq!(
            [key(0), key(61), key(62)].map(|key| key[7..].to_owned()),
            ["000000000", "00000000z", "000000010"]
        );
        assert_eq!(key(1).len(), 16);
    }

    #[test]
    fn the_median_is_the_middle_of_what_is_known() {
        let result = |per_second| LoadResult { per_second, ..LoadResult::default() };
        let rounds = [result(9.0), result(1.0), result(4.0)];
        assert!((median(&rounds, |r| Some(r.per_second)) - 4.0).abs() < 1e-9);
        assert!((median(&rounds[..2], |r| Some(r.per_second)) - 5.0).abs() < 1e-9);
        assert!(median(&rounds, |r| r.syncs).is_nan());
    }
}
