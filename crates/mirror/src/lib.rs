//! How a cluster follows another one, and takes its place (`docs/rfd/0034-mirrors.md`).
//!
//! ```text
//!   start ─▶ Starting ─▶ Clearing ─▶ Copying ─▶ Following ─▶ Opening ─▶ Serving ─▶ HandingOver
//!                           ▲                       ▲                      │           │
//!                           └─ rejoin ─ Superseded ◀┼──────────────────────┘           ▼
//!                                                   └──────────────────────────── HandedOver
//! ```
//!
//! Each cluster has one record. A [`command`] only changes that record. The [`Runner`] brings the shards into its state, and reads the
//! record of the other cluster. No cluster writes to the other one.
//!
//! This is a core: its futures wait only for its [`Host`], which is a server or the simulator. Dropping one is as safe as a crash.
//!
//! # Invariants
//!
//! - A shard applies changes of a cut only after the record has declared that all shards have staged it.
//! - A mirror is promoted by a switchover only after it has read that the primary has given up its role for good.
//! - A runner changes shards only under an epoch of the record that it has written itself. A shard refuses earlier epochs.
//! - Data is deleted only by a command, and only while a primary with a complete state answers.

mod budget;
mod calls;
mod commands;
mod copy;
mod follow;
mod lost;
mod record;
mod roles;
mod runner;
mod shards;
mod status;

pub use calls::{Clusters, Host};
pub use commands::{Action, Command, command};
pub use lost::{Lost, lost_writes};

pub use runner::{Runner, commands_given};
pub use status::{Status, status};
