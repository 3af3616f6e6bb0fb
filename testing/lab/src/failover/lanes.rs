//! Lanes of writers. Each lane writes one key repeatedly, through all nodes.
//!
//! A lane starts a write in every interval, on one of its connections, even if earlier writes have not finished. If a write fails or times
//! out, its connection continues with the next node. So a lane detects within milliseconds that its key can be written again.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ringfort_testkit::http::{HttpClient, Request};

/// The number of connections of a lane, which take turns.
const CONNECTIONS: u32 = 8;
/// The timeout of a write.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(200);

/// The request of a write.
#[derive(Clone, Debug)]
pub(super) struct Write {
    pub(super) method: &'static str,
    pub(super) target: String,
    pub(super) headers: &'static [(&'static str, &'static str)],
    pub(super) body: String,
}

/// The times at which writes of one key succeeded, in microseconds since the start of the lanes. They are almost sorted.
type Successes = Arc<Mutex<Vec<u64>>>;

/// All lanes. They stop when this is dropped.
#[derive(Debug)]
pub(super) struct Lanes {
    begun: Instant,
    stop: Arc<AtomicBool>,
    successes: Vec<Successes>,
    threads: Vec<JoinHandle<()>>,
}

impl Lanes {
    /// Starts a lane for each write.
    pub(super) fn start(
        writes: &[Write],
        ports: &[u16],
        interval: Duration,
    ) -> anyhow::Result<Self> {
        let (begun, stop) = (Instant::now(), Arc::new(AtomicBool::new(false)));
        let mut lanes = Self { begun, stop, successes: Vec::new(), threads: Vec::new() };
        for (lane, write) in (0_u32..).zip(writes) {
            let successes = Successes::default();
            lanes.successes.push(Arc::clone(&successes));
            for number in 0..CONNECTIONS {
                let connection = Connection {
                    write: write.clone(),
                    ports: ports.to_vec(),
                    at: (lane + number) as usize % ports.len(),
                    client: None,
                };
                // The writes of all lanes are distributed over the interval.
                let spread = interval * lane / u32::try_from(writes.len()).unwrap_or(1).max(1);
                let first = begun + interval * number + spread;
                let (stop, successes) = (Arc::clone(&lanes.stop), Arc::clone(&successes));
                let work = move || {
                    connection.work(begun, first, interval * CONNECTIONS, &stop, &successes);
                };
                let thread = std::thread::Builder::new().stack_size(128 << 10).spawn(work)?;
                lanes.threads.push(thread);
            }
        }
        Ok(lanes)
    }

    /// The time in microseconds since the start of the lanes.
    pub(super) fn now_us(&self) -> u64 {
        micros(self.begun)
    }

    /// Whether all lanes have succeeded since a time.
    pub(super) fn all_succeeded_since(&self, since_us: u64) -> bool {
        self.successes.iter().all(|lane| {
            let lane = lane.lock().unwrap_or_else(PoisonError::into_inner);
            lane.iter().rev().take(CONNECTIONS as usize * 2).any(|at| *at >= since_us)
        })
    }

    /// Removes and returns the successes of each lane, sorted.
    pub(super) fn take(&self) -> Vec<Vec<u64>> {
        let take = |lane: &Successes| {
            let mut lane = lane.lock().unwrap_or_else(PoisonError::into_inner);
            let mut taken = std::mem::take(&mut *lane);
            taken.sort_unstable();
            taken
        };
        self.successes.iter().map(take).collect()
    }
}

impl Drop for Lanes {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                eprintln!("a lane panicked");
            }
        }
    }
}

fn micros(begun: Instant) -> u64 {
    u64::try_from(begun.elapsed().as_micros()).unwrap_or(u64::MAX)
}

struct Connection {
    write: Write,
    ports: Vec<u16>,
    at: usize,
    client: Option<HttpClient>,
}

impl Connection {
    fn work(
        mut self,
        begun: Instant,
        mut due: Instant,
        period: Duration,
        stop: &AtomicBool,
        successes: &Mutex<Vec<u64>>,
    ) {
        while !stop.load(Ordering::Relaxed) {
            let now = Instant::now();
            if due > now {
                std::thread::sleep(due - now);
            }
            // Writes that were due while this connection waited for a response are skipped.
            due = (due + period).max(Instant::now());
            if self.write_once() {
                successes.lock().unwrap_or_else(PoisonError::into_inner).push(micros(begun));
            } else {
                self.client = None;
                self.at = (self.at + 1) % self.ports.len();
            }
        }
    }

    /// Returns whether the write has succeeded.
    fn write_once(&mut self) -> bool {
        let port = self.ports[self.at];
        let client =
            self.client.get_or_insert_with(|| HttpClient::new(port).with_timeout(ANSWER_TIMEOUT));
        let Write { method, target, headers, body } = &self.write;
        let answer = client.send(&Request { method, target, headers, body: body.as_bytes() });
        answer.is_ok_and(|answer| answer.status == 200)
    }
}
