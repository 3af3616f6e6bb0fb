//! The threads for the jobs of engines on disk: reads that clients wait for, flushes, and compactions. They do not wait for each other.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread::JoinHandle;

use ringfort_node::host::{Job, JobDone, JobLane};

use crate::fatal;
use crate::shell::storage::disk_work::{DiskThreads, Stopwatch, Stopwatches};

/// Reads at the same time. A disk answers several together hardly later than one.
const READ_THREADS: usize = 8;
/// Flushes at the same time.
const WRITE_THREADS: usize = 4;

/// A job, and the function to call with its result.
struct Queued {
    job: Job,
    done: Box<dyn FnOnce(JobDone) + Send>,
}

/// Passes jobs to the threads. They end when every clone is gone. The workers limit the length of the queues by the requests under way.
#[derive(Clone)]
pub(crate) struct EngineJobs {
    reads: Sender<Queued>,
    writes: Sender<Queued>,
    snapshots: Sender<Queued>,
    compactions: Sender<Queued>,
    pub(crate) watched: Arc<DiskThreads>,
    /// Gone when the last worker has ended. Then no result is needed, and the next start repeats the work.
    _in_use: Arc<()>,
}

impl EngineJobs {
    /// Starts the threads. Returns those to wait for at the end: a compaction may take long, and a process may end
    /// during one.
    pub(crate) fn start() -> std::io::Result<(Self, Vec<JoinHandle<()>>)> {
        let mut threads = Vec::new();
        let in_use = Arc::new(());
        let mut lane = |name: &str,
                        count: usize,
                        stopwatches: &Stopwatches|
         -> std::io::Result<Sender<Queued>> {
            let (sender, receiver) = channel();
            let receiver = Arc::new(Mutex::new(receiver));
            for _ in 0..count {
                let (receiver, in_use) = (Arc::clone(&receiver), Arc::downgrade(&in_use));
                let thread = std::thread::Builder::new().name(name.into());
                let stopwatch = stopwatches.add();
                threads.push(
                    thread.spawn(move || fatal::guard(|| run(&receiver, &in_use, &stopwatch)))?,
                );
            }
            Ok(sender)
        };
        // A snapshot or a compaction reads a whole store, so no duration proves that it hangs.
        let (watched, unwatched) = (DiskThreads::default(), Stopwatches::default());
        let jobs = Self {
            reads: lane("engine-read", READ_THREADS, &watched.reads)?,
            writes: lane("engine-write", WRITE_THREADS, &watched.flushes)?,
            snapshots: lane("engine-snapshot", 1, &unwatched)?,
            compactions: lane("compaction", 1, &unwatched)?,
            watched: Arc::new(watched),
            _in_use: in_use,
        };
        threads.pop();
        Ok((jobs, threads))
    }

    /// Runs a job, and then calls `done` on its thread.
    pub(crate) fn run(&self, job: Job, done: impl FnOnce(JobDone) + Send + 'static) {
        let lane = match job.lane() {
            JobLane::Read => &self.reads,
            JobLane::Write => &self.writes,
            JobLane::Snapshot => &self.snapshots,
            JobLane::Compaction => &self.compactions,
        };
        // The threads end after the workers.
        drop(lane.send(Queued { job, done: Box::new(done) }));
    }
}

fn run(jobs: &Mutex<Receiver<Queued>>, in_use: &Weak<()>, stopwatch: &Stopwatch) {
    loop {
        let next = jobs.lock().unwrap_or_else(PoisonError::into_inner).recv();
        let Ok(Queued { job, done }) = next else { return };
        if in_use.strong_count() > 0 {
            done(stopwatch.time(|| job.run()));
        }
    }
}
