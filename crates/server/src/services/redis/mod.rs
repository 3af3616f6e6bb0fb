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
//! | `tracking` | the invalidations of `CLIENT TRACKING` |
//! | `memberships` | the guard that takes it out of both, and returns its session |
//! | `activity`, `slow_log` | what its requests have done, for figures and logs |
//! | `census`, `keyspace` | the numbers of keys for `INFO` |
//! | `state`, `clients` | what all workers share, and the open connections of one worker |
//! | `sentinels`, `sentinel_addresses` | the Redis addresses of the other nodes |
//! | `master`, `turns`, `denied_events` | what `SENTINEL`, `CLIENT` and `CONFIG` keep for the whole node |
//! | `events` | the setting `notify-keyspace-events` |
//! | `http` | the commands of `POST /v1/redis` |
//! | `commands` | the commands that a node answers by itself |

mod activity;
mod census;
pub(crate) mod clients;
pub(crate) mod commands;
mod denied_events;
pub(crate) mod events;
pub(crate) mod http;
mod keyspace;
mod leader;
pub(crate) mod listener;
mod login;
mod master;
mod memberships;
mod outbox;
pub(crate) mod pubsub;
pub(crate) mod scripts;
mod sentinel_addresses;
mod sentinels;
mod session;
mod signal;
mod slow_log;
mod socket;
pub(crate) mod state;
pub(crate) mod tracking;
mod turns;
