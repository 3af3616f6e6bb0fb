//! What the crates on the path of a Redis command share: the [`keys`] of a database, the messages between a connection and the leader of
//! its database, and the view of the store on which the leader runs commands. `ringfort_redis` has the protocol and the commands.

pub mod keys;
mod messages;
mod store;

pub use messages::{
    Blocked, Call, Ending, Grants, Part, Program, RedisAnswer, RedisRequest, RedisWait, RedisWoken,
    Shape, Watched, WatchedKeys,
};
pub use store::{Effect, Listing, Obstacle, Store, Stored};
