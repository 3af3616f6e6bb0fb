//! The figures that a run counts, with their names in reports.

macro_rules! counts {
    ($($(#[$doc:meta])* $name:ident = $text:literal,)*) => {
        /// The events that are counted.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(usize)]
        pub enum Count {
            $($(#[$doc])* $name,)*
        }

        pub(super) const NAMES: &[&str] = &[$($text),*];

        impl Count {
            /// All counts.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// The name in reports and in JSON.
            #[must_use]
            pub fn name(self) -> &'static str {
                NAMES[self as usize]
            }
        }
    };
}

counts! {
    /// Simulation events.
    Events = "events",
    /// Simulated time, in milliseconds: under faults and healed.
    VirtualMillis = "virtual_millis",
    /// The part of it with faults and at least 50 operations a second.
    FaultMillis = "fault_millis",
    /// Operations that clients began.
    Operations = "operations",
    /// Requests that clients sent for them.
    Requests = "requests",
    /// Requests that got no answer within their timeout and a grace period, under faults.
    GivenUp = "requests_given_up",
    /// Completely answered writes that were repeated long afterwards.
    AskedAgain = "answered_writes_asked_again",
    /// Operations in the histories that were checked.
    OperationsChecked = "operations_checked",
    /// Writes acknowledged.
    Acknowledged = "acknowledged_writes",
    /// Writes of unknown outcome.
    Unknown = "unknown_writes",
    /// Completed listings.
    Listings = "listings",
    /// Ranges that were deleted and checked.
    RangesDeleted = "ranges_deleted",
    /// Changes that watchers got.
    ChangesWatched = "changes_watched",
    /// Watches that were resumed with a token.
    WatchesResumed = "watches_resumed",
    /// Watches whose history was gone.
    WatchesGone = "watches_gone",
    /// Trims that a replica has applied, and that the age of the history justifies.
    TrimsByAge = "history_trims_by_age",
    /// Trims that only the size of the history justifies.
    TrimsBySize = "history_trims_by_size",
    /// Trims that only a node with little memory or disk space justifies.
    TrimsOfFullNodes = "history_trims_of_full_nodes",
    /// Deletes of the stream that is created again and again.
    StreamsDeleted = "streams_deleted",
    /// Reads that named the generation of a deleted stream.
    OldGenerations = "reads_of_old_generations",
    /// Receipts of a deleted stream whose id was pending in the new stream.
    OldReceipts = "receipts_of_old_generations",
    /// Messages that consumers got.
    Deliveries = "deliveries",
    /// Those of them that had been claimed before.
    Redeliveries = "redeliveries",
    /// Messages that were appended to the job queue.
    Jobs = "jobs",
    /// Jobs with a delay.
    JobsDelayed = "jobs_delayed",
    /// Jobs with a delay that a transaction has appended.
    JobsDelayedInTxns = "jobs_delayed_in_transactions",
    /// Jobs with a time to live.
    JobsExpiring = "jobs_expiring",
    /// Groups of the job queue.
    JobGroups = "job_groups",
    /// Groups that start after the first job.
    JobGroupsLate = "job_groups_started_later",
    /// Jobs in the answers to claims.
    JobDeliveries = "job_deliveries",
    /// Accepted extensions of leases.
    LeasesExtended = "job_leases_extended",
    /// Jobs that consumers gave back.
    JobsReleased = "jobs_released",
    /// Receipts that were no longer valid.
    ReceiptsRefused = "job_receipts_refused",
    /// Receipts and ids in calls of unknown outcome.
    JobStepsUnknown = "job_steps_unknown",
    /// Dead jobs that were retried.
    JobsRetried = "jobs_retried",
    /// Jobs that were discarded.
    JobsDiscarded = "jobs_discarded",
    /// Jobs that were discarded under the condition that they were delayed, waiting or dead.
    JobsDiscardedIf = "jobs_discarded_with_condition",
    /// Jobs that a group has certainly finished, summed over the groups.
    JobsFinished = "jobs_finished",
    /// Jobs that were dead at the end, summed over the groups.
    JobsDead = "jobs_dead",
    /// Jobs that were counted as missed, summed over the groups.
    JobsMissed = "jobs_missed",
    /// Jobs that trims have removed.
    JobsTrimmed = "jobs_trimmed",
    /// Jobs that retention has removed.
    JobsRemoved = "jobs_removed_by_retention",
    /// Streams that were not empty, and whose figures were compared with a recount.
    StreamRecounts = "stream_recounts",
    /// Groups of Redis commands whose replies were checked.
    RedisTasks = "redis_tasks",
    /// Attempts of Redis requests that found no leader, or lost it.
    RedisRetries = "redis_retries",
    /// Acknowledged changes of Redis collections that were replayed.
    RedisEdits = "redis_edits",
    /// Pages of Redis collections at the end.
    RedisPages = "redis_pages",
    /// Waits of blocked Redis commands that have ended.
    RedisWaits = "redis_waits",
    /// Redis connections that were closed while a pop was blocked.
    RedisHangUps = "redis_hang_ups",
    /// Entries that a Redis consumer group has delivered.
    RedisDeliveries = "redis_deliveries",
    /// Keyspace events that the subscriber has got.
    RedisEvents = "redis_events",
    /// Values that Redis clients have dropped from their caches.
    RedisInvalidations = "redis_invalidations",
    /// Calls of Redis functions whose library was checked.
    RedisFunctions = "redis_function_calls",
    /// Turns of workers that only their alarm has begun.
    Alarms = "turns_by_alarm",
    /// Runs of long Redis programs.
    LongRuns = "redis_long_runs",
    /// Long programs that were killed, or found no room.
    LongFailures = "redis_long_failures",
    /// Pieces that long programs have staged.
    LongPieces = "redis_long_pieces",
    /// Pieces of replies for which connections have asked.
    ReplyPieces = "redis_reply_pieces",
    /// Processes that ended while a long program was half applied.
    LongInterrupted = "redis_long_interrupted",
    /// Redis values that were logged as patches.
    RedisPatches = "redis_patches",
    /// Keys that were written or deleted to write the journals of Redis collections back.
    RedisWriteBacks = "redis_write_backs",
    /// Redis requests that shared a series with other requests.
    RedisSeries = "redis_requests_in_series",
    /// Requests with a Lua script.
    RedisScripts = "redis_scripts",
    /// Counters of quotas that were not empty, and were compared with a recount.
    Recounts = "recounts",
    /// Operations that a full quota has refused.
    QuotaRefusals = "quota_refusals",
    /// Keys that the processes which run at the end have evicted from the caches which exist at the end.
    CacheEvictions = "cache_evictions",
    /// Caches whose removal was completed.
    CachesRemoved = "caches_removed",
    /// Keys next to caches, or in removed caches, that were found at the end.
    KeysBesideCaches = "keys_beside_caches",
    /// Cuts that were taken and compared.
    CutsTaken = "cuts_taken",
    /// Their holds.
    CutAttempts = "cut_attempts",
    /// Their late parts.
    LateParts = "late_parts",
    /// Pages of listings.
    Pages = "pages_listed",
    /// Histories that the checker could not decide.
    Undecided = "histories_undecided",
    /// Elections started.
    Elections = "elections",
    /// Terms led.
    TermsLed = "terms_led",
    /// Conflicts that truncated uncommitted entries.
    Truncations = "conflicts_truncated",
    /// Reads by lease.
    LeaseReads = "lease_reads",
    /// Reads by a round of heartbeats.
    IndexReads = "index_reads",
    /// Snapshots started for a follower.
    SnapshotsBegun = "snapshots_begun",
    /// Snapshots in transfer when the process or machine at one end stopped.
    SnapshotsInterrupted = "snapshots_interrupted",
    /// Snapshots continued after an interruption.
    SnapshotsResumed = "snapshots_resumed",
    /// Snapshots installed.
    SnapshotsInstalled = "snapshots_installed",
    /// Leaders that stepped down because of a stalled disk.
    StalledLeaders = "stalled_leaders",
    /// Leaders that stepped down because they lost their quorum.
    QuorumsLost = "quorums_lost",
    /// Answers repeated from the retry table.
    Replayed = "retries_answered_from_the_table",
    /// Segments of the log recycled.
    Recycled = "segments_recycled",
    /// Entries rewritten by log compaction.
    EntriesRewritten = "entries_rewritten",
    /// Flushes of stores.
    Flushes = "flushes",
    /// Failed flushes.
    FlushesFailed = "flushes_failed",
    /// Jobs of engines on disk.
    EngineJobs = "engine_jobs",
    /// Reads of workers that waited for the disk because they had not been announced.
    BlockedReads = "reads_that_blocked",
    /// Stores that a start converted because the node's engine has changed.
    StoresConverted = "stores_converted",
    /// Rows of tables that were damaged.
    TablesDamaged = "table_rows_damaged",
    /// Replicas that a start found damaged and closed. Each is counted once.
    Quarantines = "quarantines",
    /// Replicas marked as quarantined in the catalog that a later start found intact.
    WellAgain = "replicas_well_again",
    /// Requests that were returned because of a stale map and then served elsewhere.
    StaleMapsCorrected = "stale_maps_corrected",
    /// Answers of a replica that does not lead, from nodes with a newer map.
    StaleMaps = "stale_maps_told",
    /// Replicas that were replaced by new ones.
    Replaced = "replicas_replaced",
    /// Learners that became voters.
    Promoted = "learners_promoted",
    /// Damaged nodes that were complete again.
    Repaired = "nodes_repaired",
    /// Records applied by the catalog.
    CatalogRecords = "catalog_records_applied",
    /// Maps passed from a member to its workers.
    MapsSpread = "maps_spread",
    /// Checks at which nodes had different map epochs.
    EpochsDiffered = "looks_at_different_epochs",
    /// Copies of the catalog written to disk.
    CatalogsSaved = "catalog_files_written",
    /// Starts that found a copy of the catalog.
    CatalogsFound = "catalog_files_found",
    /// Starts that found no usable copy.
    CatalogsMissed = "catalog_files_missed",
    /// Replicas that a start found to have lost entries. They vote again once they have them back.
    EntriesLost = "replicas_that_lost_entries",
    /// Requests that timed out at a node.
    Timeouts = "timeouts",
    /// Processes started.
    Starts = "starts",
    /// Failed starts.
    StartsFailed = "starts_failed",
    /// Process crashes.
    Crashes = "process_crashes",
    /// Power losses.
    PowerLosses = "power_losses",
    /// Paused processes.
    Pauses = "pauses",
    /// Those during which the machine's clock stopped.
    StoppedClocks = "pauses_with_stopped_clocks",
    /// Partitions.
    Partitions = "partitions",
    /// Leaders deposed while they may hold a lease.
    LeaseAttacks = "lease_attacks",
    /// Bursts of puts that expire while they are pending.
    ShortLives = "short_lives",
    /// Nodes lost permanently after the faults had ended.
    NodesLost = "nodes_lost_for_good",
    /// Commands of the operator and of joining nodes that were executed.
    MembershipChanges = "membership_changes",
    /// Commands that were refused.
    CommandsRefused = "commands_refused",
    /// Nodes that joined.
    Joins = "joins",
    /// Nodes that took the place of lost ones.
    Replacements = "replacements",
    /// Drains.
    Drains = "drains",
    /// Nodes removed.
    Removals = "removals",
    /// Machines lost permanently during the first phase.
    MachinesLost = "machines_lost",
    /// Removed nodes that started again.
    RemovedReturned = "removed_nodes_returned",
    /// Replicas that moved to another node.
    Moves = "moves",
    /// Snapshots sent to replicas that were being added.
    SnapshotsOfMoves = "snapshots_during_moves",
    /// Failures of nodes that fail again and again.
    Flaps = "flaps",
    /// Outages of all nodes, or of all but one.
    Blackouts = "blackouts",
    /// Steps of a wall clock.
    ClockSteps = "clock_steps",
    /// Workers that have counted downtime during the life of their process.
    DowntimesCounted = "downtimes_counted",
    /// Long cuts in one direction.
    OneWayCuts = "one_way_cuts",
    /// Nodes that restarted at another address.
    AddressChanges = "address_changes",
    /// Outdated copies of disks that were refused.
    CopiesRefused = "copies_refused",
    /// Addresses that nodes found through their seeds.
    Discoveries = "addresses_discovered",
    /// Disks that were slow for a while.
    SlowDisks = "slow_disks",
    /// Times that a node suspected another one.
    Suspicions = "suspicions",
    /// Times that a node learned that another one is down.
    DeclaredDown = "declared_down",
    /// Nodes that were given up, so that their replicas were rebuilt.
    GivenUpNodes = "nodes_given_up",
    /// Those of them that returned before all their replicas were rebuilt.
    RepairsStopped = "repairs_stopped",
    /// Nodes lost permanently whose replicas were all rebuilt without a command.
    NodesRebuilt = "nodes_rebuilt",
    /// Connections cut.
    Cuts = "connections_cut",
    /// Frames delivered.
    Frames = "frames_delivered",
    /// Frames lost.
    FramesLost = "frames_lost",
    /// Frames that no connection accepted.
    FramesUnsent = "frames_unsent",
    /// Times that requests never left their node because no connection to the other one could be made.
    Unreached = "requests_that_never_left",
    /// Frames duplicated.
    FramesDoubled = "frames_doubled",
    /// Frames overtaken by later ones.
    FramesOvertaken = "frames_overtaken",
    /// Stalls of a disk lane.
    Stalls = "disk_stalls",
    /// Disks that were temporarily full.
    FullDisks = "full_disks",
    /// Runs with nodes of unequal size.
    UnequalRuns = "runs_with_unequal_nodes",
    /// Requests and operations of batches that were refused because a disk or a memory was full.
    StorageFull = "refused_as_storage_full",
    /// Keys that leaders evicted.
    KeysEvicted = "keys_evicted",
    /// Runs that ended by filling the memory of a node.
    MemoriesFilled = "memories_filled",
    /// Damaged ranges of synced data. They divide into the next four counts.
    Damages = "damaged_places",
    /// Bits flipped.
    BitsFlipped = "bits_flipped",
    /// Sectors that hold zeros.
    SectorsLost = "sectors_lost",
    /// Sectors that hold the data of another place.
    SectorsMisdirected = "sectors_misdirected",
    /// Ranges that were temporarily unreadable.
    Unreadable = "places_unreadable",
    /// Turns that took none of the waiting inputs.
    TurnsEmpty = "turns_that_took_nothing",
    /// Turns that took a part of the waiting inputs.
    TurnsCut = "turns_that_took_a_part",
    /// Turns that skipped the inputs of one source.
    SourcesHeld = "sources_held_back",
    /// Frames refused by connections that could have accepted them.
    FramesRefused = "frames_refused",
    /// Disk completions delivered late.
    CompletionsLate = "completions_late",
    /// Processes that flushed because another one started.
    FlushesOnStart = "flushes_on_a_start",
    /// Requests to hand over all leaderships of a process.
    HandOvers = "hand_overs",
    /// Leaderships handed over.
    Transfers = "leaders_that_handed_over",
    /// Times that a leader held back appends because too much was in flight to a follower.
    AppendsHeld = "appends_held",
    /// Proposals refused because too much was uncommitted.
    ProposalsRefused = "proposals_refused",
    /// Times that a replica held back writes because too many were in progress.
    WritesGathered = "writes_gathered",
    /// Committed entries that were applied in several parts.
    AppliesCut = "applies_cut",
    /// Snapshot chunks sent early because the log behind them was near its limit.
    ChunksUrgent = "chunks_urgent",
    /// Appends whose entries a leader had spilled from its memory.
    SpilledReads = "spilled_reads",
    /// Requests refused by a worker's admission control.
    RequestsRefused = "requests_refused",
    /// Requests refused because too many were in flight to other nodes.
    ForwardsRefused = "forwards_refused",
    /// Frames that reached their size limit during a turn.
    FramesSplit = "frames_split",
    /// Writes that waited because of large ones.
    WritesPutOff = "writes_put_off",
    /// Appends sent over the connection for snapshots.
    AppendsApart = "appends_apart",
    /// Appends and snapshots dropped because too much waited for their node.
    AppendsGivenUp = "appends_given_up",
    /// Frames with requests sent over the consensus connection.
    RequestsAlong = "requests_along",
    /// Frames with requests sent over a connection of their own.
    RequestsApart = "requests_apart",
    /// Ticks that postponed waking some quiesced groups.
    WakesPutOff = "wakes_put_off",
    /// Items of streams that came from other nodes.
    StreamItems = "stream_items",
    /// Parts of streams that the reader's node took over.
    StreamTakeovers = "stream_takeovers",
    /// Streams that gave up what they had read ahead.
    StreamRests = "stream_rests",
    /// Turns that continued a listing later.
    ListingsPutOff = "listings_put_off",
    /// Turns that reached their apply limit and left groups to the next turn.
    GroupsPutOff = "groups_put_off",
    /// Expire commands with the maximum number of keys.
    ExpiresFull = "expires_full",
    /// Log batches that waited for a segment.
    SegmentWaits = "segment_waits",
    /// Times that a node chose a relay.
    Tunnels = "tunnels",
    /// The time with lasting faults, in milliseconds.
    LastingMillis = "lasting_millis",
    /// Runs with lasting faults in which the cluster had to heal.
    LastingHealed = "lasting_healed",
    /// Restores to a time that have found a point, and those that were refused.
    TimedRestores = "timed_restores",
    TimedRestoresRefused = "timed_restores_refused",
    /// The time from the end of the faults until everything was healthy, in milliseconds.
    HealMillis = "heal_millis",
    /// The longest such time.
    HealMillisMax = "heal_millis_max",
}
