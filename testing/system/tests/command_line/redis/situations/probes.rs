//! One small use of each Redis feature, which every situation repeats.

use anyhow::{Context, Result};
use ringfort_testkit::{RedisClient, wait_until};

use crate::command_line::redis::database::{Database, STEPS};
use crate::command_line::redis::support::{
    EventSubscriber, TIMEOUT, assert_begins, await_info, connect, expect,
};

/// The test client separates words by spaces, so scripts have none.
const DECREMENT: &str = "return(redis.call('decr','count'))";
/// Runs [`DECREMENT`] by its SHA-1.
pub(super) const STORED_SCRIPT: &str = "EVALSHA c54df3738928967e33c0c325d9b601483c6a8c0b 0";
/// Exceeds the work of a round, and has a reply in pieces.
const LONG_SCRIPT: &str =
    "EVAL redis.call('incrby','count',0)for\ti=1,1e6\tdo\tend\treturn(('v'):rep(9999)) 0";
/// Returns the difference between `DBSIZE` and the number of keys.
pub(super) const MISCOUNTED_KEYS: &str =
    "EVAL return(redis.call('dbsize')-#redis.call('keys','*')) 0";
/// With so many keys, `DBSIZE` reads a counter.
const PLAIN_KEYS: usize = 1100;
/// Its function returns the field `timed`.
const LIBRARY: &str = "#!lua\tname=fields\nredis.register_function('timed',function()return(redis.call('hget','fields','timed'))end)";
/// So many changes of one command begin a journal.
const FIELDS: usize = 300;
const PUSHERS: usize = 3;
/// The pipelines of all pushers together fit into one series.
const PUSHES: usize = 20;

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

    pub(super) fn store(self) -> Result<()> {
        self.store_for_level_7()?;
        self.store_for_level_8()
    }

    /// Stores a library, and a hash with a journal and two fields that expire.
    pub(super) fn store_for_level_8(self) -> Result<()> {
        let mut client = self.client()?;
        wait_until("the feature level", TIMEOUT, || {
            let reply = client.call(&format!("FUNCTION LOAD {LIBRARY}"))?;
            Ok((!reply.contains("feature level")).then(|| assert_eq!(reply, "$6 fields")))
        })?;
        let fill = |value| String::from_iter((0..FIELDS).map(|it| format!(" {it} {value:050}")));
        expect(
            &mut client,
            &[
                (&format!("HSET fields{}", fill(0)), &format!(":{FIELDS}")),
                (&format!("HSET fields{}", fill(1)), ":0"),
                ("HSETEX fields EX 9999 FIELDS 1 timed 1", ":1"),
                ("HSETEX fields PX 1 FIELDS 1 brief 1", ":1"),
            ],
        )
    }

    /// Adds a consumer group with a pending and a new entry, a HyperLogLog, a place and a bitmap to [`Self::store_collections`].
    pub(super) fn store_for_level_7(self) -> Result<()> {
        self.store_collections()?;
        self.store_other_types()
    }

    /// Stores strings, a script, and a collection with pages of each type. The log gets patches and series.
    fn store_collections(self) -> Result<()> {
        self.database().grow(STEPS);
        let plain = String::from_iter((0..PLAIN_KEYS).map(|key| format!(" plain{key} 1")));
        expect(
            &mut self.client()?,
            &[
                (&format!("MSET{plain}"), "+OK"),
                ("SET count 7 EX 9999", "+OK"),
                (&format!("SCRIPT LOAD {DECREMENT}"), "$40 "),
                (&format!("SET text {}", "-".repeat(20_000)), "+OK"),
                ("SETRANGE text 9999 patch", ":20000"),
                ("EXPIRE text 9999", ":1"),
                ("DEL plain0", ":1"),
            ],
        )?;
        self.push_together(|| ())
    }

    fn store_other_types(self) -> Result<()> {
        expect(
            &mut self.client()?,
            &[
                ("XADD work 1 f v", "$3"),
                ("XGROUP CREATE work g 0", "+OK"),
                ("XREADGROUP GROUP g a STREAMS work >", "*1"),
                ("XADD work 2 f v", "$3"),
                ("PFADD visitors a b c", ":1"),
                ("GEOADD places 13.36 38.11 palermo", ":1"),
                ("SETBIT bits 99999 1", ":0"),
            ],
        )
    }

    /// Reads everything that [`Self::store`] has stored, and writes so that the check can be repeated.
    pub(super) fn check(self) -> Result<()> {
        self.check_level_7()?;
        self.check_level_8("HSETEX fields EX 9999 FIELDS 1 timed 1")
    }

    /// `change` has to write the hash `fields`, which a function has read for a connection with tracking.
    pub(super) fn check_level_8(self, change: &str) -> Result<()> {
        let [mut client, mut cacher] = connect([self.redis_port; 2])?;
        wait_until("the expiry", TIMEOUT, || {
            Ok((client.call("HEXISTS fields brief")? == ":0").then_some(()))
        })?;
        expect(
            &mut client,
            &[
                ("HLEN fields", &format!(":{}", FIELDS + 1)),
                ("HGET fields 7", &format!("$50 {:050}", 1)),
                ("HTTL fields FIELDS 2 7 timed", "*2 :-1 :9"),
            ],
        )?;
        expect(&mut cacher, &[("HELLO 3", "%7"), ("CLIENT TRACKING ON", "+OK")])?;
        // A node may invalidate everything at any time, for example after an election.
        let mut reply = cacher.call("FCALL timed 0")?;
        while reply.starts_with('>') {
            reply = cacher.reply()?;
        }
        assert_eq!(reply, "$1 1");
        expect(&mut client, &[(change, ":1")])?;
        assert_begins(&cacher.reply()?, ">2 $10 invalidate");
        Ok(())
    }

    pub(super) fn check_level_7(self) -> Result<()> {
        self.check_collections()?;
        expect(
            &mut self.client()?,
            &[
                (LONG_SCRIPT, "$9999 v"),
                ("XREADGROUP GROUP g a STREAMS work 0", "*1 *2 $4 work *1 *2 $3 1-0 *2"),
                ("XREADGROUP GROUP g b STREAMS work >", "*1 *2 $4 work *1 *2 $3 2-0 *2"),
                ("XAUTOCLAIM work g a 0 2 JUSTID", "*3 $3 0-0 *1 $3 2-0 *0"),
                ("XACK work g 2-0", ":1"),
                ("XGROUP SETID work g 1", "+OK"),
                ("XPENDING work g", "*4 :1 $3 1-0 $3 1-0 *1 *2 $1 a $1 1"),
                ("PFCOUNT visitors", ":3"),
                ("GEOSEARCH places FROMLONLAT 13 38 BYRADIUS 99 km", "*1 $7 palermo"),
                ("BITOP NOT inverse bits", ":12500"),
                ("BITPOS inverse 0", ":99999"),
                ("SORT set ALPHA DESC STORE sorted", &format!(":{STEPS}")),
                ("DEL inverse sorted", ":2"),
                (MISCOUNTED_KEYS, ":0"),
            ],
        )
    }

    fn check_collections(self) -> Result<()> {
        assert_eq!(self.database().audit(), STEPS);
        assert!(!self.pushed()?.is_empty());
        self.push_together(|| ())?;
        expect(
            &mut self.client()?,
            &[
                (MISCOUNTED_KEYS, ":0"),
                ("GETRANGE text 9998 10004", "$7 -patch-"),
                ("TTL text", ":9"),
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

    /// Several clients each send a pipeline of pushes to one list, which the leader can run as series. Each reply has to name the place of
    /// its element. `meanwhile` runs before the clients read their replies.
    pub(super) fn push_together(self, meanwhile: impl FnOnce()) -> Result<()> {
        let (mut clients, mut expected) = (connect([self.redis_port; PUSHERS])?, self.pushed()?);
        for (pusher, client) in clients.iter_mut().enumerate() {
            let pushes = elements(pusher).map(|element| format!("RPUSH shared {element}\r\n"));
            client.send(&String::from_iter(pushes))?;
        }
        meanwhile();
        expected.resize(expected.len() + PUSHERS * PUSHES, String::new());
        for (pusher, client) in clients.iter_mut().enumerate() {
            for element in elements(pusher) {
                let reply = client.reply()?;
                expected[reply[1..].parse::<usize>().context(reply)? - 1] = element;
            }
        }
        assert_eq!(self.pushed()?, expected);
        Ok(())
    }

    /// The list of [`Self::push_together`], which must consist of whole pipelines in their order.
    fn pushed(self) -> Result<Vec<String>> {
        let reply = self.client()?.call("LRANGE shared 0 -1")?;
        let list = Vec::from_iter(reply.split(' ').skip(2).step_by(2).map(String::from));
        for pusher in 0..PUSHERS {
            let own = list.iter().filter(|it| it.starts_with(&pusher.to_string())).cloned();
            let pipelines =
                (0..list.len().div_ceil(PUSHERS * PUSHES)).flat_map(|_| elements(pusher));
            assert!(reply.starts_with('*') && own.eq(pipelines), "{reply:.300}");
        }
        Ok(list)
    }

    /// Checks the keyspace events of a command and of an expiry. Events must be on.
    pub(super) fn check_events(self) -> Result<()> {
        let mut events = EventSubscriber::new(self.redis_port, "brief")?;
        expect(&mut self.client()?, &[("SET brief 1 PX 1", "+OK")])?;
        events.expect(&["set", "expire", "expired"])
    }

    /// Lets one client block on the list `jobs`, one on a group of the stream `tasks`, and one subscribe to the channel and the shard channel `news`.
    pub(super) fn wait(self) -> Result<Waiting> {
        let [mut blocked, mut consumer, mut subscriber] = connect([self.redis_port; 3])?;
        assert_begins(&subscriber.call("SUBSCRIBE news")?, "*3 $9 subscribe");
        assert_begins(&subscriber.call("SSUBSCRIBE news")?, "*3 $10 ssubscribe");
        assert_begins(&consumer.call("XGROUP CREATE tasks g 0 MKSTREAM")?, "+OK");
        consumer.send("XREADGROUP GROUP g a BLOCK 0 STREAMS tasks >\r\n")?;
        blocked.send("BLPOP jobs 0\r\n")?;
        await_info(self.redis_port, "blocked_clients:2")?;
        Ok(Waiting { blocked, consumer, subscriber })
    }

    fn database(self) -> Database {
        Database { port: self.http_port, number: 0 }
    }
}

fn elements(pusher: usize) -> impl Iterator<Item = String> {
    (0..PUSHES).map(move |push| format!("{pusher}{push:040}"))
}

pub(super) struct Waiting {
    blocked: RedisClient,
    consumer: RedisClient,
    subscriber: RedisClient,
}

impl Waiting {
    /// Counts the subscriber through a node, and serves all clients through that node.
    pub(super) fn serve(self, through: Probes) -> Result<()> {
        expect(
            &mut through.client()?,
            &[
                ("PUBSUB NUMSUB news", "*2 $4 news :1"),
                ("PUBSUB SHARDNUMSUB news", "*2 $4 news :1"),
                ("RPUSH jobs job", ":1"),
                ("XADD tasks 1 f v", "$3"),
                ("PUBLISH news sent", ":1"),
                ("SPUBLISH news sent", ":1"),
            ],
        )?;
        self.receive()
    }

    /// Checks that the next replies are the job `job`, the entry 1, and the message `sent` of both channels.
    pub(super) fn receive(mut self) -> Result<()> {
        assert_eq!(self.blocked.reply()?, "*2 $4 jobs $3 job");
        assert_eq!(self.subscriber.reply()?, "*3 $7 message $4 news $4 sent");
        assert_eq!(self.subscriber.reply()?, "*3 $8 smessage $4 news $4 sent");
        assert_begins(&self.consumer.reply()?, "*1 *2 $5 tasks *1 *2 $3 1-0");
        Ok(())
    }
}
