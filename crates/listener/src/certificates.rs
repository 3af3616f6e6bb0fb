//! The certificates of a process: their reload while it runs, their expiry, and warnings about them.
//!
//! The files for clients and those for other nodes are two sets. A set that is refused does not hold back the other one.

use std::fmt::Display;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ringfort_tls::{Findings, Reloadable, SettingError};

use crate::panics;

/// A change is in use after at most two of these.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A handle to the certificates of a process. Its start fills it as soon as they are read, so that a node that still waits for
/// its cluster can reload them too. Clones share the certificates. A handle serves one start.
#[derive(Clone, Default)]
pub struct Certificates {
    sets: Arc<Mutex<Vec<Arc<dyn Set>>>>,
}

/// The thread that monitors the files ends when this is dropped.
pub struct CertificateMonitor {
    _alive: SyncSender<()>,
}

impl Certificates {
    /// Reads all files again, and logs the outcome with this cause. A set that cannot be used leaves the earlier one in use.
    pub fn reload(&self, cause: &str) {
        self.sets().iter().for_each(|set| set.reload(cause));
    }

    /// Follows a set of files from now on. A set without a name is not reported: its files are also a part of another set.
    pub fn add<T, E>(
        &self,
        name: Option<&'static str>,
        files: Arc<Reloadable<T, E>>,
        findings: fn(&T) -> &Findings,
    ) where
        T: Send + Sync + 'static,
        E: From<SettingError> + Display + 'static,
    {
        let set = Arc::new(Files { name, files, findings });
        self.sets.lock().unwrap_or_else(PoisonError::into_inner).push(set);
    }

    /// Starts a thread that reloads changed files and logs warnings about them.
    pub fn monitor(&self) -> std::io::Result<CertificateMonitor> {
        let (alive, dropped) = sync_channel(0);
        let certificates = self.clone();
        let monitor = move || {
            let mut logged = Vec::new();
            while dropped.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                certificates.sets().iter().for_each(|set| set.poll());
                let warnings = certificates.findings().present_warnings();
                for warning in warnings.iter().filter(|warning| !logged.contains(*warning)) {
                    tracing::warn!("{warning}");
                }
                logged = warnings;
            }
        };
        std::thread::Builder::new().name("certificates".into()).spawn(|| panics::guard(monitor))?;
        Ok(CertificateMonitor { _alive: alive })
    }

    /// What is known about the files in use.
    pub fn findings(&self) -> Findings {
        let mut all = Findings::default();
        self.sets().iter().for_each(|set| all.merge(set.findings()));
        all
    }

    /// What the operator should know: changes that were refused, content that is doubtful, and files that expire soon.
    pub fn warnings(&self) -> Vec<String> {
        let refused = self.sets().into_iter().filter_map(|set| set.failure());
        let refused = refused.map(|why| format!("the certificates in use are kept: {why}"));
        refused.chain(self.findings().present_warnings()).collect()
    }

    /// Those of the [warnings](Self::warnings) whose file has expired.
    pub fn expired(&self) -> Vec<String> {
        self.findings().expired()
    }

    /// A copy, so that no lock is held while files are read.
    fn sets(&self) -> Vec<Arc<dyn Set>> {
        self.sets.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Files that are replaced together, whatever is made of them.
trait Set: Send + Sync {
    fn reload(&self, cause: &str);
    fn poll(&self);
    fn failure(&self) -> Option<String>;
    fn findings(&self) -> Findings;
}

struct Files<T, E> {
    name: Option<&'static str>,
    files: Arc<Reloadable<T, E>>,
    findings: fn(&T) -> &Findings,
}

impl<T: Send + Sync, E: From<SettingError> + Display> Set for Files<T, E> {
    fn reload(&self, cause: &str) {
        report(cause, self.name, self.files.reload().map(|()| true));
    }

    fn poll(&self) {
        report("files have changed", self.name, self.files.poll());
    }

    fn failure(&self) -> Option<String> {
        self.name.and(self.files.failure())
    }

    fn findings(&self) -> Findings {
        self.name.map_or_default(|_| (self.findings)(&self.files.current()).clone())
    }
}

fn report(cause: &str, set: Option<&str>, replaced: Result<bool, impl Display>) {
    let Some(set) = set else { return };
    match replaced {
        Ok(false) => {}
        Ok(true) => tracing::info!(set, "{cause}: the certificates were read again"),
        Err(error) => tracing::warn!(set, "{cause}: the certificates in use are kept: {error}"),
    }
}
