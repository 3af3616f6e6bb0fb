//! Runs the command, and fills and reads clusters.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ringfort_testkit::http::Response;
use ringfort_testkit::{Cluster, Server, binary, wait_until};
use serde_json::Value;

pub(super) const TIMEOUT: Duration = Duration::from_secs(120);

/// A command that has ended.
#[derive(Debug)]
pub(super) struct Ran {
    code: Option<i32>,
    pub(super) stdout: String,
    stderr: String,
}

impl Ran {
    /// Requires an exit code, and a text in the output.
    pub(super) fn expect(self, code: i32, text: &str) -> Result<Self> {
        let says = self.stdout.contains(text) || self.stderr.contains(text);
        ensure!(self.code == Some(code) && says, "expected {code} and {text:?}: {self:?}");
        Ok(self)
    }

    pub(super) fn json(self) -> Result<Value> {
        Ok(serde_json::from_str(&self.expect(0, "")?.stdout)?)
    }
}

pub(super) fn command(data_dirs: &[&Path], arguments: &[&str]) -> Result<Command> {
    let mut command = Command::new(binary::ringfort()?);
    command.args(["cluster", "recover"]).args(arguments);
    for data_dir in data_dirs {
        command.arg("--data-dir").arg(data_dir);
    }
    Ok(command)
}

pub(super) fn recover(data_dirs: &[&Path], arguments: &[&str]) -> Result<Ran> {
    run(command(data_dirs, arguments)?)
}

pub(super) fn run(mut command: Command) -> Result<Ran> {
    let output = command.output()?;
    let (stdout, stderr) = (String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?);
    Ok(Ran { code: output.status.code(), stdout, stderr })
}

/// Repeats a request while no leader serves it.
pub(super) fn served(mut request: impl FnMut() -> Result<Response>) -> Result<Response> {
    wait_until("a request to be served", TIMEOUT, || {
        let response = request()?;
        Ok((!matches!(response.status, 503 | 504)).then_some(response))
    })
}

/// Returns the version.
pub(super) fn put(server: &Server, key: &str, value: &str) -> Result<u64> {
    let mut http = server.client();
    let response = served(|| Ok(http.put(key, value.as_bytes())?))?;
    response.json()["version"].as_u64().with_context(|| response.text())
}

pub(super) fn get(server: &Server, key: &str) -> Result<Option<String>> {
    let mut http = server.client();
    let response = served(|| Ok(http.get(&format!("/v1/kv/{key}"))?))?;
    ensure!(matches!(response.status, 200 | 404), "{key}: {response:?}");
    Ok((response.status == 200).then(|| response.text()))
}

/// One key of each shard, in the order of the shards.
pub(super) fn key_of_each_shard(server: &Server, prefix: &str) -> Result<Vec<String>> {
    let mut http = server.client();
    let shards = http.get("/v1/cluster/shards")?.json()["shards"].as_array().map(Vec::len);
    let shards = shards.context("a map without shards")?;
    let mut keys = BTreeMap::new();
    for key in (0..).map(|number| format!("{prefix}-{number}")) {
        let route = http.get(&format!("/v1/cluster/route?key={key}"))?.json();
        keys.entry(route["shard"].as_u64().context("a route without a shard")?).or_insert(key);
        if keys.len() == shards {
            break;
        }
    }
    Ok(keys.into_values().collect())
}

/// Waits until a node has applied a value, and its disk has it too.
pub(super) fn await_applied(server: &Server, key: &str, value: &str) -> Result<()> {
    let mut http = server.client();
    wait_until("a write to be applied", TIMEOUT, || {
        let response = http.get(&format!("/v1/kv/{key}?consistency=stale"))?;
        Ok((response.text() == value).then_some(()))
    })?;
    // A replica applies what the others have committed, even before its own log has it.
    wait_until("a write to be durable", TIMEOUT, || {
        let route = http.get(&format!("/v1/cluster/route?key={key}"))?.json();
        let mut replicas = route["replicas"].as_array().into_iter().flatten();
        let own = replicas.find(|replica| replica["apply_lag"].is_u64());
        Ok(own.filter(|own| own["commit_lag"] == 0).map(drop))
    })
}

/// Waits until the cluster has three working replicas of each shard and of nothing else, and three active nodes.
pub(super) fn await_three_copies(cluster: &Cluster, at: usize) -> Result<Value> {
    let mut last = Value::Null;
    let whole = wait_until("three copies of everything", TIMEOUT, || {
        last = cluster.document(at, "/v1/cluster")?;
        let all = |list: &Value, holds: &dyn Fn(&Value) -> bool| {
            list.as_array().is_some_and(|list| list.len() == 3 && list.iter().all(holds))
        };
        let works = |replica: &Value| replica["role"] == "leader" || replica["role"] == "follower";
        let mut shards = last["shards"].as_array().context("no shards")?.iter();
        let is_whole = shards.all(|shard| all(&shard["replicas"], &works))
            && all(&last["nodes"], &|node| node["state"] == "active")
            && last["quorum"] == true;
        Ok(is_whole.then(|| last.clone()))
    });
    whole.with_context(|| {
        let logs: Vec<_> = cluster.live().iter().map(|of| cluster.node(*of).log_text()).collect();
        format!("{last}\n{}", logs.join("\n"))
    })
}

/// The directory in which a survivor has kept its data from before a recovery.
pub(super) fn kept(server: &Server, number: u32) -> Result<PathBuf> {
    let prefix = format!("before-recovery-{number}-");
    let mut entries = fs::read_dir(server.data_dir())?.flatten();
    let entry = entries.find(|entry| entry.file_name().to_string_lossy().starts_with(&prefix));
    Ok(entry.context("the old data is gone")?.path())
}

/// Replaces a directory by a copy of another one.
pub(super) fn copy_directory(from: &Path, to: &Path) -> Result<()> {
    if to.exists() {
        fs::remove_dir_all(to)?;
    }
    ensure!(Command::new("cp").arg("-a").arg(from).arg(to).status()?.success());
    Ok(())
}

/// The content of the files at the top of a data directory, except the lock.
pub(super) fn files_of(data_dir: &Path) -> Result<BTreeMap<String, Vec<u8>>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(data_dir)? {
        let entry = entry?;
        if entry.metadata()?.is_file() && entry.file_name() != "LOCK" {
            files.insert(entry.file_name().to_string_lossy().into(), fs::read(entry.path())?);
        }
    }
    Ok(files)
}
