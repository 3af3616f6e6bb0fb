//! Detects copies of a data directory that lack acknowledged writes, and second clusters (RFD 20).
//!
//! A directory gets a new [`Mark`] at each start, and about once a second while its log is written. It keeps the latest mark of each
//! start: its [`Lineage`]. Frames carry the newest mark, and every other node stores it. A hello carries the lineage.
//!
//! ```text
//!   original   a1 a2 a3 ─ b4 b5 b6      other nodes have seen b6
//!   copy       a1 a2 a3 ─ c4            its lineage lacks b6: it is refused
//! ```
//!
//! # Invariants
//!
//! - **Durable first.** A mark is announced only when it is durable, and a directory never loses a mark. So a restart, a crash or a new
//!   address never causes a refusal. The marks are not in the log, so damage of the log causes none either.
//! - **Only writers announce.** A process announces no mark until it has written to its log. A copy that has done nothing cannot cause
//!   the refusal of its original.
//! - **Doubt admits.** A directory that has forgotten its marks is admitted.
//!
//! # Not included
//!
//! A copy is admitted by nodes that have seen no later mark. The live clone of a virtual machine is the same start as its original.

mod calls;
mod file;
mod ledger;
mod marks;
mod refusal;
#[cfg(test)]
mod tests;

pub use calls::{ForeignCall, LoneFounder, generated_id};
pub use file::{LINEAGE_FILE, LINEAGE_FILE_NEW};
pub use ledger::{Ledger, LedgerOwner};
pub use marks::{Lineage, Mark};
pub use refusal::{Cause, REFUSAL_FILE, StoredRefusal, has_always_been_alone};
