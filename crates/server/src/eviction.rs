//! Runs the [`Evictor`] of a node with `storage.when_full = "evict"`: measures the room, gathers the keys of all workers, and hands the
//! choice back to them.

use std::rc::Rc;
use std::time::Duration;

use ringfort_node::{EvictionState, EvictionSurvey, Evictor, Holdings, Room, Space};
use ringfort_request::Refusal;
use ringfort_serving::clock;
use ringfort_types::{GroupId, Monotonic};

use crate::disk;
use crate::disk_space::LogShortage;
use crate::fatal;
use crate::host::{Host, NodeWorker};

/// Pause between two passes while there is much room.
const INTERVAL: Duration = Duration::from_millis(500);
/// The same while room is short, or may soon be.
const INTERVAL_NEAR: Duration = Duration::from_millis(100);
/// The same after a pass that could not choose enough keys at once.
const INTERVAL_BEHIND: Duration = Duration::from_millis(25);
/// The log says at most this often that keys are evicted.
const LOG_INTERVAL: Duration = Duration::from_secs(600);

/// Evicts until the server stops. A task of the first worker.
pub(crate) async fn run(host: Rc<Host>) {
    let mut task = Task { host, evictor: Evictor::default(), logged_at: None };
    // An error means that the workers have ended.
    while let Ok(pause) = task.pass().await {
        tokio::time::sleep(pause).await;
    }
}

struct Task {
    host: Rc<Host>,
    evictor: Evictor,
    logged_at: Option<Monotonic>,
}

impl Task {
    /// Returns the pause until the next pass.
    async fn pass(&mut self) -> Result<Duration, Refusal> {
        let now = clock::now();
        let surveys =
            self.on_all(move |worker| (worker.eviction_survey(now), worker.holdings())).await?;
        let mut survey = EvictionSurvey::default();
        surveys.iter().for_each(|(of_worker, _)| survey.add(*of_worker));
        let holdings: Vec<_> = surveys.into_iter().map(|(_, holdings)| holdings).collect();
        let rooms = self.measure(&survey, &holdings).filter(|_| !survey.awaits_upgrade);
        let Some((memory, disk)) = rooms else {
            let state = if survey.awaits_upgrade {
                EvictionState::AwaitsUpgrade
            } else {
                EvictionState::Off
            };
            self.on_all(move |worker| worker.set_eviction(state, false, u64::MAX)).await?;
            // A new cluster raises its feature level soon after its start.
            return Ok(if survey.awaits_upgrade { INTERVAL_NEAR } else { INTERVAL });
        };
        let need = fatal::guard(|| self.evictor.need(now, &survey, memory, disk));
        let candidates = match need {
            0 => Vec::new(),
            _ => self.on_all(move |worker| worker.eviction_candidates(now, need)).await?,
        };
        let listed: u64 = candidates.iter().flat_map(|of| &of.keys).map(|key| key.bytes).sum();
        let is_behind = listed < need && candidates.iter().any(|of| of.is_cut);
        let (chosen, state) = fatal::guard(|| self.evictor.choose(now, &survey, need, candidates));
        if !chosen.is_empty() {
            tracing::debug!(need, ?memory, ?disk, ?survey, "keys are evicted");
            self.log(now, if memory.is_short() { "memory" } else { "disk" });
        }
        let evictable = self.evictor.evictable(now, &survey, state);
        let workers = self.host.shared.workers.len();
        for number in 0..workers {
            let is_own = |group: &GroupId| {
                group.shard().is_some_and(|shard| shard.0 as usize % workers == number)
            };
            let own = chosen.iter().filter(|(group, _)| is_own(group));
            let own: Vec<_> = own.map(|(group, last)| (*group, last.clone())).collect();
            let execute = move |worker: &mut NodeWorker| {
                let put_max = memory.put_max.min(disk.put_max);
                worker.set_eviction(state, memory.is_short() || disk.is_short(), put_max);
                worker.set_evictable(evictable);
                own.into_iter().for_each(|(group, last)| worker.evict(group, last));
                if disk.is_short() {
                    worker.reclaim(survey.wanted > 0);
                }
            };
            self.host.on_worker(number, execute).await?;
        }
        Ok(match (is_behind, memory.is_near() || disk.is_near()) {
            (true, _) => INTERVAL_BEHIND,
            (false, true) => INTERVAL_NEAR,
            (false, false) => INTERVAL,
        })
    }

    /// The room in memory and on the disk. `None` if the disk has a fault that eviction does not mend; the workers report it.
    fn measure(&self, survey: &EvictionSurvey, holdings: &[Holdings]) -> Option<(Room, Room)> {
        let shared = &self.host.shared;
        let memory = shared.memory.measure(0, holdings.first()?.stored).memory;
        let (free, total) = disk::space(&shared.info.data_dir).ok()?;
        let free = match shared.disk_space.log_shortage() {
            None => free,
            // The free space does not show a quota.
            Some(LogShortage::Space) => 0,
            Some(LogShortage::Other) => return None,
        };
        let for_flushes = holdings.iter().map(Holdings::for_flushes).sum();
        let (segment, workers) = (shared.info.segment_bytes, holdings.len() as u64);
        let space = Space { free, total, segment, for_flushes, workers };
        let stored = holdings.iter().map(|of| of.stored).sum();
        Some((Room::of_memory(memory, survey), Room::of_disk(&space, stored, survey)))
    }

    async fn on_all<T: Send + 'static>(
        &self,
        used: impl FnOnce(&mut NodeWorker) -> T + Copy + Send + 'static,
    ) -> Result<Vec<T>, Refusal> {
        let mut all = Vec::new();
        for number in 0..self.host.shared.workers.len() {
            all.push(self.host.on_worker(number, used).await?);
        }
        Ok(all)
    }

    fn log(&mut self, now: Monotonic, what: &str) {
        if self.logged_at.is_none_or(|at| now.since(at) >= LOG_INTERVAL) {
            self.logged_at = Some(now);
            tracing::info!(
                "the {what} is almost full: keys with a time to live are evicted, as storage.when_full says"
            );
        }
    }
}
