//! One small use of each Redis feature, which every situation repeats.

use anyhow::Result;
use ringfort_testkit::RedisClient;

use crate::command_line::redis::database::{Database, STEPS};
use crate::command_line::redis::support::{
    EventSubscriber, assert_begins, await_info, connect, expect,
};

/// The test client separates words by spaces, so scripts have none.
const DECREMENT: &str = "return(redis.call('decr','count'))";
/// Runs [`DECREMENT`] by its SHA-1.
pub(super) const STORED_SCRIPT: &str = "EVALSHA c54df3738928967e33c0c325d9b601483c6a8c0b 0";
/// Exceeds the work of a round, and has a reply in pieces.
const LONG_SCRIPT: &str =
    "EVAL redis.call('incrby','count',0)for\ti=1,1e6\tdo\tend\treturn(('v'):rep(9999)) 0";

/// Database 0 through one node.
#[derive(Clone, Copy)]
pub(super) struct Probes {
    pub(super) http_port: u16,
    pub(super) redis_port: u16,
}

impl Probes {
    pub(super) fn client(self) -> Result<RedisClient> {
        RedisClient::connect(self.redis_port, None)
    }

    /// Stores a string, a script, a pending entry, and a collection with pages of each type.
    pub(super) fn store(self) -> Result<()> {
        self.database().grow(STEPS);
        let load = format!("SCRIPT LOAD {DECREMENT}");
        expect(
            &mut self.client()?,
            &[
                ("SET count 7 EX 9999", "+OK"),
                (&load, "$40 "),
                ("XADD work 1 f v", "$3"),
                ("XGROUP CREATE work g 0", "+OK"),
                ("XREADGROUP GROUP g a STREAMS work >", "*1"),
            ],
        )
    }

    /// Reads everything that [`Self::store`] has stored, and writes in a long script and a block that leave all values as they are.
    pub(super) fn check(self) -> Result<()> {
        assert_eq!(self.database().audit(), STEPS);
        expect(
            &mut self.client()?,
            &[
                (LONG_SCRIPT, "$9999 v"),
                ("XREADGROUP GROUP g a STREAMS work 0", "*1 *2 $4 work *1 *2 $3 1-0 *2"),
                ("WATCH count list", "+OK"),
                ("MULTI", "+OK"),
                ("INCR count", "+QUEUED"),
                (STORED_SCRIPT, "+QUEUED"),
                ("RPUSH list last", "+QUEUED"),
                ("RPOP list", "+QUEUED"),
                ("TTL count", "+QUEUED"),
                ("EXEC", &format!("*5 :8 :7 :{} $4 last :9", STEPS + 1)),
            ],
        )
    }

    /// Checks the keyspace events of a command and of an expiry. Events must be on.
    pub(super) fn check_events(self) -> Result<()> {
        let mut events = EventSubscriber::new(self.redis_port, "brief")?;
        expect(&mut self.client()?, &[("SET brief 1 PX 1", "+OK")])?;
        events.expect(&["set", "expire", "expired"])
    }

    /// Lets one client block on the list `jobs`, and another one subscribe to the channel `news`.
    pub(super) fn wait(self) -> Result<Waiting> {
        let [mut blocked, mut subscriber] = connect([self.redis_port; 2])?;
        assert_begins(&subscriber.call("SUBSCRIBE news")?, "*3 $9 subscribe");
        blocked.send("BLPOP jobs 0\r\n")?;
        await_info(self.redis_port, "blocked_clients:1")?;
        Ok(Waiting { blocked, subscriber })
    }

    fn database(self) -> Database {
        Database { port: self.http_port, number: 0 }
    }
}

pub(super) struct Waiting {
    pub(super) blocked: RedisClient,
    pub(super) subscriber: RedisClient,
}

impl Waiting {
    /// Sends a job and a message through a node, and checks that both arrive.
    pub(super) fn serve(self, through: Probes) -> Result<()> {
        expect(&mut through.client()?, &[("RPUSH jobs job", ":1"), ("PUBLISH news sent", ":")])?;
        self.receive()
    }

    /// Checks that the next replies are the job `job` and the message `sent`.
    pub(super) fn receive(mut self) -> Result<()> {
        assert_eq!(self.blocked.reply()?, "*2 $4 jobs $3 job");
        assert_eq!(self.subscriber.reply()?, "*3 $7 message $4 news $4 sent");
        Ok(())
    }
}
