//! The clients of a round, each on its own thread. Plain reads, writes and batches come from the testkit's load.

pub(crate) mod bank;
mod fields;
mod functions;
pub(crate) mod groups;
pub(crate) mod jobs;
pub(crate) mod keys;
pub(crate) mod redis;
pub(crate) mod tenants;
mod tracking;
pub(crate) mod watcher;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Result, anyhow};
use ringfort_check::{Event, Job, JobStep};
use ringfort_testkit::load::{Load, LoadOptions, Recorder};
use ringfort_testkit::{Random, wait_until};

use self::fields::Fields;
use self::functions::Functions;
use self::tenants::{QUOTAS, Tenant};
use self::tracking::Cacher;
use self::watcher::Watcher;
use crate::caller::Caller;
use crate::contents::{RESTORED, database_of};
use crate::operator::TIMEOUT;
use crate::redis_caller::RedisCaller;
use crate::site::{ENTRIES, HOSTS, MIRROR_NODES, NODES, Site};

/// A Redis database that belongs to no round and no tenant.
pub(crate) const SHARED_DATABASE: u64 = tenants::DATABASE + 1;
const ROUND_MAX: Duration = Duration::from_secs(3600);
/// The clients of the load have the numbers below.
const FIRST_CALLER: u32 = 100;

/// What clients were told.
#[derive(Default)]
pub(crate) struct Told {
    pub(crate) history: Vec<Event>,
    pub(crate) watchers: Vec<Watcher>,
    pub(crate) jobs: Vec<Job>,
    pub(crate) job_steps: Vec<JobStep>,
    pub(crate) redis: redis::Replies,
    pub(crate) group: groups::Replies,
    pub(crate) tenants: Vec<Tenant>,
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
    /// Leaves out the newest features while the site has yet to be upgraded.
    pub(crate) fn start(site: &Site, prefix: &str, random: Random) -> Result<Self> {
        let mut all = Self::start_plain(site, prefix, random)?;
        all.start_keys(site);
        all.start_jobs(site)?;
        all.start_redis(site)?;
        all.start_group(site)?;
        all.start_tenants(site)?;
        if !site.awaits_upgrade {
            all.start_newest_redis(site)?;
        }
        Ok(all)
    }

    fn start_plain(site: &Site, prefix: &str, mut random: Random) -> Result<Self> {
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

    /// Writers also call the mirror. It has to refuse them, except after a switchover.
    fn start_keys(&mut self, site: &Site) {
        for step in [keys::expire, keys::list, keys::read_stale] {
            self.spawn(site, ENTRIES, move |caller, prefix, _| step(caller, prefix));
        }
        self.spawn(site, MIRROR_NODES, |caller, prefix, _| keys::read_stale(caller, prefix));
        // No client may see a range of which a restore has written only a part.
        self.spawn(site, ENTRIES, |caller, _, _| match caller.random.percent(10) {
            true => bank::add_up(caller, RESTORED).map(drop),
            false => Ok(()),
        });
        // These stay with a node that is paused or cut off, where a deposed leader would answer them.
        for node in NODES {
            let (reader, mut writer) =
                (self.caller(site, node..node + 1), self.caller(site, HOSTS));
            self.spawn_with(reader.with_timeout_ms(50), move |reader, prefix, _| {
                keys::read_own_write(reader, &mut writer, prefix)
            });
        }
        for _ in 0..2 {
            for step in [keys::transact, keys::count, bank::transfer] {
                self.spawn(site, HOSTS, move |caller, prefix, _| step(caller, prefix));
            }
            let is_over = Arc::clone(&self.is_over);
            self.spawn(site, ENTRIES, move |caller, prefix, told| {
                told.watchers.resize_with(1, Watcher::default);
                told.watchers[0].follow(caller, prefix, |_| is_over.load(Ordering::Relaxed))
            });
        }
    }

    fn start_jobs(&mut self, site: &Site) -> Result<()> {
        jobs::configure(&mut site.caller(ENTRIES), &self.prefix)?;
        let has_conditions = !site.awaits_upgrade;
        self.spawn(site, HOSTS, move |caller, prefix, told| {
            jobs::administer(caller, prefix, has_conditions, &mut told.job_steps)
        });
        self.spawn(site, HOSTS, |caller, prefix, told| {
            jobs::produce(caller, prefix, &mut told.jobs)
        });
        for _ in 0..2 {
            self.spawn(site, HOSTS, |caller, prefix, told| {
                jobs::consume(caller, prefix, &mut told.job_steps)
            });
        }
        Ok(())
    }

    fn start_redis(&mut self, site: &Site) -> Result<()> {
        let database = database_of(&self.prefix);
        let script = redis::load_script(&mut RedisCaller::new(database, 0)?)?;
        for node in [0, 2] {
            let script = script.clone();
            self.spawn_redis(site, (database, node), move |caller, editor, told| {
                redis::edit(caller, editor, &script, &mut told.redis)
            })?;
            self.spawn_redis(site, (database, node + 1), |caller, taker, told| {
                redis::take(caller, taker, &mut told.redis)
            })?;
        }
        let is_over = Arc::clone(&self.is_over);
        self.spawn_redis(site, (database, 4), move |caller, subscriber, told| {
            let is_over = || is_over.load(Ordering::Relaxed);
            redis::subscribe(caller, subscriber, database, &mut told.redis, is_over)
        })
    }

    /// Starts the clients of functions, tracking and expiring fields.
    fn start_newest_redis(&mut self, site: &Site) -> Result<()> {
        let (database, functions) = (database_of(&self.prefix), Functions::default());
        let (mut caller, mut redis) = (self.caller(site, HOSTS), RedisCaller::new(database, 0)?);
        wait_until("a library", TIMEOUT, || functions.load(&mut caller, &mut redis))?;
        for (place, loads_percent) in [((database, 1), 2), ((SHARED_DATABASE, 3), 0)] {
            let functions = functions.clone();
            self.spawn_redis(site, place, move |caller, redis, _| {
                match caller.random.percent(loads_percent) {
                    true => functions.load(caller, redis).map(drop),
                    false => functions.call(caller, redis),
                }
            })?;
        }
        let mut cacher = Cacher::new(RedisCaller::new(database, 2)?);
        self.spawn_redis(site, (database, 0), move |caller, redis, _| cacher.step(caller, redis))?;
        let mut fields = Fields::default();
        self.spawn_redis(site, (database, 4), move |caller, redis, _| fields.step(caller, redis))
    }

    fn start_group(&mut self, site: &Site) -> Result<()> {
        let database = database_of(&self.prefix);
        groups::create(&mut RedisCaller::new(database, 0)?)?;
        self.spawn_redis(site, (database, 1), |caller, producer, told| {
            groups::add(caller, producer, &mut told.group)
        })?;
        [2, 3].into_iter().try_for_each(|node| {
            self.spawn_redis(site, (database, node), |caller, consumer, told| {
                groups::consume(caller, consumer, &mut told.group)
            })
        })
    }

    fn start_tenants(&mut self, site: &Site) -> Result<()> {
        QUOTAS.into_iter().try_for_each(|quota| {
            quota.set(site)?;
            self.spawn_redis(site, (tenants::DATABASE, 0), move |caller, redis, told| {
                told.tenants.resize_with(1, || Tenant::new(quota));
                told.tenants[0].step(caller, redis)
            })
        })
    }

    /// Starts a Redis client of a database. Its first connection goes to `node`.
    fn spawn_redis(
        &mut self,
        site: &Site,
        (database, node): (u64, usize),
        mut step: impl FnMut(&mut Caller, &mut RedisCaller, &mut Told) -> Result<()> + Send + 'static,
    ) -> Result<()> {
        let mut redis = RedisCaller::new(database, node)?;
        self.spawn(site, HOSTS, move |caller, _, told| {
            step(caller, &mut redis, told)?;
            told.redis.closures.append(&mut redis.closures);
            Ok(())
        });
        Ok(())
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
        step: impl FnMut(&mut Caller, &str, &mut Told) -> Result<()> + Send + 'static,
    ) {
        let caller = self.caller(site, hosts);
        self.spawn_with(caller, step);
    }

    fn spawn_with(
        &mut self,
        mut caller: Caller,
        mut step: impl FnMut(&mut Caller, &str, &mut Told) -> Result<()> + Send + 'static,
    ) {
        let mut told = Told::default();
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
            all.jobs.extend(told.jobs);
            all.job_steps.extend(told.job_steps);
            all.redis.append(told.redis);
            all.group.append(told.group);
            all.tenants.extend(told.tenants);
        }
        self.recorder.stop_load(self.load)?;
        all.history.extend(self.recorder.history());
        Ok(all)
    }
}
