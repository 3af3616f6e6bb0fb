//! What the crates on the path of a Redis command share: the [`keys`] of a database, the messages between a connection and the leader of
//! its database, and the view of the store on which the leader runs commands. `ringfort_redis` has the protocol and the commands.

mod effect;
mod events;
pub mod keys;
mod messages;
mod patch;
mod store;
mod subscribers;

pub use effect::Effect;
pub use events::{Event, Events};
pub use messages::{
    Activity, Blocked, Call, Ending, Grants, Part, PieceRequest, Program, RedisAnswer,
    RedisRequest, RedisWait, RedisWoken, ReplyPieces, Shape, Watched, WatchedKeys,
};
pub use patch::Patch;
pub use store::{DatabaseSize, Expiring, Listing, Obstacle, Store, Stored};
pub use subscribers::{
    LeaseGrant, SubscriberCount, SubscriberNote, SubscriberReceipt, SubscriberReport, Subscription,
    SubscriptionKind,
};
