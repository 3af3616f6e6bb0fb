//! Work with the target of the backups, on a thread of its own. A target that hangs then stops nothing else.

use std::sync::Arc;
use std::time::Duration;

use ringfort_backup::Error;
use tokio::sync::oneshot;

/// How long work that is stopped may take to remove its incomplete file.
const STOP_TIME: Duration = Duration::from_secs(2);

/// Counts the threads that have not ended.
#[derive(Default)]
pub(super) struct Threads(Arc<()>);

/// The work is told to stop when this value is dropped.
pub(super) struct Thread<T> {
    keep_going: oneshot::Sender<()>,
    result: oneshot::Receiver<Result<T, String>>,
}

impl Threads {
    pub(super) fn count(&self) -> usize {
        Arc::strong_count(&self.0) - 1
    }

    /// Starts `work`, which gets a future that ends when the work has to stop.
    pub(super) fn spawn<T: Send + 'static>(
        &self,
        work: impl AsyncFnOnce(oneshot::Receiver<()>) -> Result<T, Error> + Send + 'static,
    ) -> Thread<T> {
        let ((keep_going, stopped), (done, result)) = (oneshot::channel(), oneshot::channel());
        let counted = Arc::clone(&self.0);
        let run = move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            // The result has no receiver after a stop.
            drop(done.send(match &runtime {
                Ok(runtime) => runtime.block_on(work(stopped)).map_err(|error| error.to_string()),
                Err(error) => Err(format!("the runtime of the backup cannot be started: {error}")),
            }));
            // The runtime waits for its accesses to files, so the thread counts as long as any of them hangs.
            drop((runtime, counted));
        };
        if let Err(error) = std::thread::Builder::new().name("backup".into()).spawn(run) {
            tracing::error!("the thread of a backup cannot be started: {error}");
        }
        Thread { keep_going, result }
    }
}

impl<T> Thread<T> {
    /// Returns the result once the work has ended. It must not be asked for again.
    pub(super) fn result(&mut self) -> Option<Result<T, String>> {
        match self.result.try_recv() {
            Ok(result) => Some(result),
            Err(oneshot::error::TryRecvError::Empty) => None,
            Err(oneshot::error::TryRecvError::Closed) => {
                Some(Err("the thread of the backup has ended unexpectedly: see the log".into()))
            }
        }
    }

    pub(super) async fn stop(self) {
        drop(self.keep_going);
        if !self.result.is_terminated()
            && tokio::time::timeout(STOP_TIME, self.result).await.is_err()
        {
            tracing::warn!("a backup was stopped, and may leave an incomplete file");
        }
    }
}
