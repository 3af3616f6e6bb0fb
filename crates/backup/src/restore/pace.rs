//! Keeps a restore from outrunning the cluster's mirror (`docs/rfd/0052-one-primary-and-true-lags.md`).
//!
//! The mirror reads each shard's history, which has a limited size. So each shard has a *window*: the bytes that the restore may have
//! written and the mirror has not applied. A load that does not fit into the window waits.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ringfort_request::{MirrorProgressRead, MirrorRead};

use crate::calls::Calls;
use crate::{Error, Event, Observer};

/// A window is this fraction of the history. The rest is for the writes of clients, and for a history that shrinks as others grow.
const HISTORY_PER_WINDOW: u64 = 3;
const BATCH_BYTES_MIN: u64 = 4 << 10;
const ASK_EVERY: Duration = Duration::from_millis(100);
/// How long a load waits for a mirror that does not answer, or reports a problem.
const FAILING_WAIT_MAX: Duration = Duration::from_secs(30);
/// How long a load waits for any other mirror. A mirror advances only by whole cuts, which take long on a slow link.
const WORKING_WAIT_MAX: Duration = Duration::from_secs(300);

#[derive(Default)]
struct Window {
    bytes_max: u64,
    /// The loads that the mirror may lack: the position of the history after each load, and the load's size.
    loads: VecDeque<(u64, u64)>,
}

impl Window {
    fn fits(&self, bytes: u64) -> bool {
        let used: u64 = self.loads.iter().map(|(_, bytes)| bytes).sum();
        used == 0 || used + bytes <= self.bytes_max
    }
}

pub(super) struct Pace<'a> {
    calls: Calls<'a>,
    observer: Observer<'a>,
    /// The size of a load that fits into every window.
    pub(super) batch_bytes_max: u64,
    awaits_mirror: Cell<bool>,
    windows: RefCell<BTreeMap<u32, Window>>,
}

impl<'a> Pace<'a> {
    pub(super) async fn new(calls: Calls<'a>, observer: Observer<'a>) -> Result<Self, Error> {
        let first = calls.call(0, MirrorRead::default()).await?;
        // A cluster without a record has never had a mirror.
        let awaits_mirror = first.record.epoch > 0
            // A failure that lasts is reported when the first load has to wait.
            && calls.call(0, MirrorProgressRead {}).await.ok().is_none_or(|it| it.has_mirror);
        let window = (first.history_share_bytes / HISTORY_PER_WINDOW).max(BATCH_BYTES_MIN);
        Ok(Self {
            calls,
            observer,
            batch_bytes_max: if awaits_mirror { window } else { u64::MAX },
            awaits_mirror: awaits_mirror.into(),
            windows: RefCell::default(),
        })
    }

    /// Waits until a load fits into the window of its shard, or the mirror has made no progress for too long.
    pub(super) async fn admit(&self, shard: u32, bytes: u64) {
        let host = self.calls.host;
        let fits = || self.windows.borrow().get(&shard).is_none_or(|window| window.fits(bytes));
        let (mut position, mut advanced) = (0, host.now());
        while self.awaits_mirror.get() && !fits() {
            let mirror = match self.calls.call(shard, MirrorProgressRead {}).await {
                Ok(mirror) if mirror.has_mirror => mirror,
                Ok(_) => return self.awaits_mirror.set(false),
                Err(error) => return self.stop_waiting(&error.to_string()),
            };
            let wait_max =
                if mirror.problem.is_some() { FAILING_WAIT_MAX } else { WORKING_WAIT_MAX };
            if mirror.position > position {
                (position, advanced) = (mirror.position, host.now());
                let mut windows = self.windows.borrow_mut();
                windows.entry(shard).or_default().loads.retain(|(end, _)| *end > position);
            } else if mirror.is_halted || host.now().since(advanced) >= wait_max {
                self.stop_waiting(mirror.problem.as_deref().unwrap_or("it completes no cut"));
            } else {
                host.sleep(ASK_EVERY).await;
            }
        }
    }

    /// Counts a load that its shard has applied.
    pub(super) async fn handle_loaded(&self, shard: u32, bytes: u64) -> Result<(), Error> {
        if self.awaits_mirror.get() {
            let state = self.calls.call(shard, MirrorRead::default()).await?;
            let mut windows = self.windows.borrow_mut();
            let window = windows.entry(shard).or_default();
            // A shard that records more than the others may keep more than its share.
            window.bytes_max =
                state.history_share_bytes.max(state.history_safe_bytes) / HISTORY_PER_WINDOW;
            // A shard that records nothing has nothing to wait for.
            window.loads.extend((state.history_end > 0).then_some((state.history_end, bytes)));
        }
        Ok(())
    }

    fn stop_waiting(&self, why: &str) {
        if self.awaits_mirror.replace(false) {
            (self.observer)(Event::Warning(format!(
                "the mirror makes no progress ({why}), so the restore no longer waits for it. The mirror may become broken: run `ringfort mirror status` there after the restore"
            )));
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use prost::Message;
    use ringfort_request::{
        BackupCall, BackupStep, Description, Intent, MirrorAnswer, MirrorProgress, StoredRecord,
    };
    use tokio::time::Instant;

    use super::*;
    use crate::{Cluster, Reply, SystemHost};

    /// One shard whose window takes two loads of 100 bytes. Each load takes one position.
    struct Primary<F> {
        end: Cell<u64>,
        mirror: F,
    }

    impl<F: Fn() -> MirrorProgress> Cluster for Primary<F> {
        fn call(&self, body: Bytes) -> Reply<'_> {
            let answer = match BackupCall::decode(body).unwrap().step.unwrap() {
                BackupStep::Mirror(_) => MirrorAnswer {
                    record: StoredRecord { epoch: 1, ..StoredRecord::default() },
                    history_end: self.end.replace(self.end.get() + 1),
                    history_share_bytes: 600,
                    ..MirrorAnswer::default()
                }
                .encode_to_vec(),
                BackupStep::MirrorProgress(_) => (self.mirror)().encode_to_vec(),
                _ => Description { shards: 1, feature_level: 7, ..Description::default() }
                    .encode_to_vec(),
            };
            Box::pin(std::future::ready(Ok(answer.into())))
        }
    }

    /// Makes ten loads beside a mirror whose state depends on the second. Returns the seconds and the number of warnings.
    async fn restore(mirror: impl Fn(u64) -> MirrorProgress) -> (u64, u32) {
        let (began, warnings) = (Instant::now(), Cell::new(0));
        let mirror = || mirror(began.elapsed().as_secs());
        let host = SystemHost::new(Primary { end: Cell::new(0), mirror });
        let (calls, _) = Calls::open(&host, Intent::default(), Duration::ZERO).await.unwrap();
        let observer = |_: Event<'_>| warnings.update(|count| count + 1);
        let pace = Pace::new(calls, &observer).await.unwrap();
        for _ in 0..10 {
            pace.admit(0, 100).await;
            pace.handle_loaded(0, 100).await.unwrap();
        }
        (began.elapsed().as_secs(), warnings.get())
    }

    #[tokio::test(start_paused = true)]
    async fn a_restore_waits_for_as_long_as_the_mirror_makes_progress() {
        let at = |position| MirrorProgress { has_mirror: true, position, ..Default::default() };
        assert_eq!(restore(|second| at(second / 100)).await, (800, 0));
        assert_eq!(restore(|_| at(3)).await, (300, 1));
        let failing = |_| MirrorProgress { problem: Some("no link".into()), ..at(0) };
        assert_eq!(restore(failing).await, (30, 1));
        assert_eq!(restore(|_| MirrorProgress { is_halted: true, ..at(1) }).await, (0, 1));
        assert_eq!(restore(|_| MirrorProgress::default()).await, (0, 0));
    }
}
