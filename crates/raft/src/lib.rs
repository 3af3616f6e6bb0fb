//! Raft for one consensus group, without clock, thread, file, socket or source of randomness.
//!
//! A host has one [`Group`] for each of its replicas, often thousands. It passes in what happened
//! (`handle_*`, `propose`, `read`) and polls what to do ([`Group::poll_effects`]). Several inputs may
//! come before one poll; their effects are merged.
//!
//! ```text
//!             messages, time, proposals, reads
//!                          │
//!                          ▼
//!   ┌────────────────── Group ──────────────────┐
//!   │ log in memory, term, vote, configuration, │
//!   │ durable index, progress of each peer      │
//!   └───────────────────────────────────────────┘
//!        │          │           │           │
//!     persist    messages    snapshots    apply, reads, role
//! ```
//!
//! # Invariants
//!
//! - **Promises are durable first.** A vote, an acknowledgement or a request for votes is sent only
//!   when the state that it promises is durable. The group itself holds these messages back.
//! - **Commit.** An entry is committed when a quorum has durable copies of it and it belongs to the
//!   leader's own term. In a joint configuration, both halves need a quorum. The leader's copy counts
//!   like any other: when it is durable.
//! - **Only informed replicas vote.** A replica knows the members of its group before it becomes a
//!   voter. A blank or damaged copy never votes.
//! - **Leases.** A leader's lease ends before any voter that granted it may vote again, also if the
//!   voter restarts.
//! - **Guards.** Each check of this kind is a named [`Guard`]. A test removes it and shows that another
//!   test then fails.
//!
//! # The contract between group and host
//!
//! ## Inputs
//!
//! `now` is a monotonic clock of the host that also runs while the machine is suspended. A group uses
//! the latest value that it has seen.
//!
//! | input | when |
//! | --- | --- |
//! | [`Group::new`] | once per start of a replica, with the state that log and engine have kept |
//! | [`Group::handle_tick`] | at [`Group::deadline`] at the latest; earlier calls are harmless. Not needed while the group is quiesced |
//! | [`Group::handle_message`] | a message arrived, from any source |
//! | [`Group::propose`], [`Group::propose_change`] | to replicate a payload, or to change the members |
//! | [`Group::read`], [`Group::can_read_now`] | to read what is committed now |
//! | [`Group::begin_term_check`], [`Group::handle_term_confirmed`] | one message between two nodes confirms the reads of all their groups; only after [`Group::allow_term_checks`] |
//! | [`Group::transfer`], [`Group::hold_transfer`], [`Group::set_priority`] | another replica should lead |
//! | [`Group::set_timing`] | the timeouts of the cluster have changed |
//! | [`Group::handle_persisted`] | a [`Persist`] and all earlier ones are durable |
//! | [`Group::handle_applied`] | the state machine has applied up to an index |
//! | [`Group::compact`] | the engine's durable state has reached an index, and the log's record of it is durable |
//! | [`Group::handle_snapshot_begun`], [`Group::handle_snapshot_chunk`], [`Group::handle_snapshot_failed`] | results of [`SnapshotEffect::Read`] |
//! | [`Group::handle_staged`], [`Group::handle_staging_failed`], [`Group::handle_installed`] | results of [`SnapshotEffect::Stage`] and [`SnapshotEffect::Install`] |
//! | [`Group::handle_unreachable`] | messages to a peer may be lost: the group resends them |
//! | [`Group::handle_disconnected`] | the connection to a peer broke or was refused: if the peer is the leader, the election is early |
//! | [`Group::handle_coalesced_heartbeat`], [`Group::handle_coalesced_ack`] | one heartbeat between two nodes covers all groups that they share |
//! | [`Group::handle_wake`] | a node of a quiesced group failed or restarted |
//!
//! ## Effects
//!
//! The host executes the parts of one [`Effects`] in this order, and those of an earlier one before
//! those of a later one:
//!
//! 1. `persist`: pass hard state and entries to the log, in one submission. The write may still be in
//!    progress while the host executes what follows and passes in new inputs; writes complete in order.
//!    Report it when it is durable, not before.
//! 2. `messages`: send them now, in any order. Everything that they promise is already durable. A
//!    leader's appends are not held back, so that its own disk and the network work in parallel.
//! 3. `snapshots`: read, stage or install. Reading and staging may take a while. Between a requested
//!    install and [`Group::handle_installed`], nothing is applied.
//! 4. `apply`: apply these entries in order, including those that contain configurations (the engine
//!    stores the newest applied one with its state), and report it. Entries may be applied before they
//!    are durable on this replica, but no state beyond [`Group::durable`] may become durable.
//! 5. `reads`: serve them once the given index is applied. Those in `reads_lost` are never confirmed.
//! 6. `role`: the replica became leader or stopped leading. A proposal of an older term that is not
//!    applied yet may be lost or may still be committed: its outcome is unknown until its index is
//!    applied, with the same term or another.
//!
//! ## Duties of the host
//!
//! - It never reports a write or an install as durable that could still be lost.
//! - At start it passes in the hard state, base, configuration and entries that log and engine hold,
//!   all of them durable, and what is missing ([`Lost`]). If neither is proven, it says so.
//! - A replica of a new group starts once with the initial configuration
//!   ([`Configuration::initial`]), before anything is written under its id. A replica that joins
//!   starts blank, and is a learner before it is a voter.
//! - A replica id is never reused: a disk that lost everything comes back under a new id.
//! - Those [`Settings`] that say so have the same value on all replicas. Clocks drift by less than
//!   [`Settings::lease_margin`] over one [`Settings::lease`], or reads use [`Reads::Index`].
//! - If this node has granted a lease for a quiesced group, it calls [`Group::handle_wake`] before it
//!   passes in a peer's message that may ask for a vote.
//!
//! ## Guarantees of the group
//!
//! - No message causes a panic. Impossible messages are dropped and counted ([`Counters`]).
//! - A broken invariant of the group or its host is a panic whose message begins with `raft:` and names
//!   the invariant.
//! - Memory for entries is bounded by [`Settings::uncommitted_bytes_max`],
//!   [`Settings::trailing_bytes`] and the entries that are not applied yet. A slow peer costs only the
//!   messages in flight to it.
//!
//! # Sources
//!
//! Ongaro, "Consensus: Bridging Theory and Practice" (the dissertation; comments name the sections);
//! Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm"; and the experience of
//! etcd's raft. The modules describe what goes beyond these sources: leases that start when the
//! heartbeat is sent, lease promises that outlive terms, learners that replace a voter, and the refusal
//! of blank and damaged copies.
//!
//! # Not included
//!
//! The encoding of payloads and messages, forwarding of proposals, the content of snapshots, and
//! decisions about which replicas a group should have.

mod config;
mod configuration;
mod delivery;
mod effects;
mod group;
mod guard;
mod log;
mod log_writes;
mod message;
mod position;
mod progress;
mod quorum;
mod refusal;
mod shrink;
mod status;

pub use config::{Config, DataLoss, InitialState, Priority, Reads, Settings};
pub use configuration::{
    CONFIGURATION_MARK, Change, ChangeError, Configuration, ConfigurationAge, DecodeError, Learner,
    MEMBERS_MAX,
};
pub use effects::{Effects, Persist, PersistId, ReadReady, Role, SnapshotEffect};
pub use group::{Group, TransferError};
pub use guard::{Guard, Guards};
pub use message::{Body, Message, ReadId, ReportedLoss, Round, SnapshotId, SnapshotMeta};
pub use position::Position;
pub use progress::ReplicationState;
pub use quorum::{Election, election, majority_value, quorum_value};
pub use refusal::{LeaderHint, ProposeError};
pub use status::{Counters, PeerStatus, Status};
