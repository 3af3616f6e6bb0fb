//! Exchanges the usage of shards with all other workers of the cluster.
//!
//! A leader reports a figure when the figure changes, and the sooner the more the change matters. It also repeats all its figures, because
//! reports can be lost, or can arrive before the definitions.

use std::collections::BTreeSet;
use std::time::Duration;

use ringfort_request::quota::QuotasVersion;
use ringfort_request::{Backoff, ShardUsage, UsageReport};
use ringfort_types::{Monotonic, ShardId};

use super::account::Account;
use super::ledger::Ledger;

/// The longest delays of a change in a quota with much room, and in a quota near its limit.
const DELAY: Duration = Duration::from_millis(500);
const CROWDED_DELAY: Duration = Duration::from_millis(100);
/// A change of this fraction of the limit is reported at the next tick.
const PROMPT_SHARE: u64 = 128;
/// After an election, a new connection or new definitions, the pause between repetitions doubles from the minimum to the maximum.
const REPEAT_MIN: Duration = Duration::from_millis(100);
pub(super) const REPEAT_MAX: Duration = Duration::from_secs(5);
/// The figures of a shard are stale when its leader has not reported for this long.
const STALE_AFTER: Duration = REPEAT_MAX.saturating_mul(3);
/// A report takes no further quota after this many figures, which are about 64 KiB.
const FIGURES_MAX: usize = 2048;

#[derive(Debug, Default)]
pub(super) struct Reports {
    /// The version of the definitions that each shard is known to have applied.
    pub(super) applied: Vec<QuotasVersion>,
    /// When each shard last had a leader that reported, or that was this worker. It is empty while there are no quotas.
    heard: Vec<Monotonic>,
    repeated_at: Monotonic,
    pause: Duration,
    /// The position of the account with which the next report begins.
    next: usize,
}

impl Reports {
    pub(super) fn repeat_soon(&mut self) {
        self.pause = REPEAT_MIN;
    }

    pub(super) fn handle_tick(&mut self, now: Monotonic, ledger: &Ledger, led: &BTreeSet<ShardId>) {
        self.heard.resize(if ledger.is_empty() { 0 } else { self.applied.len() }, now);
        for shard in led {
            self.hear(now, *shard);
        }
    }

    /// A replica of this worker proves nothing about a shard, because a follower may be cut off.
    pub(super) fn is_silent(&self, now: Monotonic, shard: ShardId) -> bool {
        self.heard.get(shard.0 as usize).is_some_and(|at| now.since(*at) >= STALE_AFTER)
    }

    fn hear(&mut self, now: Monotonic, shard: ShardId) {
        if let Some(at) = self.heard.get_mut(shard.0 as usize) {
            *at = now;
        }
    }

    /// Returns whether the version is news.
    pub(super) fn handle_applied(&mut self, shard: ShardId, version: QuotasVersion) -> bool {
        let known = self.applied.get_mut(shard.0 as usize).filter(|known| **known < version);
        known.map(|known| *known = version).is_some()
    }

    /// The report that is due about the shards that this worker leads.
    pub(super) fn poll(
        &mut self,
        now: Monotonic,
        ledger: &mut Ledger,
        led: &BTreeSet<ShardId>,
    ) -> Option<UsageReport> {
        let (mut report, accounts) = (UsageReport::default(), &mut ledger.accounts);
        if now.since(self.repeated_at) >= self.pause {
            (self.repeated_at, self.pause) =
                (now, Backoff::new(REPEAT_MIN, REPEAT_MAX).after(self.pause));
            for shard in led {
                report.applied.insert(shard.0, self.applied[shard.0 as usize]);
                accounts.iter_mut().for_each(|account| account.mark_unreported(*shard, u64::MAX));
            }
        }
        for position in (self.next..accounts.len()).chain(0..self.next.min(accounts.len())) {
            if report.usages.len() >= FIGURES_MAX {
                self.next = position;
                break;
            }
            if !accounts[position].unreported.is_empty() {
                add_if_due(now, &mut accounts[position], &mut report);
            }
        }
        (report != UsageReport::default()).then_some(report)
    }

    pub(super) fn handle(
        &mut self,
        now: Monotonic,
        ledger: &mut Ledger,
        led: &BTreeSet<ShardId>,
        report: &UsageReport,
    ) {
        for (shard, version) in &report.applied {
            self.handle_applied(ShardId(*shard), *version);
            self.hear(now, ShardId(*shard));
        }
        for usage in &report.usages {
            let (Some(account), shard) = (ledger.account_mut(usage.quota), ShardId(usage.shard))
            else {
                continue;
            };
            account.update(shard, usage.figures);
            if usage.is_evicting {
                account.eviction_heard_at = Some(now);
            }
            if let Some(share) = account.share_mut(shard).filter(|_| !led.contains(&shard)) {
                (share.offered_bytes, share.offered_at) = (usage.offered_bytes, now);
                share.offered_age = Duration::from_micros(usage.offered_age_us);
            }
        }
    }
}

fn add_if_due(now: Monotonic, account: &mut Account, report: &mut UsageReport) {
    let delay = if account.is_crowded() { CROWDED_DELAY } else { DELAY };
    if now.since(account.reported_at) < delay
        && account.unreported_bytes < account.limit() / PROMPT_SHARE
    {
        return;
    }
    (account.reported_at, account.unreported_bytes) = (now, 0);
    let is_evicting = account.is_evicting(now);
    while let Some(shard) = account.unreported.pop() {
        let (quota, Some(share)) = (account.id, account.share_mut(shard)) else { continue };
        share.is_unreported = false;
        let age = if share.offered_bytes > 0 { share.age(now) } else { Duration::ZERO };
        report.usages.push(ShardUsage {
            quota,
            shard: shard.0,
            figures: share.figures,
            offered_bytes: share.offered_bytes,
            offered_age_us: u64::try_from(age.as_micros()).unwrap_or(u64::MAX),
            is_evicting,
        });
    }
}
