//! Runs producers and consumers against one queue, each on its own thread.
//!
//! A job's value is the time at which its append was due, in microseconds since the start. A job counts when its acknowledgement is confirmed.

use std::sync::{Condvar, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use ringfort_testkit::retry;

use super::{CLAIM_WAIT, Connection};

const WARM_UP: Duration = Duration::from_secs(1);
const CREATE_TIMEOUT: Duration = Duration::from_secs(60);
const JOB_BYTES: usize = 100;
/// The producers wait while the queue has so many unfinished batches for each consumer. Otherwise the producers of one system could
/// take the processor from its consumers.
const BATCHES_AHEAD: u64 = 4;

#[derive(Clone, Copy, Debug)]
pub(super) struct Workload {
    /// The number of producers, and also of consumers.
    pub(super) connections: u64,
    pub(super) batch: u64,
    /// Appends a second, at fixed times. With `None`, each producer appends as fast as the consumers allow.
    pub(super) rate: Option<u64>,
    pub(super) length: Duration,
}

/// The throughput, and the delay from the append of a job until a consumer has the job.
#[derive(Clone, Copy, Debug)]
pub(super) struct Measured {
    pub(super) jobs_per_second: f64,
    pub(super) p50_ms: f64,
    pub(super) p99_ms: f64,
}

type Connect = fn(u16) -> anyhow::Result<Box<dyn Connection>>;

/// The connections are distributed over `ports`.
pub(super) fn run(workload: Workload, ports: &[u16], connect: Connect) -> anyhow::Result<Measured> {
    retry("the creation of the queue", CREATE_TIMEOUT, || connect(ports[0])?.create())?;
    let connect_all = || -> anyhow::Result<Vec<_>> {
        (0..workload.connections)
            .zip(ports.iter().cycle())
            .map(|(_, port)| connect(*port))
            .collect()
    };
    let (producers, consumers) = (connect_all()?, connect_all()?);
    let (unfinished, finishing) = Default::default();
    let run = &Run { workload, began: Instant::now(), unfinished, finishing };
    let mut delays = Vec::new();
    thread::scope(|scope| {
        let producers = Vec::from_iter((0..).zip(producers).map(|(number, mut connection)| {
            scope.spawn(move || run.produce(number, &mut *connection).map(|()| Vec::new()))
        }));
        let consumers = consumers.into_iter();
        let consumers = Vec::from_iter(
            consumers.map(|mut connection| scope.spawn(move || run.consume(&mut *connection))),
        );
        producers.into_iter().chain(consumers).try_for_each(|thread| {
            delays.append(&mut thread.join().ok().context("a thread has panicked")??);
            anyhow::Ok(())
        })
    })?;
    ensure!(!delays.is_empty(), "no job was finished");
    delays.sort_unstable();
    let percentile = |percent: usize| delays[delays.len() * percent / 100].as_secs_f64() * 1e3;
    Ok(Measured {
        jobs_per_second: delays.len() as f64 / workload.length.as_secs_f64(),
        p50_ms: percentile(50),
        p99_ms: percentile(99),
    })
}

struct Run {
    workload: Workload,
    began: Instant,
    /// The number of jobs whose append has begun, and that are not acknowledged.
    unfinished: Mutex<u64>,
    finishing: Condvar,
}

impl Run {
    fn is_over(&self) -> bool {
        self.began.elapsed() >= WARM_UP + self.workload.length
    }

    fn produce(&self, number: u64, connection: &mut dyn Connection) -> anyhow::Result<()> {
        let Workload { connections, batch, rate, .. } = self.workload;
        let mut turn = number;
        while !self.is_over() {
            let due = match rate {
                // A late append counts from the time at which it was due, so that a stall shows in the delays.
                Some(rate) => Duration::from_micros(turn * 1_000_000 / rate),
                None if self.await_consumers() => self.began.elapsed(),
                None => continue,
            };
            thread::sleep(due.saturating_sub(self.began.elapsed()));
            let value = format!("{:0JOB_BYTES$}", due.as_micros());
            connection.append(&vec![value; usize::try_from(batch)?])?;
            turn += connections;
        }
        Ok(())
    }

    /// Waits until another batch may be appended, and counts its jobs. Returns false if that takes long.
    fn await_consumers(&self) -> bool {
        let Workload { connections, batch, .. } = self.workload;
        let unfinished = self.unfinished.lock().unwrap_or_else(PoisonError::into_inner);
        let is_full = |unfinished: &mut u64| *unfinished >= BATCHES_AHEAD * connections * batch;
        let waited = self.finishing.wait_timeout_while(unfinished, CLAIM_WAIT, is_full);
        let (mut unfinished, waited) = waited.unwrap_or_else(PoisonError::into_inner);
        *unfinished += if waited.timed_out() { 0 } else { batch };
        !waited.timed_out()
    }

    /// Returns the delay of each job that was finished during the measurement.
    fn consume(&self, connection: &mut dyn Connection) -> anyhow::Result<Vec<Duration>> {
        let mut delays = Vec::new();
        while !self.is_over() {
            let (jobs, received) = (connection.claim(self.workload.batch)?, self.began.elapsed());
            if jobs.is_empty() {
                continue;
            }
            connection.acknowledge(&jobs)?;
            if self.began.elapsed() >= WARM_UP && !self.is_over() {
                for job in &jobs {
                    delays.push(received.saturating_sub(Duration::from_micros(job.value.parse()?)));
                }
            }
            let mut unfinished = self.unfinished.lock().unwrap_or_else(PoisonError::into_inner);
            *unfinished = unfinished.saturating_sub(jobs.len() as u64);
            self.finishing.notify_one();
        }
        Ok(delays)
    }
}
