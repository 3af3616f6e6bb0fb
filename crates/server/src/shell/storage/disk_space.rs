//! The free space of the disk, as the log, `/readyz`, `/v1/cluster` and metrics report it.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use ringfort_disk::{DiskError, DiskErrorKind};
use ringfort_listener::clock;
use ringfort_node::host::Headroom;
use ringfort_node::{Fullness, FullnessMonitor, Space};
use ringfort_request::ReadyCheck;

use super::disk::{self, DiskBytes};
use crate::shell::storage::failed_measurement::FailedMeasurement;

/// Advice for a full disk.
const HELP: &str = "free space there, enlarge the disk, or delete keys; puts are then accepted again without a restart";

/// Advice if the log gets no segment for another reason.
const HELP_OTHERWISE: &str = "remove the cause; puts are then accepted again without a restart";

/// The state of the data directory's disk, from measurements of the workers and events of the log.
#[derive(Debug)]
pub(crate) struct DiskSpace {
    data_dir: PathBuf,
    pub(crate) failure: FailedMeasurement,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    monitor: FullnessMonitor,
    figures: DiskFigures,
    /// Why the log gets no segment.
    why: Option<DiskError>,
}

/// Why the log gets no segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogShortage {
    /// The disk or a quota is full.
    Space,
    /// Less data would not help.
    Other,
}

/// The last measurement of a worker.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DiskFigures {
    /// Bytes that are free. `None`: there was no measurement yet, or it has failed.
    pub(crate) free: Option<u64>,
    /// Those of them that puts leave free.
    pub(crate) reserve: u64,
    /// Puts are refused.
    pub(crate) is_full: bool,
}

impl DiskSpace {
    pub(crate) fn new(data_dir: &Path, workers: usize) -> Self {
        let (monitor, figures) = (FullnessMonitor::new(workers), DiskFigures::default());
        let state = Mutex::new(State { monitor, figures, why: None });
        let failure = FailedMeasurement::of("the free space of the data directory");
        Self { data_dir: data_dir.to_owned(), failure, state }
    }

    /// Measures the free bytes and the size of the disk. Both are [`Space::UNKNOWN`] if that fails.
    pub(crate) fn measure(&self) -> DiskBytes {
        let measured = self.failure.note(disk::space(&self.data_dir));
        measured.unwrap_or(DiskBytes { free: Space::UNKNOWN, total: Space::UNKNOWN })
    }

    /// Takes the measurement of a worker, and whether it refuses puts.
    pub(crate) fn handle_worker(&self, worker: usize, space: &Space, is_full: bool) {
        let mut state = self.state();
        (state.figures.free, state.figures.reserve) = (space.measured_free(), space.reserve());
        let change = state.monitor.handle_worker(clock::now(), worker, is_full);
        self.log_change(&state, change);
    }

    /// Takes how far the log can be written, and why not further.
    pub(crate) fn handle_headroom(&self, headroom: Headroom, why: Option<&DiskError>) {
        let mut state = self.state();
        state.why = why.cloned();
        let change = state.monitor.handle_headroom(clock::now(), headroom);
        self.log_change(&state, change);
    }

    /// Whether puts are refused.
    pub(crate) fn is_full(&self) -> bool {
        self.state().monitor.reported() != Fullness::HasSpace
    }

    /// Why the log gets no segment; `None` if it does.
    pub(crate) fn log_shortage(&self) -> Option<LogShortage> {
        let state = self.state();
        let shortage = if state.is_out_of_room() { LogShortage::Space } else { LogShortage::Other };
        state.why.is_some().then_some(shortage)
    }

    /// For metrics.
    pub(crate) fn figures(&self) -> DiskFigures {
        DiskFigures { is_full: self.is_full(), ..self.state().figures }
    }

    /// For `/readyz`. It takes no node out of service.
    pub(crate) fn check(&self) -> ReadyCheck {
        let state = self.state();
        let (ok, detail) = match state.monitor.reported() {
            Fullness::HasSpace => match self.failure.warning() {
                Some(warning) => (false, warning),
                None => (true, "the disk has space for puts".to_owned()),
            },
            full => (false, format!("{}: {}; {}", refused(full), state.cause(), state.help())),
        };
        ReadyCheck { name: ReadyCheck::DISK, ok, detail }
    }

    fn log_change(&self, state: &State, change: Option<Fullness>) {
        match change {
            None => {}
            Some(Fullness::HasSpace) => {
                tracing::info!("the disk has free space again: puts are accepted");
            }
            Some(full) => {
                let (what, cause, help) = (refused(full), state.cause(), state.help());
                let is = if state.is_out_of_room() { "is full" } else { "takes no more" };
                let dir = self.data_dir.display();
                tracing::warn!("the disk of {dir} {is}, {what}: {cause}; {help}");
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Changed by single assignments: valid even after a panic.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn is_out_of_room(&self) -> bool {
        self.why.as_ref().is_none_or(|why| why.kind == DiskErrorKind::Full)
    }

    fn help(&self) -> &'static str {
        if self.is_out_of_room() { HELP } else { HELP_OTHERWISE }
    }

    fn cause(&self) -> String {
        match (&self.why, self.figures.free) {
            (Some(why), _) => format!("the log cannot get another segment ({why})"),
            (None, None) => "the free space is unknown".to_owned(),
            (None, Some(free)) => {
                let (free, reserve) = (free >> 20, self.figures.reserve >> 20);
                format!(
                    "{free} MiB are free, and {reserve} MiB are kept for the log and for snapshots"
                )
            }
        }
    }
}

fn refused(full: Fullness) -> &'static str {
    match full {
        Fullness::HasSpace => "nothing is refused",
        Fullness::NoPuts => "puts that need this disk are refused, reads and deletes go on",
        Fullness::Nothing => "puts and deletes that need this disk are refused",
    }
}

#[cfg(test)]
mod tests {
    use ringfort_disk::DiskOperation;

    use super::*;

    #[test]
    fn a_disk_that_cannot_be_measured_is_neither_full_nor_fine() {
        let home = tempfile::tempdir().unwrap();
        let disk = DiskSpace::new(&home.path().join("data"), 1);
        let measure = || {
            let DiskBytes { free, total } = disk.measure();
            let space = Space { free, total, segment: 1 << 20, for_flushes: 0, workers: 1 };
            disk.handle_worker(0, &space, space.growth_max() == 0);
            (disk.figures().free.is_some(), disk.is_full(), disk.check().ok)
        };
        assert_eq!(measure(), (false, false, false));
        assert!(disk.check().detail.contains("cannot be measured (No such file"));
        std::fs::create_dir(home.path().join("data")).unwrap();
        assert_eq!(measure(), (true, false, true));
    }

    #[test]
    fn a_full_disk_is_a_check_that_says_what_to_do() {
        let disk = DiskSpace::new(Path::new("data"), 1);
        let mut space = Space {
            free: 10 << 30,
            total: 20 << 30,
            segment: 64 << 20,
            for_flushes: 0,
            workers: 1,
        };
        disk.handle_worker(0, &space, false);
        assert!(disk.check().ok && !disk.figures().is_full);
        space.free = 300 << 20;
        disk.handle_worker(0, &space, true);
        let check = disk.check();
        assert!(!check.ok && !check.decides() && disk.is_full());
        let said = "puts that need this disk are refused, reads and deletes go on: 300 MiB are free, and 256 MiB are kept";
        assert!(check.detail.starts_with(said), "{}", check.detail);
        let error = DiskOperation::List.error(DiskErrorKind::Full, "no space left on device");
        disk.handle_headroom(Headroom::Exhausted, Some(&error));
        let detail = disk.check().detail;
        assert!(detail.starts_with("puts and deletes that need"), "{detail}");
        assert!(detail.contains("no space left on device") && detail.ends_with(HELP), "{detail}");
        let error = DiskOperation::List.error(DiskErrorKind::Other, "too many open files");
        disk.handle_headroom(Headroom::Exhausted, Some(&error));
        let detail = disk.check().detail;
        assert!(detail.ends_with(HELP_OTHERWISE), "{detail}");
    }
}
