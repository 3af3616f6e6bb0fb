//! Clusters with commands against them, their contents, and a load whose every state can be checked.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::Duration;

use ringfort_testkit::command_line::{Ran, command_in, executable, finish};
use ringfort_testkit::http::{HttpClient, Request, Response};
use ringfort_testkit::{Cluster, Process, Random, ServerOptions, wait_until_every};
use serde_json::{Value, json};

const ACCOUNTS: u64 = 40;

pub(crate) fn cluster(
    nodes: usize,
    change: impl Fn(usize, ServerOptions) -> ServerOptions,
) -> Cluster {
    let cluster = Cluster::start(nodes, nodes.min(3), |node, options| {
        change(node, options.binary(executable()))
    })
    .unwrap();
    cluster.await_feature_level().unwrap();
    cluster
}

pub(crate) fn single() -> Cluster {
    cluster(1, |_, options| options)
}

#[track_caller]
pub(crate) fn until(what: &str, mut holds: impl FnMut() -> bool) {
    // Most conditions run a command, so they are checked less often than usual.
    let (pause, deadline) = (Duration::from_millis(25), Duration::from_secs(90));
    wait_until_every(pause, what, deadline, || Ok(holds().then_some(()))).unwrap();
}

/// Runs commands in a directory, against some ports.
#[derive(Clone)]
pub(crate) struct Shell<'a> {
    pub(crate) home: &'a Path,
    pub(crate) ports: Vec<u16>,
    pub(crate) environment: Vec<(&'static str, String)>,
}

impl<'a> Shell<'a> {
    pub(crate) fn new(home: &'a Path, ports: Vec<u16>) -> Self {
        Self { home, ports, environment: Vec::new() }
    }

    pub(crate) fn command(&self, line: &str) -> std::process::Command {
        let mut command = command_in(self.home, line);
        for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("AWS_")) {
            command.env_remove(name);
        }
        let endpoints =
            Vec::from_iter(self.ports.iter().map(|port| format!("http://127.0.0.1:{port}")));
        command.env("RINGFORT_ENDPOINT", endpoints.join(",")).env("TMPDIR", self.home);
        command.envs(self.environment.clone());
        command
    }

    pub(crate) fn run(&self, line: &str) -> Ran {
        finish(self.command(line), b"")
    }

    #[track_caller]
    pub(crate) fn ok(&self, line: &str) -> Ran {
        self.run(line).exits(0)
    }

    pub(crate) fn spawn(&self, line: &str) -> Process {
        let log = tempfile::Builder::new()
            .suffix(".log")
            .tempfile_in(self.home)
            .unwrap()
            .keep()
            .unwrap()
            .1;
        Process::start(self.command(line), &log).unwrap()
    }

    /// The backups of a target, which may not exist yet.
    pub(crate) fn backups(&self, target: &str) -> Vec<Value> {
        let listed = self.run(&format!("backup list {target} -o json"));
        if listed.code == 0 {
            listed.json()["backups"].as_array().unwrap().clone()
        } else {
            Vec::new()
        }
    }

    /// Waits until a continuous backup has a point of the present state, and returns its time.
    pub(crate) fn next_point(&self, target: &str) -> String {
        let (now, mut time) =
            (ringfort_backup::format_time(ringfort_backup::now_ms()), String::new());
        // A cut may have been taken before its label, but not the one behind it.
        for _ in 0..2 {
            let earlier = now.clone().max(time.clone());
            until("a restore point", || {
                drop(self.http().put("~tick", b""));
                let all = self.backups(target);
                time = all
                    .iter()
                    .filter_map(|backup| backup["last_time"].as_str())
                    .max()
                    .unwrap_or_default()
                    .into();
                time > earlier
            });
        }
        time
    }

    pub(crate) fn http(&self) -> HttpClient {
        HttpClient::new(self.ports[0])
    }

    pub(crate) fn post(&self, target: &str, body: &Value) -> Response {
        post(&mut self.http(), target, body).unwrap()
    }

    /// Writes keys with values that do not compress.
    pub(crate) fn fill(&self, prefix: &str, count: u64, value_bytes: usize) {
        let (mut random, numbers) = (Random::new(count), Vec::from_iter(0..count));
        for batch in numbers.chunks((1_000_000 / value_bytes).clamp(1, 500)) {
            let mut put = |number| {
                let value = String::from_iter(
                    (0..value_bytes / 16).map(|_| format!("{:016x}", random.next())),
                );
                json!({ "op": "put", "key": format!("{prefix}{number:06}"), "value": value })
            };
            let results = self
                .post("/v1/batch", &json!({ "ops": Vec::from_iter(batch.iter().map(&mut put)) }))
                .json();
            assert!(
                results["results"].as_array().unwrap().iter().all(|result| result["status"] == 200),
                "{results}"
            );
        }
    }

    /// The items with a prefix, by their names behind it.
    pub(crate) fn items(&self, prefix: &str) -> BTreeMap<String, Value> {
        let ran = self.ok(&format!("kv export --partial --prefix={prefix}"));
        let item = |line| {
            let item: Value = serde_json::from_str(line).unwrap();
            (
                item["key"]
                    .as_str()
                    .map_or_else(|| item["key_b64"].to_string(), |key| key[prefix.len()..].into()),
                item,
            )
        };
        ran.text().lines().map(item).collect()
    }

    /// The same without versions, and with whether they expire.
    pub(crate) fn values(&self, prefix: &str) -> BTreeMap<String, (Value, Value, bool)> {
        let value = |(name, item): (_, Value)| {
            (name, (item["value"].clone(), item["value_b64"].clone(), item["ttl_ms"].is_u64()))
        };
        self.items(prefix).into_iter().map(value).collect()
    }

    /// Checks a state of a [`Bank`] that was restored under a prefix. Returns the number of its transfers.
    #[track_caller]
    pub(crate) fn audit(&self, prefix: &str) -> u64 {
        let items = self.items(prefix);
        let numbers = |kind: &str| {
            Vec::from_iter(
                items
                    .iter()
                    .filter(|(name, _)| name.starts_with(kind))
                    .map(|(_, item)| item["value"].as_str().unwrap().parse::<i64>().unwrap()),
            )
        };
        assert_eq!(numbers("account").iter().sum::<i64>(), 0, "{prefix} has a part of a transfer");
        let chain = numbers("chain");
        assert!(
            chain.iter().copied().eq((0..).take(chain.len())),
            "{prefix} has a write without an earlier one"
        );
        let transfers = numbers("transfers").iter().sum::<i64>().unsigned_abs();
        let outbox = self
            .http()
            .get(&format!("/v1/streams/{}outbox/info", prefix.replace('/', "%2F")))
            .unwrap()
            .json();
        assert_eq!(
            [&outbox["messages"], &outbox["last_id"]].map(|number| number.as_u64().unwrap_or(0)),
            [transfers; 2],
            "{prefix}: {outbox}"
        );
        transfers
    }
}

fn post(client: &mut HttpClient, target: &str, body: &Value) -> Option<Response> {
    let headers = &[("Content-Type", "application/json")];
    client
        .send(&Request { method: "POST", target, headers, body: body.to_string().as_bytes() })
        .ok()
}

/// Clients below `bank/`. Some move amounts between accounts, and count that in a key and a stream. One writes keys in order.
pub(crate) struct Bank {
    stops: Arc<AtomicBool>,
    transfers: Arc<AtomicU64>,
    threads: Vec<JoinHandle<()>>,
}

impl Bank {
    pub(crate) fn open(port: u16) -> Self {
        let (stops, transfers) = (Arc::<AtomicBool>::default(), Arc::<AtomicU64>::default());
        let work = |number: u64| {
            let (stops, transfers) = (Arc::clone(&stops), Arc::clone(&transfers));
            std::thread::spawn(move || {
                let (mut client, mut random, mut link) =
                    (HttpClient::new(port), Random::new(number), 0);
                while !stops.load(Relaxed) {
                    if number == 0 {
                        let put = client
                            .put(&format!("bank/chain{link:06}"), link.to_string().as_bytes());
                        link += u64::from(put.is_ok_and(|answer| answer.status == 200));
                        continue;
                    }
                    let (from, amount) = (random.below(ACCOUNTS), random.below(100).cast_signed());
                    let add =
                        |key: String, by: i64| json!({ "op": "increment", "key": key, "by": by });
                    let ops = [
                        add(format!("bank/account{from}"), -amount),
                        add(
                            format!(
                                "bank/account{}",
                                (from + 1 + random.below(ACCOUNTS - 1)) % ACCOUNTS
                            ),
                            amount,
                        ),
                        add(format!("bank/transfers{number}"), 1),
                        json!({ "op": "append", "key": "bank/outbox", "value": "sent" }),
                    ];
                    let is_done = post(&mut client, "/v1/txn", &json!({ "ops": ops }))
                        .is_some_and(|answer| answer.status == 200);
                    transfers.fetch_add(is_done.into(), Relaxed);
                }
            })
        };
        Self { threads: (0..4).map(work).collect(), stops, transfers }
    }

    /// The number of transfers that were acknowledged.
    pub(crate) fn transfers(&self) -> u64 {
        self.transfers.load(Relaxed)
    }

    pub(crate) fn await_more(&self, count: u64) {
        let wanted = self.transfers() + count;
        until("transfers", || self.transfers() >= wanted);
    }
}

impl Drop for Bank {
    fn drop(&mut self) {
        self.stops.store(true, Relaxed);
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}
