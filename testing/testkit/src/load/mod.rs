//! Concurrent clients that read and write a set of keys over HTTP, with conditions and batches, and record a history.
//!
//! - No value is written twice. A history contains the *name* of a value. The bytes follow from the name, and received
//!   bytes get their name back only if all of them are correct.
//! - Keys of atomic batches come in pairs with one hash tag. Only atomic batches write them.
//! - Some writes have an idempotency key. If the outcome is unknown, the client sends the write again with the next
//!   load, as a user would after a crash. Both attempts are one event.
//! - The client of a single server stops when the server is gone. A client of several nodes continues with the next
//!   node, also after a request without a result. It repeats writes with an idempotency key and an unknown outcome at
//!   once, and each attempt is an event of its own. Some of its reads are stale reads.
//! - An answer that the contract does not allow ends the load with an error, even under faults. A failed read counts as
//!   not served only if the answer says so.
//! - With several nodes, every second client is `ringfort-client`, which follows the map and retries by itself. The
//!   history then contains its result for all attempts. The others use plain HTTP, and each attempt is an event.

mod anywhere;
mod client;
mod nodes;
mod shipped;
mod wire;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail, ensure};
use ringfort_check::{Event, Operation, Outcome};
use ringfort_client::Endpoint;

use anywhere::Access;
use client::{Client, Recorded, Setup};
use nodes::Nodes;
use shipped::Shipped;
pub use wire::{batch_json, name_of, outcome_in_batch, outcome_of_get, staleness_us, value_bytes};

use crate::http::HttpClient;
use crate::{Random, wait_until};

#[derive(Clone, Debug)]
pub struct LoadOptions {
    /// What all keys and idempotency keys begin with. Default `crash/`.
    pub prefix: String,
    /// The number of connections, each with one request at a time. Default 8.
    pub clients: u32,
    /// The number of keys that are written one by one. Default 40.
    pub keys: u64,
    /// The number of key pairs that are written by atomic batches. Default 4.
    pub pairs: u64,
    /// The greatest length of most values, in bytes. Default 600.
    pub value_bytes: u64,
    /// The greatest length of one value in a hundred, in bytes. Default 20,000.
    pub large_value_bytes: u64,
    /// All choices follow from the seed and the answers of the server.
    pub seed: u64,
    /// Prints why `ringfort-client` has not executed a part of a batch. Default true.
    pub prints_refusals: bool,
}

impl Default for LoadOptions {
    fn default() -> Self {
        Self {
            prefix: "crash/".into(),
            clients: 8,
            keys: 40,
            pairs: 4,
            value_bytes: 600,
            large_value_bytes: 20_000,
            seed: 0,
            prints_refusals: true,
        }
    }
}

/// A write with an idempotency key and an unknown outcome that will be sent again.
#[derive(Clone, Debug)]
struct Pending {
    client: u32,
    key: String,
    operation: Operation,
    idempotency_key: String,
    invoked_us: u64,
}

/// The results of all loads of a test, on one clock.
#[derive(Debug)]
pub struct Recorder {
    start: Instant,
    events: Vec<Event>,
    pending: Vec<Pending>,
    loads: u64,
    replayed: u64,
}

impl Default for Recorder {
    fn default() -> Self {
        Self {
            start: Instant::now(),
            events: Vec::new(),
            pending: Vec::new(),
            loads: 0,
            replayed: 0,
        }
    }
}

impl Recorder {
    /// The beginning of its clock.
    #[must_use]
    pub fn started(&self) -> Instant {
        self.start
    }

    /// The history so far. Writes that will be sent again have an unknown outcome.
    #[must_use]
    pub fn history(&self) -> Vec<Event> {
        let now = micros(self.start);
        let pending = self.pending.iter().map(|pending| Event {
            client: pending.client,
            key: pending.key.clone(),
            operation: pending.operation.clone(),
            invoked_us: pending.invoked_us,
            returned_us: now,
            outcome: Outcome::Unknown,
            batch: None,
            staleness_us: None,
            write: None,
        });
        self.events.iter().cloned().chain(pending).collect()
    }

    /// How many writes of `ringfort-client` got a remembered answer, in all loads that have ended. Without idempotency
    /// keys they would have happened twice.
    #[must_use]
    pub fn replayed(&self) -> u64 {
        self.replayed
    }

    /// Starts a load on the server with this port.
    #[must_use]
    pub fn start_load(&mut self, port: u16, options: &LoadOptions) -> Load {
        let mut pending = std::mem::take(&mut self.pending);
        let load = self.start(options, &Arc::default(), |client| {
            let number = client.setup.number;
            let (own, others) = pending.drain(..).partition(|pending| pending.client == number);
            pending = others;
            let http = HttpClient::new(port);
            move || client.run(http, own)
        });
        self.pending = pending;
        load
    }

    /// Starts a load on the nodes with these ports. The clients begin at different nodes.
    ///
    /// # Errors
    /// `ringfort-client` cannot be created.
    pub fn start_load_on(&mut self, ports: &[u16], options: &LoadOptions) -> Result<Load> {
        self.start_on_several(ports, true, options)
    }

    /// Starts a load on the routers with these ports. No client connects to a node.
    ///
    /// # Errors
    /// `ringfort-client` cannot be created.
    pub fn start_load_through(&mut self, ports: &[u16], options: &LoadOptions) -> Result<Load> {
        self.start_on_several(ports, false, options)
    }

    fn start_on_several(
        &mut self,
        ports: &[u16],
        route: bool,
        options: &LoadOptions,
    ) -> Result<Load> {
        let endpoints = Vec::from_iter(ports.iter().map(|port| Endpoint::new("127.0.0.1", *port)));
        let client = ringfort_client::Client::builder(&endpoints).route(route).build()?;
        self.start_load_with(
            || ports.iter().copied().map(HttpClient::new).collect(),
            Arc::new(client),
            options,
        )
    }

    /// Starts a load with given clients: `plain` makes one for each server.
    ///
    /// # Errors
    /// The runtime of `client` cannot be created.
    pub fn start_load_with(
        &mut self,
        plain: impl Fn() -> Vec<HttpClient>,
        client: Arc<ringfort_client::Client>,
        options: &LoadOptions,
    ) -> Result<Load> {
        let shared = Arc::default();
        let shipped = Arc::new(Shipped::new(client, &shared, options.prints_refusals)?);
        Ok(self.start(options, &shared, |client| {
            let number = client.setup.number;
            let access: Box<dyn Access + Send> = match number % 2 {
                0 => Box::new(Nodes::new(plain(), number, &shared)),
                _ => Box::new(Arc::clone(&shipped)),
            };
            move || client.run_anywhere(access)
        }))
    }

    /// Starts each client in its own thread, which runs what `prepare` returns.
    fn start<R: FnOnce() -> Result<Recorded> + Send + 'static>(
        &mut self,
        options: &LoadOptions,
        shared: &Arc<Shared>,
        mut prepare: impl FnMut(Client) -> R,
    ) -> Load {
        self.loads += 1;
        let client = |number| {
            Client::new(Setup {
                number,
                load: self.loads,
                start: self.start,
                options: options.clone(),
                random: Random::new(options.seed).fork(self.loads << 32 | u64::from(number)),
                shared: Arc::clone(shared),
            })
        };
        let threads = (0..options.clients).map(|it| std::thread::spawn(prepare(client(it))));
        Load { threads: threads.collect(), shared: Arc::clone(shared) }
    }

    /// Ends a load: the clients finish their current requests and stop.
    ///
    /// # Errors
    /// A client panicked, or got an invalid answer.
    pub fn stop_load(&mut self, load: Load) -> Result<()> {
        load.shared.stop.store(true, Ordering::Relaxed);
        for thread in load.threads {
            let recorded = thread.join().map_err(|_| anyhow!("a client panicked"))??;
            self.events.extend(recorded.events);
            self.pending.extend(recorded.pending);
        }
        self.replayed += load.shared.replayed.load(Ordering::Relaxed);
        Ok(())
    }

    /// Reads every key of the load once and records the results. Then lists all keys and compares. There must be no
    /// writes meanwhile.
    ///
    /// # Errors
    /// A read was not served, or the listing differs from the reads.
    pub fn read_all(&mut self, port: u16, options: &LoadOptions) -> Result<()> {
        let mut http = HttpClient::new(port);
        let mut found = BTreeMap::new();
        for key in client::all_keys(options) {
            let invoked_us = micros(self.start);
            let response = http.get(&format!("/v1/kv/{}", wire::encode(&key)))?;
            let outcome = wire::outcome_of_get(&response)?;
            match &outcome {
                Outcome::NotApplied => bail!("GET {key}: {} {}", response.status, response.text()),
                Outcome::Found { value, version } => {
                    found.insert(key.clone(), (value.clone(), *version));
                }
                _ => {}
            }
            self.events.push(Event {
                client: options.clients,
                key,
                operation: Operation::Get,
                invoked_us,
                returned_us: micros(self.start),
                outcome,
                batch: None,
                staleness_us: None,
                write: None,
            });
        }
        let listed = wire::list(&mut http, &options.prefix)?;
        ensure!(listed.is_sorted(), "a listing out of order: {listed:?}");
        let found: Vec<_> = found.into_iter().collect();
        ensure!(listed == found, "listed: {listed:?}\nread: {found:?}");
        Ok(())
    }
}

fn micros(start: Instant) -> u64 {
    u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX)
}

#[derive(Debug, Default)]
struct Shared {
    stop: AtomicBool,
    acknowledged: AtomicU64,
    replayed: AtomicU64,
}

/// A running load.
#[derive(Debug)]
pub struct Load {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<Result<Recorded>>>,
}

impl Load {
    /// The number of acknowledged writes since its start.
    #[must_use]
    pub fn acknowledged(&self) -> u64 {
        self.shared.acknowledged.load(Ordering::Relaxed)
    }

    /// Waits until this many writes have been acknowledged.
    ///
    /// # Errors
    /// There were not enough before the deadline, or all clients have ended.
    pub fn await_acknowledged(&self, count: u64, deadline: Duration) -> Result<()> {
        let what = format!("{count} acknowledged writes");
        wait_until(&what, deadline, || {
            let over = self.threads.iter().all(JoinHandle::is_finished);
            if self.acknowledged() >= count {
                Ok(Some(()))
            } else if over {
                Err(anyhow!("all clients ended after {} writes", self.acknowledged()))
            } else {
                Ok(None)
            }
        })
    }
}
