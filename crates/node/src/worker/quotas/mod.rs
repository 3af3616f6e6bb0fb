//! Quotas and caches at one worker (`docs/rfd/0049-quotas-and-caches.md`). This file owns the parts, and orders their work.
//!
//! | step | file |
//! | --- | --- |
//! | 1. A new map has definitions. Each leader logs them, and counts the existing data | this file, `replica/src/replica/quotas.rs` |
//! | 2. Replicas count each write, and the worker adds their counters up | `replica/src/usage.rs`, [`account`] |
//! | 3. Leaders tell all other workers the figures of their shards | [`reports`] |
//! | 4. A leader admits, delays or refuses a write, and charges an admitted write until it is applied | [`operations`], [`ledger`] |
//! | 5. The shards with the oldest keys evict the excess of a cache | [`evictions`], `replica/src/replica/caches.rs` |

mod account;
mod evictions;
mod ledger;
mod operations;
mod reports;
#[cfg(test)]
mod tests;
mod turn;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use ringfort_proto::peer::Channel;
use ringfort_replica::{MachineError, Tally, Ticket};
use ringfort_request::quota::{Quotas, QuotasStatus, QuotasVersion};
use ringfort_request::{Decision, Operation, TxnStep, UsageFigures, UsageReport};
use ringfort_types::{GroupId, Monotonic, NodeNumber, ShardId};

use super::requests::waiter::Waiter;
use super::{DiskAdmission, Replicas, WorkerConfig};
use crate::outbox::Outbox;
use crate::pending::Pending;
use account::Account;
pub(super) use account::Verdict;
use evictions::Evictions;
pub(super) use ledger::Ledger;
use reports::Reports;
use turn::Turn;

/// The tables in which caches note reads take at most this fraction of the node's memory, and this many bits for each key.
const TABLES_SHARE: u64 = 64;
const TABLE_BITS_MAX: u64 = 192;
const TABLES_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct QuotaState {
    pub(super) ledger: Ledger,
    reports: Reports,
    evictions: Evictions,
    /// The shards that this worker leads, and those of them that may have to log definitions or to count.
    led: BTreeSet<ShardId>,
    behind: BTreeSet<ShardId>,
    refusing: Vec<ShardId>,
    ticked_at: Monotonic,
    /// The bits that a table of reads gets for each key, and when that number was computed.
    table_bits: Option<(u64, Monotonic)>,
    /// The report that the coordinator has to pass to the other workers of this node.
    pub(crate) local_report: Option<Arc<UsageReport>>,
    /// Whether a turn has work to do.
    pub(super) due: bool,
}

impl QuotaState {
    pub(crate) fn status(&self) -> QuotasStatus {
        let version = self.ledger.definitions.version;
        let applied = self.reports.applied.iter().min().filter(|_| !self.ledger.is_empty());
        let is_silent = |shard| self.reports.is_silent(self.ticked_at, shard);
        let quotas =
            self.ledger.accounts.iter().map(|it| it.status(self.ticked_at, is_silent)).collect();
        QuotasStatus { version, applied: applied.copied().unwrap_or(version), quotas }
    }

    pub(crate) fn handle_report(&mut self, now: Monotonic, report: &UsageReport) {
        self.reports.handle(now, &mut self.ledger, &self.led, report);
    }

    /// A node that has just connected may know no figures.
    pub(super) fn handle_node_up(&mut self) {
        self.reports.repeat_soon();
    }

    /// Decides about a command. `None` means that no quota applies, as in a mirror.
    #[inline]
    pub(super) fn judge(
        &mut self,
        now: Monotonic,
        replicas: &Replicas,
        group: GroupId,
        operations: &[Operation],
        step: Option<&TxnStep>,
    ) -> Option<Verdict> {
        // A decision without locks only records the failure of a transaction.
        if self.ledger.is_empty()
            || group == GroupId::CATALOG
            || matches!(step, Some(TxnStep::Decide(Decision { locks: None, .. })))
        {
            return None;
        }
        let replica = &replicas.get(group).ok()?.replica;
        let stored = |operation: &Operation| {
            replica.state().stored_usage(replicas.engine.as_ref(), operation)
        };
        let applies = replica.leads() && replica.state().not_primary().is_none();
        let verdict = applies.then(|| self.ledger.judge(now, operations, stored))?;
        // The usage may already include an earlier attempt of this write, which a new leader has not applied yet.
        Some(match (verdict, self.ledger.judged.first()) {
            (Verdict::Refuse(_), Some(charge)) if !replica.raft().has_applied_to_current_term() => {
                Verdict::Wait(self.ledger.accounts[charge.position].id)
            }
            (verdict, _) => verdict,
        })
    }

    fn size_tables(&mut self, now: Monotonic, memory_bytes: u64) {
        if self.table_bits.is_none_or(|(_, at)| now.since(at) >= TABLES_INTERVAL) {
            let shares = self
                .ledger
                .accounts
                .iter()
                .filter(|it| it.quota.is_cache)
                .flat_map(Account::shares);
            let keys: u64 = shares
                .filter(|(shard, _)| self.led.contains(shard))
                .map(|(_, it)| it.figures.keys)
                .sum();
            self.table_bits =
                Some((TABLE_BITS_MAX.min(memory_bytes / TABLES_SHARE * 8 / keys.max(1)), now));
        }
    }

    /// Takes the definitions of a newer map. Returns whether they are new. The caller then has to count the usage of all replicas again.
    pub(super) fn define(&mut self, definitions: &Arc<Quotas>, shards: u32) -> bool {
        if definitions.version == self.ledger.definitions.version {
            return false;
        }
        self.ledger.define(Arc::clone(definitions), shards);
        self.reports.applied.resize(shards as usize, QuotasVersion::default());
        (self.evictions, self.led, self.due) = (Evictions::default(), BTreeSet::new(), true);
        true
    }

    /// Takes the counters of a replica, and ends the charges of the writes that the replica has answered. Returns whether the group
    /// is a shard with an open replica.
    pub(super) fn handle_polled(
        &mut self,
        replicas: &mut Replicas,
        group: GroupId,
        answered: impl Iterator<Item = Ticket>,
    ) -> bool {
        let (Some(shard), Ok(open)) = (group.shard(), replicas.get_mut(group)) else {
            return false;
        };
        let Self { ledger, reports, evictions, led, behind, table_bits, .. } = self;
        let replica = &mut open.replica;
        let (raft, version) = (replica.raft(), replica.state().quotas().version);
        let (leads, index) = (raft.has_applied_to_current_term(), raft.applied().0);
        let has_new_definitions = reports.handle_applied(shard, version);
        if !leads {
            led.remove(&shard);
        } else if led.insert(shard) || has_new_definitions {
            behind.insert(shard);
            reports.repeat_soon();
            replica.mark_usage_changed();
        }
        answered.for_each(|ticket| ledger.release(ticket));
        replica.take_usage(table_bits.map_or(0, |(bits, _)| bits), |position, quota, counter| {
            let position = (version == ledger.definitions.version).then_some(position);
            let Some(position) =
                position.or_else(|| ledger.definitions.position_of_prefix(&quota.prefix))
            else {
                return;
            };
            let (account, tally) = (&mut ledger.accounts[position], counter.record.tally);
            if leads && counter.evicted.keys > 0 {
                account.handle_evicted(counter.evicted.keys, counter.evicted.key_bytes);
            }
            let bytes = tally.key_bytes.saturating_add(tally.stream_bytes + counter.locked_bytes);
            let is_counted = counter.record.uncounted.is_none();
            let Tally { keys, stream_bytes, .. } = tally;
            let change = account
                .update(shard, UsageFigures { index, bytes, keys, is_counted, stream_bytes });
            if leads {
                account.mark_unreported(shard, change);
                if account.quota.evicts() && account.home == Some(shard) && account.is_crowded() {
                    evictions.wake((position, shard));
                }
            }
        });
        true
    }

    /// Lets hands and counts work. Returns whether a replica has to be polled again, and the replicas that must stop.
    #[inline]
    pub(super) fn poll(
        &mut self,
        now: Monotonic,
        config: &WorkerConfig,
        replicas: &mut Replicas,
        disk: &DiskAdmission,
    ) -> (bool, Vec<(GroupId, MachineError)>) {
        let Self { ledger, reports, evictions, led, behind, refusing, due, .. } = self;
        *due = false;
        if behind.is_empty() && evictions.is_idle() || disk.is_exhausted() {
            return (false, Vec::new());
        }
        let rows_max = config.limits.listing_units_per_turn;
        let mut turn = Turn {
            now,
            replicas,
            rows_left: rows_max,
            has_proposed: false,
            refusing,
            failures: Vec::new(),
        };
        *due = evictions.poll(&mut turn, ledger, led) || turn.rows_left == 0;
        turn.rows_left = rows_max;
        behind.retain(|shard| {
            let is_done = !led.contains(shard)
                || turn.with_replica(*shard, |replica, engine, rows_left| {
                    replica.upkeep().advance_quotas(engine, now, &ledger.definitions, rows_left)
                }) == Some(true);
            if is_done {
                reports.repeat_soon();
            }
            !is_done
        });
        *due |= turn.rows_left == 0;
        (turn.has_proposed, turn.failures)
    }

    pub(super) fn handle_tick(
        &mut self,
        now: Monotonic,
        config: &WorkerConfig,
        replicas: &Replicas,
        disk: &DiskAdmission,
        pending: &Pending<Waiter>,
    ) {
        self.refusing.clear();
        self.led.retain(|shard| replicas.of_shard(*shard).is_ok());
        self.ticked_at = now;
        self.reports.handle_tick(now, &self.ledger, &self.led);
        for account in &mut self.ledger.accounts {
            account.handle_tick(now);
        }
        let memory_bytes = Some(disk.memory.limit()).filter(|known| *known > 0).unwrap_or(u64::MAX);
        self.size_tables(now, memory_bytes / u64::from(config.workers));
        self.ledger.retain(|ticket| pending.contains(ticket));
        self.evictions.handle_tick(now, &mut self.ledger, (&self.led, replicas));
        self.due |= !self.evictions.is_idle() || !self.behind.is_empty();
    }

    /// Tells the other workers of this node and of `nodes` the figures of the led shards, if a report is due.
    pub(super) fn send_report(
        &mut self,
        now: Monotonic,
        workers: u16,
        nodes: &BTreeSet<NodeNumber>,
        outbox: &mut Outbox,
    ) {
        if !self.ledger.is_empty()
            && self.local_report.is_none()
            && (workers > 1 || !nodes.is_empty())
            && let Some(report) = self.reports.poll(now, &mut self.ledger, &self.led)
        {
            let encoded = Bytes::from(report.encode_to_vec());
            for node in nodes {
                outbox.frame(*node, Channel::Consensus).usage_report = encoded.clone();
            }
            (self.local_report, self.due) = (Some(Arc::new(report)), true);
        }
    }
}
