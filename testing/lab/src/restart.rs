//! `cargo xtask restart`: measures how long a server with many records takes to start after `kill -9` and after SIGTERM, until a get
//! succeeds in every shard. Also measures its memory.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::ensure;
use clap::Args;
use ringfort_testkit::{Server, wait_until};
use ringfort_types::limits::SHARDS_DEFAULT;
use ringfort_types::{NamespaceId, shard_of_token, token_of};
use serde_json::{Value, json};

use crate::launcher::Launcher;
use crate::load::{Load, Target, key};
use crate::options::{Executable, Output, up_to};
use crate::usage::resident_bytes;

/// The sizes of the records that the load generator writes.
const KEY_BYTES: u64 = 16;
const VALUE_BYTES: u64 = 256;
/// The targets: the time in seconds until every shard responds, and the ratio of resident memory to the size of keys and values.
const SECONDS_MAX: f64 = 3.0;
const MEMORY_RATIO_MAX: f64 = 1.6;
/// The maximum time until every shard responds.
const START_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Args, Debug)]
pub(crate) struct Options {
    #[command(flatten)]
    executable: Executable,
    /// The number of records
    #[arg(long, default_value_t = 1_000_000, value_parser = up_to(100_000_000))]
    records: u64,
    /// The format of the result
    #[arg(short, long, default_value = "table")]
    output: Output,
}

/// The results.
#[derive(Clone, Debug)]
struct RestartResult {
    records: u64,
    load_per_second: f64,
    /// The resident memory after loading, and after each restart.
    loaded_bytes: u64,
    killed: Restart,
    terminated: Restart,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Restart {
    /// The time until every shard has answered.
    pub(crate) seconds: f64,
    resident_bytes: u64,
}

pub(crate) fn run(root: &Path, options: &Options) -> anyhow::Result<()> {
    let launcher = Launcher::new(root, options.executable.resolve(root)?)?;
    let result = measure(&launcher, options.records)?;
    options.output.print(&result.table(), &result.json());
    Ok(())
}

/// Loads the records, and restarts the server twice.
fn measure(launcher: &Launcher, records: u64) -> anyhow::Result<RestartResult> {
    let mut server = launcher.node().start()?;
    eprintln!("restart: loading {records} records");
    let loaded = Load::of_all(records).run(&launcher.executable, &Target::of([&server])?)?;
    let (load_per_second, loaded_bytes) = (loaded.per_second, resident_bytes(&server)?);
    server.kill()?;
    eprintln!("restart: after kill -9");
    let killed = start_again(&mut server, records)?;
    let status = server.terminate()?;
    ensure!(status.success(), "the server ended with {status} after SIGTERM");
    eprintln!("restart: after SIGTERM");
    let terminated = start_again(&mut server, records)?;
    Ok(RestartResult { records, load_per_second, loaded_bytes, killed, terminated })
}

/// Starts a stopped server that has these records, and waits until it returns a key of each shard.
pub(crate) fn start_again(server: &mut Server, records: u64) -> anyhow::Result<Restart> {
    let (keys, began) = (one_key_per_shard(records), Instant::now());
    server.spawn()?;
    let mut client = server.client();
    for key in keys {
        wait_until(&format!("the value of {key}"), START_TIMEOUT, || {
            server.require_running()?;
            let answer = client.get(&format!("/v1/kv/{key}")).ok();
            Ok(answer.filter(|answer| answer.status == 200 && is_value_of(&key, &answer.body)))
        })?;
    }
    let restart =
        Restart { seconds: began.elapsed().as_secs_f64(), resident_bytes: resident_bytes(server)? };
    // With another number of shards, the keys would have left some out.
    let shards = client.get("/v1/cluster/shards")?.json()["shards"].as_array().map_or(0, Vec::len);
    ensure!(
        shards == SHARDS_DEFAULT as usize,
        "the server has {shards} shards, expected {SHARDS_DEFAULT}"
    );
    Ok(restart)
}

fn is_value_of(key: &str, value: &[u8]) -> bool {
    value.len() as u64 >= VALUE_BYTES && value.starts_with(key.as_bytes())
}

/// One loaded key for each shard.
fn one_key_per_shard(records: u64) -> Vec<String> {
    let mut found = vec![None; SHARDS_DEFAULT as usize];
    let mut missing = found.len();
    for number in 0..records {
        if missing == 0 {
            break;
        }
        let key = key(number);
        let token = token_of(NamespaceId(0), key.as_bytes());
        let slot = &mut found[shard_of_token(token, SHARDS_DEFAULT).0 as usize];
        if slot.is_none() {
            *slot = Some(key);
            missing -= 1;
        }
    }
    found.into_iter().flatten().collect()
}

impl RestartResult {
    fn memory_ratio(&self, resident_bytes: u64) -> f64 {
        resident_bytes as f64 / (self.records * (KEY_BYTES + VALUE_BYTES)) as f64
    }

    /// The result as JSON.
    fn json(&self) -> Value {
        let restart = |restart: &Restart| {
            json!({
                "seconds": restart.seconds,
                "resident_bytes": restart.resident_bytes,
                "memory_ratio": self.memory_ratio(restart.resident_bytes),
            })
        };
        json!({
            "records": self.records,
            "load_per_second": self.load_per_second,
            "loaded": {
                "resident_bytes": self.loaded_bytes,
                "memory_ratio": self.memory_ratio(self.loaded_bytes),
            },
            "after_kill": restart(&self.killed),
            "after_sigterm": restart(&self.terminated),
        })
    }

    /// The result as a table.
    fn table(&self) -> String {
        let verdict = |good: bool| if good { "pass" } else { "MISS" };
        let mut out = format!(
            "restart with {} records of {KEY_BYTES}+{VALUE_BYTES} bytes (loaded at {:.0}/s)\n",
            self.records, self.load_per_second
        );
        let rows = [("after kill -9", &self.killed), ("after SIGTERM", &self.terminated)];
        for (name, restart) in rows {
            out += &format!(
                "  {name:<24} {:>8.2} s   at most {SECONDS_MAX} s   {}\n",
                restart.seconds,
                verdict(restart.seconds <= SECONDS_MAX)
            );
        }
        let memory = [
            ("memory after the load", self.loaded_bytes),
            ("memory after kill -9", self.killed.resident_bytes),
            ("memory after SIGTERM", self.terminated.resident_bytes),
        ];
        for (name, bytes) in memory {
            let ratio = self.memory_ratio(bytes);
            out += &format!(
                "  {name:<24} {ratio:>8.2} x   at most {MEMORY_RATIO_MAX} x   {}   {} MiB\n",
                verdict(ratio <= MEMORY_RATIO_MAX),
                bytes >> 20
            );
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_shard_has_a_key_of_its_own() {
        let keys = one_key_per_shard(10_000);
        assert_eq!(keys.len(), SHARDS_DEFAULT as usize);
        let shards: std::collections::BTreeSet<u32> = keys
            .iter()
            .map(|key| shard_of_token(token_of(NamespaceId(0), key.as_bytes()), SHARDS_DEFAULT).0)
            .collect();
        assert_eq!(shards.len(), keys.len());
        assert_eq!(one_key_per_shard(1).len(), 1);
    }
}
