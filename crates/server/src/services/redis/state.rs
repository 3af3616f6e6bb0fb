//! The state of the Redis service.

use ringfort_listener::clock;
use ringfort_redis::pubsub::Peers;
use ringfort_types::{BootId, Monotonic, NodeNumber};

use super::{
    clients, denied_events, keyspace, master, pubsub, sentinel_addresses, slow_log, tracking, turns,
};
use crate::options::ServerOptions;

/// What the Redis listeners of all workers share.
pub(crate) struct RedisState {
    pub(crate) broker: pubsub::Broker,
    pub(crate) tracking: tracking::shared::Tracking,
    /// When the node has started.
    pub(super) started: Monotonic,
    pub(super) census: keyspace::Census,
    pub(super) ids: clients::Ids,
    pub(super) slow_log: slow_log::SlowLog,
    pub(super) master: master::Master,
    pub(super) sentinels: sentinel_addresses::SentinelAddresses,
    pub(super) turns: turns::Turns,
    pub(super) denied_events: denied_events::DeniedEvents,
}

impl RedisState {
    pub(crate) fn new(
        options: &ServerOptions,
        node: NodeNumber,
        boot: BootId,
        started: Monotonic,
    ) -> Self {
        let random = u64::try_from(boot.0 >> 64).unwrap_or_default();
        Self {
            started,
            broker: pubsub::Broker::new(Peers::new(node, random, clock::now())),
            tracking: tracking::shared::Tracking::default(),
            census: keyspace::Census::default(),
            ids: clients::Ids::new(node, random),
            slow_log: slow_log::SlowLog::default(),
            master: master::Master::new(options),
            sentinels: sentinel_addresses::SentinelAddresses::default(),
            turns: turns::Turns::default(),
            denied_events: denied_events::DeniedEvents::default(),
        }
    }
}
