//! The guards of this crate, by name. A simulation can remove one and show that its absence is noticed, as with those of `ringfort_raft`.
//! In a build without debug assertions, such as a release, every guard is a constant `true`.

/// A check that can be removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum NodeGuard {
    /// A request that was routed here by a stale map or leader hint is not served. A replica that does not lead says so, and names the
    /// leader if it knows it.
    OnlyLeadersServe,
    /// A quiesced follower goes without ticks only while coalesced heartbeats cover its group. Otherwise it has to notice by itself that
    /// its leader is gone.
    QuiescedAreMonitored,
    /// A replica that the map does not name is deleted only when its group has shown that it removed it.
    RemovalNeedsProof,
    /// A voter that is replaced stays until the new replica takes its place.
    OldVoterStays,
    /// A leader's membership change is compared with the configuration for which the catalog's leader decided it.
    ChangeIsConditional,
    /// A command waits while a put has expired that is not applied yet.
    PendingPutsExpire,
    /// A process is refused if its data directory lacks a mark that its node has announced.
    CopiesAreRefused,
    /// A replica moves only to a node that has room for it.
    MovesNeedRoom,
    /// A put is refused if the memory of a node with a replica is full.
    PutsNeedMemory,
    /// Eviction chooses among the keys of all workers.
    EvictionSpansWorkers,
    /// The reader of a stream notices that an item is missing.
    StreamsHaveNoGaps,
    /// A stream sends items only while its reader gives credit.
    StreamsNeedCredit,
    /// A listing waits for the locks in its range.
    ListingsWaitForLocks,
    /// A transaction that only reads compares two passes.
    SnapshotsReadTwice,
    /// A transaction that only reads also notices a key that was created and removed between its two passes.
    SnapshotsSeeRemovals,
    /// An old lock is dropped only if its home says that it is aborted.
    LocksAskTheirHome,
    /// A commit is remembered until all its locks have ended.
    CommitsOutlastLocks,
    /// A transaction keeps its shared locks until it is decided.
    SharedLocksLast,
    /// A transaction whose decision may have been logged is not aborted.
    DoubtIsNoAbort,
    /// A watcher that falls behind its feed reads what it has missed.
    SlowWatchersCatchUp,
    /// A watcher gets the changes of a feed in their order.
    WatchersKeepOrder,
    /// A watcher that has read beyond its feed does not get those changes again.
    WatchersSkipRepeats,
    /// A token does not pass changes that wait for their watcher.
    TokensWaitForChanges,
    /// A watcher whose changes were trimmed is told so.
    TrimmedHistoryIsGone,
    /// The leaders hold for a cut, and it counts only if no shard has committed anything since its hold began.
    CutsNeedTheirHold,
    /// A cut has the parts of committed transactions that were still locked.
    CutsHaveLateParts,
    /// A new leader counts the time for which its shard was down.
    DowntimeIsCounted,
    /// A new leader counts only the downtime that a majority confirms.
    DowntimeNeedsMajority,
    /// An entry goes to the log only after the node has saved a jump of the clocks, which would otherwise look like downtime.
    EntriesWaitForSavedClocks,
    /// A round of Redis programs runs only after the other writes of Redis keys have been applied.
    RoundsWaitForWrites,
    /// Other writes and new locks of Redis keys are held back while programs wait for them, so that no program starves.
    RoundsGetTheirTurn,
    /// A Redis program waits for the locks on its keys, and on the range that it lists.
    RoundsWaitForLocks,
    /// A repeated Redis request gets its remembered answer.
    RoundsRememberAnswers,
    /// A Redis read waits until the leadership is confirmed.
    RedisReadsAreConfirmed,
    /// A Redis read regards a key as expired only if the log does.
    RedisExpiryIsLogged,
    /// A trial, which is never logged, does not kill a long program.
    TrialsAvoidLongPrograms,
    /// `WATCH` notices a key that was created and removed again.
    WatchSeesRemovals,
    /// The pages of a removed Redis collection are deleted.
    PagesAreSwept,
    /// A Redis command takes an open tree to the version that the tree's key names.
    OpenTreesFollowTheirKeys,
    /// A journal that differs from its checksum is damaged.
    JournalsAreChecked,
    /// The journal of a Redis collection says when a page has been stored.
    StoredPagesVoidTheirEdits,
    /// The journal of a Redis collection that shrinks to one page is deleted.
    JournalsAreSwept,
    /// Beyond their bounds, the journals of Redis collections do not grow.
    JournalsAreBounded,
    /// A Redis collection gets a journal only when all nodes can read journals.
    JournalsNeedTheirLevel,
    /// A blocked Redis command that begins to wait finds an element that has arrived since the command ran.
    WaitsLookAtTheirKeys,
    /// A Redis program waits while a long program has locked its database.
    ProgramsWaitForLongOnes,
    /// No key expires for a long program while that program runs.
    LongProgramsStopTime,
    /// A request that has become a long program is never refused as not applied.
    LongProgramsAreInDoubt,
    /// A leader finishes or drops the long programs of earlier leaders.
    LongProgramsAreInherited,
    /// No cut contains a part of the effects of a long program.
    CutsHaveWholePrograms,
}

/// Which guards are in place.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeGuards {
    without: u64,
}

impl NodeGuards {
    /// All guards but this one.
    ///
    /// # Panics
    /// The build has no debug assertions.
    #[must_use]
    pub fn without(guard: NodeGuard) -> Self {
        if !cfg!(debug_assertions) {
            panic!("a mutant needs debug assertions: build with `--profile mutants`");
        }
        Self { without: 1 << guard as u8 }
    }

    /// Whether the guard is in place.
    #[must_use]
    #[inline]
    pub fn has(self, guard: NodeGuard) -> bool {
        !cfg!(debug_assertions) || self.without & (1 << guard as u8) == 0
    }
}
