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
//! | `activity`, `slow_log` | what its requests have done, for figures and logs |
//! | `census`, `keyspace` | the numbers of keys for `INFO` |
//! | `clients` | the open connections of a worker |
//! | `master`, `turns`, `denied_events` | what `SENTINEL`, `CLIENT` and `CONFIG` keep for the whole node |
//! | `http` | the commands of `POST /v1/redis` |
//! | `commands` | the commands that a node answers by itself |

mod activity;
mod census;
pub(crate) mod clients;
pub(crate) mod commands;
mod denied_events;
pub(crate) mod http;
mod keyspace;
mod leader;
pub(crate) mod listener;
mod login;
mod master;
mod outbox;
pub(crate) mod pubsub;
pub(crate) mod scripts;
mod session;
mod slow_log;
mod socket;
mod turns;

use ringfort_listener::clock;
use ringfort_redis::pubsub::Peers;
use ringfort_types::{BootId, NodeNumber};

use crate::options::ServerOptions;

/// What the Redis listeners of all workers share.
pub(crate) struct Shared {
    pub(crate) broker: pubsub::Broker,
    census: keyspace::Census,
    ids: clients::Ids,
    slow_log: slow_log::SlowLog,
    master: master::Master,
    turns: turns::Turns,
    denied_events: denied_events::DeniedEvents,
}

impl Shared {
    pub(crate) fn new(options: &ServerOptions, node: NodeNumber, boot: BootId) -> Self {
        let random = u64::try_from(boot.0 >> 64).unwrap_or_default();
        Self {
            broker: pubsub::Broker::new(Peers::new(node, random, clock::now())),
            census: keyspace::Census::default(),
            ids: clients::Ids::new(node, random),
            slow_log: slow_log::SlowLog::default(),
            master: master::Master::new(options),
            turns: turns::Turns::default(),
            denied_events: denied_events::DeniedEvents::default(),
        }
    }
}
