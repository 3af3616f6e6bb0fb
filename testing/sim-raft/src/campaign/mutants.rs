//! Mutants: each removes one thing that the group or its host has to do. A campaign has to detect every mutant.

use ringfort_raft::Guard;

use super::{RunOptions, Violation, run};

/// Something that is broken on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// The group lacks a guard.
    Without(Guard),
    /// The host sometimes reports a write that it did not sync.
    SkipSync,
    /// The host loses the vote at each start.
    ForgetVote,
}

/// The mutants that a campaign has to detect, with their names.
///
/// Some guards are missing because random runs hardly reveal them. Scripts test those instead. `CoalescedAckNeedsOwnAck` has
/// no effect, because these hosts never acknowledge for a group that does not follow. `ChangeNeedsTermCommit` has none
/// either, since joint configurations overlap with their predecessors. `CommitOwnTerm` needs three leaders that each
/// stop within one round trip, which some configurations reach once in ten thousand seeds. `QuietAfterStart` needs a
/// restart between two heartbeats of a leader that a candidate with an equal log cannot hear. `LeaseMargin` needs an
/// election within the margin. `CommitCoversApplied`, `CommitWithinLog` and others need a faulty host or disk.
#[must_use]
pub fn mutants() -> Vec<(&'static str, Mutant)> {
    use Guard as G;
    vec![
        ("a sync is skipped", Mutant::SkipSync),
        ("acknowledged before a quorum has it", Mutant::Without(G::CommitByQuorum)),
        ("reads are not confirmed", Mutant::Without(G::ReadConfirmed)),
        ("no entry at the start of a term", Mutant::Without(G::TermStartEntry)),
        ("the vote is forgotten at a start", Mutant::ForgetVote),
        ("several votes a term", Mutant::Without(G::OneVotePerTerm)),
        ("votes for older logs", Mutant::Without(G::VoteComparesLogs)),
        ("acknowledged before it is durable", Mutant::Without(G::AckDurable)),
        ("an overwritten write acknowledged", Mutant::Without(G::AckNotOverwritten)),
        ("votes sent before they are durable", Mutant::Without(G::VoteDurable)),
        ("one half of a joint configuration decides", Mutant::Without(G::BothHalves)),
        ("configurations outlive their entries", Mutant::Without(G::ConfigurationRolledBack)),
        ("a blank voter votes", Mutant::Without(G::BlankRefused)),
        ("a replica that lost entries votes", Mutant::Without(G::LostEntriesNoVote)),
        ("promises are not kept", Mutant::Without(G::PromiseKept)),
        ("a lease survives a transfer", Mutant::Without(G::TransferForfeitsLease)),
        ("reads confirmed by older rounds", Mutant::Without(G::ReadRoundCounts)),
        ("reads before the term's first commit", Mutant::Without(G::ReadNeedsTermCommit)),
        ("joint configurations are not left", Mutant::Without(G::AutoLeave)),
        ("a removed leader counts itself", Mutant::Without(G::RemovedLeaderNotCounted)),
        ("learners do not vote", Mutant::Without(G::LearnerVotes)),
        ("old terms of pre-votes go unanswered", Mutant::Without(G::PreVoteAnswersOldTerm)),
        ("old leaders are not told", Mutant::Without(G::OldLeaderLearnsTerm)),
        ("groups sleep before all is known", Mutant::Without(G::QuiesceNeedsAll)),
        ("groups that wake run no timers", Mutant::Without(G::WakeRunsTimers)),
    ]
}

/// The result of running a mutant.
#[derive(Clone, Debug)]
pub struct Trial {
    /// The number of seeds that ran, including the one that detected it.
    pub seeds: u64,
    /// The seed that detected it, and the violation.
    pub caught: Option<(u64, Violation)>,
    /// The number of earlier seeds that ended in a panic without the name of an invariant.
    pub stray: u64,
}

/// Runs seeds until a check or a named invariant detects the mutant, `seeds_max` at most.
#[must_use]
pub fn try_mutant(mutant: Mutant, first: u64, seeds_max: u64, steps: u64) -> Trial {
    let mut trial = Trial { seeds: 0, caught: None, stray: 0 };
    for seed in first..first.saturating_add(seeds_max) {
        trial.seeds += 1;
        let outcome = run(RunOptions { seed, steps, mutant: Some(mutant), trace: false });
        match outcome.violation {
            Some(violation) if violation.name == "panic" => trial.stray += 1,
            Some(violation) => {
                trial.caught = Some((seed, violation));
                return trial;
            }
            None => {}
        }
    }
    trial
}
