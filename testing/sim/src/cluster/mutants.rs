//! Mutants: each removes one thing that a node or its host has to do. A campaign has to detect every mutant.

use ringfort_cluster::{Rule, Rules};
use ringfort_engine::TableGuard;
use ringfort_engine::suite::TablesDefect;
use ringfort_log::ReopenedLog;
use ringfort_node::NodeGuard;
use ringfort_raft::Guard;
use ringfort_redis::TrackingGuard;

use super::faults::Fault;
use super::mix::SECOND;
use super::observed_engine::EngineFault;
use super::{QueueDefect, Run, RunOptions, Violation, lasting, outdated_change, redis, run};

/// Something that is broken on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// Raft lacks a guard.
    Without(Guard),
    /// The node lacks a guard.
    WithoutNode(NodeGuard),
    /// The node lacks a rule against gray failures.
    WithoutRule(Rule),
    /// Client tracking lacks a guard.
    WithoutTracking(TrackingGuard),
    /// The disk reports a sync that it did not do.
    SkipSync,
    /// The same for the files of an engine's flush.
    SkipFlushSync,
    /// The tables of engines on disk have a defect.
    Tables(TablesDefect),
    /// An engine on disk lacks a guard.
    WithoutTables(TableGuard),
    /// A failed sync is repeated, and its success is believed.
    SyncAgain,
    /// The log reports durability too early.
    DurableAtOnce,
    /// A start ignores damage.
    DamageUnnoticed,
    /// An installed snapshot lacks the retry table.
    RetriesDropped,
    /// A flush contains the position of the last batch, but not its data.
    BatchesTorn,
    /// A flush contains more than the log.
    FlushedAhead,
    /// Some answers of a node are lost.
    AnswersLost,
    /// Requests between nodes arrive twice.
    RequestsDoubled,
    /// A machine's clock stops while its process is paused, although reads trust leases.
    ClockStops,
    /// Clocks drift five times as much as leases allow.
    Drift,
    /// A job queue has a defect.
    Queue(QueueDefect),
    /// Nodes keep the history for three quarters of its time.
    HistoryTooYoung,
    /// Nodes keep half of the history's bytes.
    HistoryTooSmall,
    /// Resumed watches end with `history_gone` for no reason.
    HistoryDenied,
    /// A stream that is created again has the same generation.
    GenerationReused,
    /// The receipt of a deleted stream is valid for the same id of the next stream.
    ReceiptInherited,
}

impl Mutant {
    /// Whether the mutant changes only engines on disk.
    pub(super) fn needs_tables(self) -> bool {
        matches!(self, Self::Tables(_) | Self::WithoutTables(_))
    }

    /// Whether the mutant changes only reads by lease.
    pub(super) fn needs_leases(self) -> bool {
        use Guard as G;
        matches!(
            self,
            Self::ClockStops
                | Self::Drift
                | Self::Without(G::LeaseMargin | G::QuietAfterStart | G::EarlyElectionKeepsLease)
        )
    }

    /// Whether the mutant changes only transactions, watches, cuts, streams or job queues.
    fn needs_counters(self) -> bool {
        use NodeGuard as G;
        let Self::WithoutNode(guard) = self else {
            return matches!(
                self,
                Self::Queue(_)
                    | Self::HistoryTooYoung
                    | Self::HistoryTooSmall
                    | Self::HistoryDenied
                    | Self::GenerationReused
                    | Self::ReceiptInherited
            );
        };
        matches!(
            guard,
            G::ListingsWaitForLocks
                | G::LocksAskTheirHome
                | G::CommitsOutlastLocks
                | G::SlowWatchersCatchUp
                | G::WatchersKeepOrder
                | G::WatchersSkipRepeats
                | G::TokensWaitForChanges
                | G::TrimmedHistoryIsGone
                | G::CutsNeedTheirHold
                | G::CutsHaveLateParts
        )
    }

    /// Whether the mutant changes only how downtime is counted.
    fn needs_clocks(self) -> bool {
        use NodeGuard as G;
        matches!(self, Self::WithoutNode(G::DowntimeIsCounted | G::DowntimeNeedsMajority))
    }

    /// Whether a run has enough of the rare events that can reveal the mutant.
    fn may_show_in(self, run: &Run) -> bool {
        let has_damage = (1..=30 * SECOND).contains(&run.mix.every(Fault::Damage));
        match self {
            // With an operator, damaged tables cannot be opened, so no row of them is read.
            Self::Tables(TablesDefect::DamageUnnoticed) => has_damage && run.operator.every == 0,
            Self::DamageUnnoticed | Self::Without(Guard::LostEntriesNoVote) => has_damage,
            Self::Without(Guard::ChangeNeedsFollowers)
            | Self::WithoutNode(NodeGuard::RemovalNeedsProof) => {
                (1..=3 * SECOND).contains(&run.operator.every)
            }
            _ => true,
        }
    }

    /// Whether the mutant changes only nodes whose memory is full.
    pub(super) fn needs_full_memory(self) -> bool {
        matches!(
            self,
            Self::WithoutNode(NodeGuard::PutsNeedMemory | NodeGuard::EvictionSpansWorkers)
        )
    }
}

/// The mutants that a campaign has to detect, with their names.
///
/// They include the Raft guards whose absence whole clusters reveal. The other guards are left to the random groups
/// ([`ringfort_sim_raft::campaign`]), which produce rare situations far more often: 600 seeds of 30 seconds
/// did not detect a forgotten vote or a broken promise here. Rare situations of transactions have scripts, in `txn_scenarios.rs`.
#[must_use]
pub fn mutants() -> Vec<(&'static str, Mutant)> {
    use Guard as G;
    let others = [
        (
            "a tracked read misses a change",
            Mutant::WithoutTracking(TrackingGuard::ReadsNoticeChanges),
        ),
        (
            "a reply overtakes its invalidation",
            Mutant::WithoutTracking(TrackingGuard::WritesAwaitTheFeed),
        ),
        ("caches outlast a gap", Mutant::WithoutTracking(TrackingGuard::GapsInvalidate)),
        ("a sync is skipped", Mutant::SkipSync),
        ("a failed sync is tried again", Mutant::SyncAgain),
        ("the sync of a flush is skipped", Mutant::SkipFlushSync),
        (
            "tables are opened without their last flush",
            Mutant::Tables(TablesDefect::AddedWithoutSync),
        ),
        ("rows and applied position are apart", Mutant::Tables(TablesDefect::AppliedLate)),
        ("damaged rows count as missing", Mutant::Tables(TablesDefect::DamageUnnoticed)),
        ("rows change while they are read", Mutant::Tables(TablesDefect::RowsChange)),
        ("outdated rows are cached", Mutant::WithoutTables(TableGuard::ReadsAreCurrent)),
        ("buffers end before their flush", Mutant::WithoutTables(TableGuard::BuffersOutliveFlush)),
        ("durable before it is", Mutant::DurableAtOnce),
        ("damage goes unnoticed", Mutant::DamageUnnoticed),
        ("the retry table is dropped from snapshots", Mutant::RetriesDropped),
        ("the applied index is not atomic with the data", Mutant::BatchesTorn),
        ("the engine is flushed ahead of the log", Mutant::FlushedAhead),
        ("answers are lost", Mutant::AnswersLost),
        ("requests between nodes arrive twice", Mutant::RequestsDoubled),
        ("a clock that stands still in a pause", Mutant::ClockStops),
        ("clocks drift beyond the bound", Mutant::Drift),
        ("a stale map is accepted", Mutant::WithoutNode(NodeGuard::OnlyLeadersServe)),
        ("a sleeper is forgotten", Mutant::WithoutNode(NodeGuard::QuiescedAreMonitored)),
        ("a pending put cannot expire", Mutant::WithoutNode(NodeGuard::PendingPutsExpire)),
        ("downtime is not counted", Mutant::WithoutNode(NodeGuard::DowntimeIsCounted)),
        ("downtime rests on one clock", Mutant::WithoutNode(NodeGuard::DowntimeNeedsMajority)),
        ("acknowledged before a quorum has it", Mutant::Without(G::CommitByQuorum)),
        ("acknowledged before it is durable", Mutant::Without(G::AckDurable)),
        ("votes for older logs", Mutant::Without(G::VoteComparesLogs)),
        ("several votes a term", Mutant::Without(G::OneVotePerTerm)),
        ("a lease without a margin for drift", Mutant::Without(G::LeaseMargin)),
        ("a vote within a promise after a start", Mutant::Without(G::QuietAfterStart)),
        ("an early election ignores the lease", Mutant::Without(G::EarlyElectionKeepsLease)),
        ("reads before the term's first commit", Mutant::Without(G::ReadNeedsTermCommit)),
        ("reads are not confirmed", Mutant::Without(G::ReadConfirmed)),
        ("reads confirmed by older rounds", Mutant::Without(G::ReadRoundCounts)),
        ("a replica that lost entries votes", Mutant::Without(G::LostEntriesNoVote)),
        ("a learner votes before it has the state", Mutant::Without(G::PromotionNeedsState)),
        ("members that do not follow take over", Mutant::Without(G::ChangeNeedsFollowers)),
        ("the old voter leaves first", Mutant::WithoutNode(NodeGuard::OldVoterStays)),
        ("an outdated change is made", Mutant::WithoutNode(NodeGuard::ChangeIsConditional)),
        ("a replica is deleted without proof", Mutant::WithoutNode(NodeGuard::RemovalNeedsProof)),
        ("an outdated copy is admitted", Mutant::WithoutNode(NodeGuard::CopiesAreRefused)),
        ("moves ignore the room of nodes", Mutant::WithoutNode(NodeGuard::MovesNeedRoom)),
        ("puts ignore full memory", Mutant::WithoutNode(NodeGuard::PutsNeedMemory)),
        ("eviction sees one worker", Mutant::WithoutNode(NodeGuard::EvictionSpansWorkers)),
        ("a stream skips a lost item", Mutant::WithoutNode(NodeGuard::StreamsHaveNoGaps)),
        ("a stream ignores its credit", Mutant::WithoutNode(NodeGuard::StreamsNeedCredit)),
        ("a listing ignores locks", Mutant::WithoutNode(NodeGuard::ListingsWaitForLocks)),
        ("an old lock times out", Mutant::WithoutNode(NodeGuard::LocksAskTheirHome)),
        ("a commit is forgotten early", Mutant::WithoutNode(NodeGuard::CommitsOutlastLocks)),
        ("a slow watcher loses changes", Mutant::WithoutNode(NodeGuard::SlowWatchersCatchUp)),
        ("changes overtake each other", Mutant::WithoutNode(NodeGuard::WatchersKeepOrder)),
        ("a change is sent twice", Mutant::WithoutNode(NodeGuard::WatchersSkipRepeats)),
        ("a token overtakes changes", Mutant::WithoutNode(NodeGuard::TokensWaitForChanges)),
        ("trimmed history is skipped", Mutant::WithoutNode(NodeGuard::TrimmedHistoryIsGone)),
        ("history ends before its age", Mutant::HistoryTooYoung),
        ("history ends below its size", Mutant::HistoryTooSmall),
        ("history ends without a trim", Mutant::HistoryDenied),
        ("a new stream has the old generation", Mutant::GenerationReused),
        ("a new stream accepts old receipts", Mutant::ReceiptInherited),
        ("a hold ends unnoticed", Mutant::WithoutNode(NodeGuard::CutsNeedTheirHold)),
        ("a cut lacks its late parts", Mutant::WithoutNode(NodeGuard::CutsHaveLateParts)),
        ("a job ignores its delay", Mutant::Queue(QueueDefect::DelayIgnored)),
        ("a job loses its extension", Mutant::Queue(QueueDefect::ExtensionLost)),
        ("a job ignores its backoff", Mutant::Queue(QueueDefect::BackoffIgnored)),
        ("a job is missed and not counted", Mutant::Queue(QueueDefect::MissedNotCounted)),
        ("a job is removed while it is dead", Mutant::Queue(QueueDefect::DeadRemoved)),
        ("a job is discarded in any state", Mutant::Queue(QueueDefect::ConditionIgnored)),
    ];
    others
        .into_iter()
        .chain(REDIS.map(|(name, guard)| (name, Mutant::WithoutNode(guard))))
        .chain(lasting::scripts::RULES.map(|(name, rule)| (name, Mutant::WithoutRule(rule))))
        .collect()
}

const REDIS: [(&str, NodeGuard); 21] = [
    ("a Redis round overtakes writes", NodeGuard::RoundsWaitForWrites),
    ("a Redis round starves", NodeGuard::RoundsGetTheirTurn),
    ("a Redis round ignores locks", NodeGuard::RoundsWaitForLocks),
    ("a Redis retry runs again", NodeGuard::RoundsRememberAnswers),
    ("a Redis read is not confirmed", NodeGuard::RedisReadsAreConfirmed),
    ("a Redis expiry is not logged", NodeGuard::RedisExpiryIsLogged),
    ("a Redis page is never swept", NodeGuard::PagesAreSwept),
    ("an open Redis tree is out of date", NodeGuard::OpenTreesFollowTheirKeys),
    ("a Redis journal is not checked", NodeGuard::JournalsAreChecked),
    ("a Redis journal repeats stored edits", NodeGuard::StoredPagesVoidTheirEdits),
    ("a Redis journal is never swept", NodeGuard::JournalsAreSwept),
    ("a Redis journal has no bound", NodeGuard::JournalsAreBounded),
    ("a Redis journal begins during an upgrade", NodeGuard::JournalsNeedTheirLevel),
    ("a Redis wait misses a push", NodeGuard::WaitsLookAtTheirKeys),
    ("a Redis watch misses removals", NodeGuard::WatchSeesRemovals),
    ("a long Redis program is overtaken", NodeGuard::ProgramsWaitForLongOnes),
    ("a long Redis program sees a key expire", NodeGuard::LongProgramsStopTime),
    ("a long Redis program is refused while it runs", NodeGuard::LongProgramsAreInDoubt),
    ("a long Redis program ends with its leader", NodeGuard::LongProgramsAreInherited),
    ("a long Redis program is killed by a trial", NodeGuard::TrialsAvoidLongPrograms),
    ("a long Redis program is divided by a cut", NodeGuard::CutsHaveWholePrograms),
];

/// The rules against gray failures that a mutant leaves.
pub(super) fn rules(mutant: Option<Mutant>) -> Rules {
    Rules { without: if let Some(Mutant::WithoutRule(rule)) = mutant { Some(rule) } else { None } }
}

/// The fault that a mutant gives to each engine.
pub(super) fn engine_fault(mutant: Option<Mutant>) -> Option<EngineFault> {
    match mutant? {
        Mutant::RetriesDropped => Some(EngineFault::RetriesDropped),
        Mutant::BatchesTorn => Some(EngineFault::BatchesTorn),
        Mutant::FlushedAhead => Some(EngineFault::FlushedAhead),
        _ => None,
    }
}

/// Applies the mutant to the result of the log's reopening.
pub(super) fn forget(mutant: Option<Mutant>, reopened: &mut ReopenedLog) {
    if mutant == Some(Mutant::DamageUnnoticed) {
        reopened.groups.values_mut().for_each(|group| group.damage = None);
    }
}

/// The result of running a mutant.
#[derive(Clone, Debug)]
pub struct Trial {
    /// The number of seeds that ran, including the one that detected it.
    pub seeds: u64,
    /// The seed that detected it, and the violation.
    pub caught: Option<(u64, Violation)>,
}

/// Runs seeds until one detects the mutant, `seeds_max` at most. A mutant that has a script gets that script instead of random faults.
#[must_use]
pub fn try_mutant(mutant: Mutant, first: u64, seeds_max: u64, seconds: u64) -> Trial {
    let mut trial = Trial { seeds: 0, caught: None };
    for seed in first..first.saturating_add(seeds_max) {
        let options = RunOptions {
            seed,
            seconds,
            mutant: Some(mutant),
            counters: mutant.needs_counters(),
            clocks: mutant.needs_clocks(),
            redis: matches!(mutant, Mutant::WithoutTracking(_)),
            ..RunOptions::default()
        };
        if !mutant.may_show_in(&Run::new(options)) {
            continue;
        }
        trial.seeds += 1;
        let played = match mutant {
            Mutant::WithoutNode(NodeGuard::ChangeIsConditional) => {
                Some(outdated_change::play(seed, Some(mutant)))
            }
            Mutant::WithoutRule(rule) => Some(lasting::scripts::play(rule, options)),
            _ => redis::play(mutant, seed),
        };
        if let Some(violation) = played.map_or_else(|| run(options).violation, Result::err) {
            trial.caught = Some((seed, violation));
            break;
        }
    }
    trial
}
