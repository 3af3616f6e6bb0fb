//! The checks of this crate by name, so that tests can disable them.
//!
//! Without one of these checks, data can be lost, reads can be outdated, or a group can stop
//! forever. A test that disables a check proves that another test detects this. In a build without
//! debug assertions, such as a release, every check is always enabled, at no cost.

macro_rules! guards {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A check that tests can disable.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(u8)]
        pub enum Guard {
            $($(#[$doc])* $name,)*
        }

        impl Guard {
            /// All guards.
            pub const ALL: &[Self] = &[$(Self::$name),*];
        }

        const _: () = assert!(Guard::ALL.len() <= u64::BITS as usize);
    };
}

guards! {
    /// A replica votes once per term.
    OneVotePerTerm,
    /// A vote is sent only when it is durable.
    VoteDurable,
    /// A vote goes only to a candidate whose log is at least as up to date as the voter's.
    VoteComparesLogs,
    /// A leader begins its term with an entry.
    TermStartEntry,
    /// An entry is committed only by a quorum.
    CommitByQuorum,
    /// A leader counts copies only for entries of its own term.
    CommitOwnTerm,
    /// Entries are acknowledged only when they are durable.
    AckDurable,
    /// An entry is not durable if a later write replaces it.
    AckNotOverwritten,
    /// In a joint configuration, both halves must have a majority.
    BothHalves,
    /// A configuration is no longer effective when its entry is truncated.
    ConfigurationRolledBack,
    /// Membership changes only after the leader has committed an entry of its term. This is
    /// essential for changes of single voters. A joint configuration overlaps with its predecessor
    /// anyway, so no loss is known without this check here. That is an argument and not a proof, so
    /// the change is refused.
    ChangeNeedsTermCommit,
    /// Any leader leaves a joint configuration as soon as it is committed.
    AutoLeave,
    /// A leader that is not a voter does not count itself.
    RemovedLeaderNotCounted,
    /// A leader that is not in the committed configuration steps down.
    RemovedLeaderStepsDown,
    /// A replica votes even if its own configuration says that it is a learner.
    LearnerVotes,
    /// A learner that replaces a voter is promoted only by swapping the two.
    PromotionIsSwap,
    /// A learner is promoted only when it has the state of its group.
    PromotionNeedsState,
    /// A change begins only if most of the new voters follow the leader. Otherwise the group would
    /// stop until they return.
    ChangeNeedsFollowers,
    /// A candidate asks for pre-votes before it increases the term.
    PreVote,
    /// A pre-vote for an old term is answered with the newer term.
    PreVoteAnswersOldTerm,
    /// A replica that hears from a leader votes for no other one.
    VoteStickiness,
    /// A leader that hears from no quorum steps down.
    CheckQuorum,
    /// A leader of an old term is informed of the newer term.
    OldLeaderLearnsTerm,
    /// A leadership transfer overrides stickiness and leases.
    TransferOverridesPromise,
    /// After a leader has asked another replica to take over, it serves no reads by lease.
    TransferForfeitsLease,
    /// A replica does not vote during a lease that it has granted.
    PromiseKept,
    /// After a start, a replica does not vote for the longest possible lease.
    QuietAfterStart,
    /// An acknowledgement between nodes covers only groups whose peer has also acknowledged the
    /// leader itself.
    CoalescedAckNeedsOwnAck,
    /// Reads wait for the first commit in the leader's term.
    ReadNeedsTermCommit,
    /// A read is confirmed by a quorum.
    ReadConfirmed,
    /// Only answers to heartbeats sent after a read confirm it.
    ReadRoundCounts,
    /// A lease ends earlier for the leader than for the voters.
    LeaseMargin,
    /// The lease is compared with the time of the read.
    LeaseChecksClock,
    /// The commit index is at least the applied index.
    CommitCoversApplied,
    /// The commit index is within the log.
    CommitWithinLog,
    /// A snapshot of entries that are already committed here is not installed.
    OldSnapshotRefused,
    /// A snapshot of a position that the log contains is not installed.
    SnapshotAtTipKept,
    /// A replica that lost entries does not vote until it has them again.
    LostEntriesNoVote,
    /// A blank replica does not vote, and a blank voter gets no entries.
    BlankRefused,
    /// A leader with a stalled disk steps down.
    StalledDiskStepsDown,
    /// A group quiesces only when all members know that everything is committed.
    QuiesceNeedsAll,
    /// A group that wakes starts its timers again.
    WakeRunsTimers,
    /// A follower whose connection to the leader broke still waits for the end of the lease that it has granted.
    EarlyElectionKeepsLease,
}

/// The set of enabled guards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Guards {
    without: u64,
}

impl Guards {
    /// All guards but one.
    ///
    /// # Panics
    /// The build has no debug assertions.
    #[must_use]
    pub fn without(guard: Guard) -> Self {
        Self::default().and_without(guard)
    }

    /// These guards without another one.
    ///
    /// # Panics
    /// The build has no debug assertions.
    #[must_use]
    pub fn and_without(self, guard: Guard) -> Self {
        if !cfg!(debug_assertions) {
            panic!("a mutant needs debug assertions: build with `--profile mutants`");
        }
        Self { without: self.without | 1 << guard as u8 }
    }

    /// Whether a guard is enabled.
    #[must_use]
    #[inline]
    pub fn has(self, guard: Guard) -> bool {
        !cfg!(debug_assertions) || self.without & (1 << guard as u8) == 0
    }
}
