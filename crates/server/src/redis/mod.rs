//! The listener of the Redis protocol. It gives sockets, a clock and users to the connections of `ringfort-redis`.
//!
//! | module | content |
//! | --- | --- |
//! | `listener` | accepts connections, and does a worker's periodic work |
//! | `session` | the loop of one connection |
//! | `socket` | its bytes, and their share of the memory budget |
//! | `login` | its credentials and permissions |
//! | `leader` | its requests to the leader of a database |
//! | `outbox` | its messages, if it is a subscriber |
//! | `pubsub` | the subscribers of the node |
//! | `census`, `keyspace` | the estimated numbers of keys |
//! | `clients` | the open connections of a worker |
//! | `http` | the commands of `POST /v1/redis` |
//! | `commands` | the commands that a node answers by itself |

mod census;
pub(crate) mod clients;
mod commands;
pub(crate) mod http;
mod keyspace;
mod leader;
pub(crate) mod listener;
mod login;
mod outbox;
mod pubsub;
pub(crate) mod scripts;
mod session;
mod socket;

/// What the Redis listeners of all workers share.
#[derive(Default)]
pub(crate) struct Shared {
    pub(crate) broker: pubsub::Broker,
    census: keyspace::Census,
}
