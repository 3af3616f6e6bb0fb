//! Does for a [`Connection`] what the server's listener does: turns its actions into requests, and passes the results back.

use std::sync::Arc;
use std::time::Duration;

use ringfort_node::KeyRequest;
use ringfort_redis::connection::{Action, Connection, Sessions};
use ringfort_redis::testing::Server;
use ringfort_request::redis::{RedisRequest, RedisWait, keys};
use ringfort_request::{Expected, Follow, RequestResult, ShardRequest};
use ringfort_types::Monotonic;

/// The time for a request besides its intended wait.
const REQUEST_TIME: Duration = Duration::from_secs(5);

/// What a connection needs next.
pub(in crate::cluster) enum Next {
    /// The result of this request, which has this timeout.
    Ask(Box<KeyRequest>, Duration),
    Sleep(Monotonic),
    /// All commands have their replies.
    Idle,
    Closed,
}

#[derive(Debug)]
pub(in crate::cluster) struct Link {
    pub(super) connection: Connection,
    /// Whether the open request is the wait of a blocked command. A wait takes no element.
    pub(super) is_waiting: bool,
}

/// The next request that frees an answer or a reply. Its result does not matter.
pub(in crate::cluster) fn release(
    now: Monotonic,
    sessions: &mut Sessions,
    shards: u32,
) -> Option<KeyRequest> {
    let request = sessions.poll_release(now)?;
    Some(KeyRequest::Redis(keys::shard_of(request.database, shards), request.into()))
}

impl Link {
    pub(in crate::cluster) fn new(database: u32) -> Self {
        let mut connection = Server::connect();
        connection.client.database = database;
        Self { connection, is_waiting: false }
    }

    /// Takes inline commands that are separated by semicolons.
    pub(in crate::cluster) fn send(&mut self, commands: &str) {
        let lines = commands.replace(';', "\r\n") + "\r\n";
        self.connection.input().extend_from_slice(lines.as_bytes());
    }

    pub(in crate::cluster) fn take_output(&mut self) -> String {
        String::from_utf8_lossy(&std::mem::take(self.connection.output())).into_owned()
    }

    pub(in crate::cluster) fn poll(
        &mut self,
        now: Monotonic,
        sessions: &mut Sessions,
        shards: u32,
    ) -> Next {
        let action = self.connection.poll(now, sessions, &|_| 0);
        self.connection.take_finished().for_each(drop);
        self.is_waiting = matches!(action, Action::Wait(..));
        match action {
            Action::Send { request, deadline } => {
                let body = KeyRequest::Redis(keys::shard_of(request.database, shards), request);
                Next::Ask(Box::new(body), deadline.since(now))
            }
            Action::Wait(read, wait) => {
                let shard = keys::shard_of(read.database, shards);
                let follow = Follow { wait, ..read.to_shard(shard).0 };
                Next::Ask(Box::new(follow.into()), wait + REQUEST_TIME)
            }
            Action::Sleep(until) => Next::Sleep(until),
            // Only the last reply of a pipeline is ever large.
            Action::Read | Action::Continue => Next::Idle,
            Action::Close => Next::Closed,
            other => unreachable!("no simulated command leads to {other:?}"),
        }
    }

    /// Takes the result of a [`Next::Ask`].
    pub(in crate::cluster) fn handle_result(
        &mut self,
        now: Monotonic,
        sessions: &mut Sessions,
        result: RequestResult,
    ) {
        if self.is_waiting {
            self.connection.handle_woken(now, Expected::<RedisWait>::default().answer(result));
        } else {
            let answer = Expected::<Arc<RedisRequest>>::default().answer(result);
            self.connection.handle_answer(now, sessions, answer);
        }
    }
}
