//! What the crates on the path of a Redis command share: the [`keys`] of a database, the messages between a connection and the leader of
//! its database, and the view of the store on which the leader runs commands. `ringfort_redis` has the protocol and the commands.

mod alarms;
mod effect;
mod events;
pub mod keys;
mod libraries;
mod messages;
mod patch;
mod programs;
mod store;
mod subscribers;
mod wire;

pub use alarms::AlarmHints;
pub use effect::{Effect, EffectRef, Effects};
pub use events::{Event, Events};
pub use libraries::{
    FoundLibraries, FunctionEntry, LIBRARY_INDEX_BYTES_MAX, LIBRARY_TEXT_BYTES_MAX, Library,
    LibraryEntry, LibraryIndex, LibraryNote, Revocation,
};
pub use messages::{
    Activity, Blocked, Ending, Grants, Part, PieceRequest, RedisAnswer, RedisRequest, RedisWait,
    RedisWoken, ReplyPieces, Shape, UsedKeys, WatchedKeys,
};
pub use patch::Patch;
pub use programs::{
    Call, CallNotes, Calls, Program, ProgramIter, ProgramOptions, Programs, Watched,
};
pub use store::{DatabaseSize, Expiring, Listing, Obstacle, Store, Stored};
pub use subscribers::{
    LeaseGrant, SubscriberCount, SubscriberNote, SubscriberReceipt, SubscriberReport, Subscription,
    SubscriptionKind,
};
