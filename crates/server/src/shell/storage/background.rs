//! The background thread: executes disk operations outside the log, one after the other. Writes wait for this thread only while a jump of
//! the clocks is saved.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;

use ringfort_disk::{Disk, DiskCompletion, DiskRequest};

use crate::fatal;
use crate::shell::storage::disk::FileDisk;
use crate::shell::storage::disk_work::Stopwatch;

/// An operation, and the function to call with its result.
pub(crate) struct Job {
    pub(crate) request: DiskRequest,
    pub(crate) done: Box<dyn FnOnce(DiskCompletion) + Send>,
}

/// Starts the thread. It ends when every sender is gone.
pub(crate) fn start(
    disk: FileDisk,
    stopwatch: Stopwatch,
) -> std::io::Result<(Sender<Job>, JoinHandle<()>)> {
    let (sender, receiver) = channel();
    let thread = std::thread::Builder::new()
        .name("background".into())
        .spawn(move || fatal::guard(|| run(disk, &receiver, &stopwatch)))?;
    Ok((sender, thread))
}

fn run(mut disk: FileDisk, jobs: &Receiver<Job>, stopwatch: &Stopwatch) {
    while let Ok(job) = jobs.recv() {
        let result = stopwatch.time(|| disk.execute(&job.request.operation));
        (job.done)(DiskCompletion { id: job.request.id, result });
    }
}
