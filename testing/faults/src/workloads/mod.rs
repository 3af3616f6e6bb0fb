//! The clients of a round, each on its own thread. Plain reads, writes and batches come from the testkit's load.

pub(crate) mod bank;
pub(crate) mod jobs;
pub(crate) mod keys;
pub(crate) mod watcher;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Result, anyhow};
use ringfort_check::{Delivery, Event};
use ringfort_testkit::load::{Load, LoadOptions, Recorder};
use ringfort_testkit::{Random, wait_until};

use self::watcher::Watcher;
use crate::caller::Caller;
use crate::operator::TIMEOUT;
use crate::site::{ENTRIES, HOSTS, MIRROR, NODES, Site};

const ROUND_MAX: Duration = Duration::from_secs(3600);
/// The clients of the load have the numbers below.
const FIRST_CALLER: u32 = 100;

/// What clients were told.
#[derive(Default)]
pub(crate) struct Told {
    pub(crate) history: Vec<Event>,
    pub(crate) watchers: Vec<Watcher>,
    pub(crate) deliveries: Vec<Delivery>,
    /// The id of the stream's last message.
    pub(crate) last_id: u64,
}

pub(crate) struct Workloads {
    prefix: String,
    random: Random,
    recorder: Recorder,
    load: Load,
    callers: u32,
    threads: Vec<JoinHandle<Result<Told>>>,
    /// The count of each thread's caller.
    served: Vec<Arc<AtomicU64>>,
    is_over: Arc<AtomicBool>,
}

impl Workloads {
    /// Starts those that every release serves.
    pub(crate) fn start_plain(site: &Site, prefix: &str, mut random: Random) -> Result<Self> {
        let options = LoadOptions {
            clients: 6,
            prints_refusals: false,
            prefix: format!("{prefix}plain/"),
            seed: random.next(),
            value_bytes: 200,
            ..Default::default()
        };
        let (mut recorder, client) = (Recorder::default(), Arc::clone(site.store()?.client()));
        let load = recorder.start_load_with(|| site.clients(ENTRIES), client, &options)?;
        let (prefix, threads, is_over) = (prefix.to_owned(), Vec::new(), Arc::default());
        Ok(Self {
            prefix,
            random,
            recorder,
            load,
            callers: FIRST_CALLER,
            threads,
            served: Vec::new(),
            is_over,
        })
    }

    pub(crate) fn start_all(site: &Site, prefix: &str, random: Random) -> Result<Self> {
        let mut all = Self::start_plain(site, prefix, random)?;
        for step in [keys::expire, keys::list, keys::read_stale] {
            all.spawn(site, ENTRIES, move |caller, prefix, _| step(caller, prefix));
        }
        all.spawn(site, MIRROR..HOSTS.end, |caller, prefix, _| keys::read_stale(caller, prefix));
        // These stay with a node that is paused or cut off, where a deposed leader would answer them.
        for node in NODES {
            all.spawn(site, node..node + 1, |caller, prefix, _| keys::read(caller, prefix));
        }
        all.spawn(site, ENTRIES, |caller, prefix, told| {
            jobs::produce(caller, prefix, &mut told.last_id)
        });
        for _ in 0..2 {
            for step in [keys::transact, keys::count, bank::transfer] {
                all.spawn(site, ENTRIES, move |caller, prefix, _| step(caller, prefix));
            }
            all.spawn(site, ENTRIES, |caller, prefix, told| {
                jobs::consume(caller, prefix, &mut told.deliveries)
            });
            let is_over = Arc::clone(&all.is_over);
            all.spawn(site, ENTRIES, move |caller, prefix, told| {
                told.watchers.resize_with(1, Watcher::default);
                told.watchers[0].follow(caller, prefix, |_| is_over.load(Ordering::Relaxed))
            });
        }
        Ok(all)
    }

    /// A further client on the clock of this history.
    pub(crate) fn caller(&mut self, site: &Site, hosts: Range<usize>) -> Caller {
        self.callers += 1;
        let random = self.random.fork(self.callers.into());
        Caller::new(site.clients(hosts), self.callers, self.recorder.started(), random)
    }

    fn spawn(
        &mut self,
        site: &Site,
        hosts: Range<usize>,
        step: impl Fn(&mut Caller, &str, &mut Told) -> Result<()> + Send + 'static,
    ) {
        let (mut caller, mut told) = (self.caller(site, hosts), Told::default());
        let (prefix, is_over) = (self.prefix.clone(), Arc::clone(&self.is_over));
        self.served.push(Arc::clone(&caller.served));
        self.threads.push(std::thread::spawn(move || {
            wait_until("the end of the round", ROUND_MAX, || {
                step(&mut caller, &prefix, &mut told)?;
                Ok(is_over.load(Ordering::Relaxed).then_some(()))
            })?;
            Ok(Told { history: caller.events, ..told })
        }));
    }

    /// Waits until further writes are acknowledged, and every client is served.
    pub(crate) fn await_writes(&self) -> Result<()> {
        let before = Vec::from_iter(self.served.iter().map(|count| count.load(Ordering::Relaxed)));
        self.load.await_acknowledged(self.load.acknowledged() + 300, TIMEOUT)?;
        self.threads.iter().enumerate().try_for_each(|(at, thread)| {
            wait_until(&format!("client {at} to be served"), TIMEOUT, || {
                let is_served = self.served[at].load(Ordering::Relaxed) > before[at] + 5;
                // `stop` returns the error of one that has ended.
                Ok((is_served || thread.is_finished()).then_some(()))
            })
        })
    }

    /// Fails if a client has got an answer that it must not get.
    pub(crate) fn stop(mut self) -> Result<Told> {
        self.is_over.store(true, Ordering::Relaxed);
        let mut all = Told::default();
        // The load ends last, because its changes wake the watchers.
        for thread in self.threads {
            let told = thread.join().map_err(|_| anyhow!("a client has panicked"))??;
            all.history.extend(told.history);
            all.watchers.extend(told.watchers);
            all.deliveries.extend(told.deliveries);
            all.last_id += told.last_id;
        }
        self.recorder.stop_load(self.load)?;
        all.history.extend(self.recorder.history());
        Ok(all)
    }
}
