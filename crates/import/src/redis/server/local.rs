//! One Redis database in this process, which answers commands with the code of a node.

use std::cell::RefCell;
use std::time::Instant;

use bytes::Bytes;
use redis::{Cmd, Value};
use ringfort_redis::MemoryShard;
use ringfort_redis::connection::{Client, Connection, Limits};
use ringfort_request::redis::Effect;
use ringfort_types::ShardTime;
use ringfort_types::limits::REQUEST_BYTES_MAX;

use crate::redis::key::{Stop, encode, parse};
use crate::time::now_ms;

pub(crate) struct Local {
    shard: RefCell<MemoryShard>,
    /// The time 0 of the database.
    began: Instant,
}

impl Local {
    /// Takes the stored keys of a database, each with its value and its time to live in milliseconds.
    pub(crate) fn new(database: u32, stored: Vec<(Bytes, Bytes, Option<u64>)>) -> Self {
        let mut shard = MemoryShard::new(0);
        let client = Client { database, is_authenticated: true, ..Client::default() };
        let limits =
            Limits { value_bytes_max: REQUEST_BYTES_MAX, request_bytes_max: REQUEST_BYTES_MAX };
        shard.connection = Connection::new(client, limits);
        (shard.epoch_ms, shard.allows_long) = (now_ms(), true);
        shard.leader.allows_journals = true;
        let put = |(key, value, ttl_ms): (_, _, Option<u64>)| Effect::Put {
            key,
            value,
            due: ttl_ms.map(ShardTime),
        };
        shard.store.apply(stored.into_iter().map(put).collect());
        Self { shard: shard.into(), began: Instant::now() }
    }

    /// Each command has a reply, which may be an error.
    pub(crate) fn run(&self, commands: &[Cmd]) -> Result<Vec<Value>, Stop> {
        let mut shard = self.shard.borrow_mut();
        shard.store.time =
            ShardTime(u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX));
        let mut replies = format!("*{}\r\n", commands.len()).into_bytes();
        replies.append(&mut shard.feed(&encode(commands)));
        parse(redis::parse_redis_value(&replies).ok())
    }
}
