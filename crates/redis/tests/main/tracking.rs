//! `CLIENT TRACKING` on a database in memory, whose history the test hands to the feeds.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringfort_redis::connection::{Action, Client, Connection, Sessions};
use ringfort_redis::testing::Server;
use ringfort_redis::tracking::{Escort, FeedRead, Hearing, Options, SILENCE_MAX, Tracker};
use ringfort_redis::{Admission, Moment, Protocol, Reply, Round};
use ringfort_request::redis::{Grants, RedisAnswer, RedisRequest, keys};
use ringfort_request::{Change, Followed, HistoryPage};
use ringfort_types::Monotonic;

struct Node {
    server: Server,
    history: Vec<Bytes>,
    tracker: Tracker,
    /// The reads that wait for a change.
    reads: Vec<FeedRead>,
    clients: BTreeMap<u64, (Connection, Escort)>,
    sessions: Sessions,
    now: Monotonic,
}

impl Node {
    /// Has a client for each of the arguments of `CLIENT TRACKING`, with ids from 0.
    fn new(clients: &[&str]) -> Self {
        let (server, sessions) = (Server::new(1), Sessions::new(2));
        let (history, mut tracker, reads, all, now): (_, Tracker, _, _, _) = Default::default();
        tracker.set_limit(64 << 20);
        let mut node = Self { server, history, tracker, reads, clients: all, sessions, now };
        for (id, options) in (0..).zip(clients) {
            node.clients.insert(id, (Server::connect(), Escort::new(id)));
            assert_eq!(node.call(id, &format!("CLIENT TRACKING {options}")), "+OK");
        }
        node
    }

    /// Writes through another node.
    fn write(&mut self, commands: &str) {
        self.record(|server| server.run(&commands.replace(';', "\r\n")));
    }

    fn record<T>(&mut self, work: impl FnOnce(&mut Server) -> T) -> T {
        let before = self.server.store.keys.clone();
        let (result, after) = (work(&mut self.server), &self.server.store.keys);
        let gone = before.keys().filter(|key| !after.contains_key(*key));
        let set = after
            .iter()
            .filter(|(key, it)| before.get(*key).is_none_or(|old| old.version != it.version));
        self.history.extend(gone.chain(set.map(|(key, _)| key)).cloned());
        result
    }

    /// Answers the reads of the feeds until they all wait.
    fn feed(&mut self) {
        loop {
            self.reads.extend(self.tracker.poll(self.now, 1));
            let end = self.history.len() as u64;
            let Some(FeedRead { sent, follow, .. }) = self.reads.extract_if(.., |it| {
                it.follow.wait.is_zero()
                    || matches!(&it.follow.what, Followed::History(read) if read.after < Some(end))
            }).next() else { return };
            let Followed::History(read) = follow.what else { unreachable!() };
            let all = (1..).zip(&self.history).map(|(position, key)| Change {
                position,
                key: key.clone(),
                ..Change::default()
            });
            let is_new = |it: &Change| {
                it.position > read.after.unwrap_or(end) && it.concerns(&read.selectors[0])
            };
            let page = HistoryPage {
                changes: all.filter(is_new).collect(),
                through: end,
                end,
                ..HistoryPage::default()
            };
            self.tracker.handle_result(self.now, sent, Ok(page.into()));
        }
    }

    fn call(&mut self, id: u64, commands: &str) -> String {
        self.call_with(id, commands, |node, request| node.record(|it| it.execute(request)))
    }

    /// Does what the server's session does, and returns the replies.
    fn call_with(
        &mut self,
        id: u64,
        commands: &str,
        mut execute: impl FnMut(&mut Self, &Arc<RedisRequest>) -> RedisAnswer,
    ) -> String {
        let (mut connection, mut escort) = self.clients.remove(&id).unwrap();
        connection.input().extend(format!("{}\r\n", commands.replace(';', "\r\n")).bytes());
        loop {
            let action = connection.poll(self.now, &mut self.sessions, &|_| 0);
            if !escort.is_ready(&mut self.tracker, self.now, &connection) {
                self.feed();
                assert!(escort.is_ready(&mut self.tracker, self.now, &connection));
            }
            escort.track(&mut self.tracker);
            match action {
                Action::Send { request, .. } => {
                    escort.begin(&mut self.tracker, &request);
                    let answer = execute(self, &request);
                    let barrier =
                        escort.end(&mut self.tracker, &connection, &request, Some(&answer));
                    if let Some(mut barrier) = barrier {
                        self.feed();
                        self.tracker.passes(self.now, &mut barrier);
                    }
                    connection.handle_answer(self.now, &mut self.sessions, Ok(answer));
                }
                Action::Run(_, words) => {
                    let client = &mut connection.client;
                    let result = Options::parse(client.tracking.as_deref(), &words[2..]).and_then(
                        |options| {
                            self.tracker.enrol(id, client);
                            self.tracker.configure(id, options.as_ref())?;
                            client.tracking = options.map(Box::new);
                            Ok(Reply::OK)
                        },
                    );
                    connection.handle_reply(&result.unwrap_or_else(Reply::from));
                }
                Action::Continue => {}
                _ => break,
            }
        }
        let output = String::from_utf8(std::mem::take(connection.output())).unwrap();
        self.clients.insert(id, (connection, escort));
        output.trim_end().replace("\r\n", " ")
    }

    /// The invalidated names. `_` stands for all keys.
    fn mail(&mut self, id: u64) -> String {
        self.feed();
        self.take(id, true)
    }

    fn take(&mut self, id: u64, is_trusted: bool) -> String {
        let (hearing, mut out) =
            (Hearing { protocol: Protocol::Resp3, is_subscribed: false, is_trusted }, Vec::new());
        let turn = self.tracker.begin_turn(id);
        while self.tracker.take_mail(id, hearing, &mut out) {}
        turn.into_iter().for_each(|turn| self.tracker.end_turn(turn));
        let lines = str::from_utf8(&out).unwrap().lines();
        Vec::from_iter(lines.filter(|it| !it.starts_with(['>', '$', '*']) && *it != "invalidate"))
            .join(" ")
    }

    /// Gives a client another user, who may read the names with a prefix. Returns whether the client has to be closed.
    fn become_user(&mut self, id: u64, user: &'static str, prefix: &str) -> bool {
        let client = &mut self.clients.get_mut(&id).unwrap().0.client;
        let read = vec![keys::key(0, prefix.as_bytes())];
        (client.user, client.grants) = (user.into(), Some(Grants { read, write: Vec::new() }));
        self.tracker.update(id, client)
    }
}

#[test]
fn each_mode_hears_of_its_keys_and_a_key_is_invalidated_once() {
    let mut node = Node::new(&[
        "ON",
        "ON OPTIN",
        "ON OPTOUT",
        "ON BCAST PREFIX a PREFIX cc",
        "ON BCAST PREFIX ab",
        "ON BCAST",
    ]);
    node.call(0, "MGET a b;INCR c;WATCH d;UNWATCH");
    let mut requests = 0;
    node.call_with(
        1,
        "GET a;CLIENT CACHING YES;MULTI;PTTL b;GET c;EXEC;GET d;CLIENT CACHING YES;GET ab",
        |node, request| {
            requests += 1;
            node.server.execute(request)
        },
    );
    assert_eq!(requests, 1);
    node.call(2, "GET a;CLIENT CACHING NO;GET b;GET c");
    assert_eq!([0, 1, 2, 3, 4, 5].map(|id| node.mail(id)), ["", "", "", "", "", "c"]);
    node.write("MSET a 1 ab 1 b 1 c 2 d 1;SELECT 1;SET a 1;SELECT 0");
    assert_eq!(
        [0, 1, 2, 3, 4, 5].map(|id| node.mail(id)),
        ["a b", "ab b c", "a c", "a ab", "ab", "a ab b c d"]
    );
    node.write("DEL a");
    assert_eq!([0, 3].map(|id| node.mail(id)), ["", "a"]);
}

#[test]
fn a_broadcast_covers_the_databases_that_its_connection_has_selected() {
    let mut node = Node::new(&["ON BCAST"]);
    node.call(0, "SELECT 2");
    node.write("SET a 1;SELECT 1;SET b 1;SELECT 2;SET c 1");
    assert_eq!(node.mail(0), "a c");
    assert!(!node.tracker.has_feed(1));
}

#[test]
fn a_broadcast_that_has_passed_a_reply_is_repeated_after_it() {
    let mut node = Node::new(&["ON BCAST PREFIX a"]);
    node.call_with(0, "MGET a ab b", |node, request| {
        let answer = node.server.execute(request);
        node.write("MSET a 1 b 1");
        assert_eq!(node.mail(0), "a");
        answer
    });
    assert_eq!(node.mail(0), "a");
}

#[test]
fn a_key_that_changes_while_it_is_read_is_invalidated_after_the_reply() {
    let mut node = Node::new(&["ON"]);
    node.call_with(0, "MGET a b", |node, request| {
        let answer = node.server.execute(request);
        node.write("SET a 1");
        assert_eq!(node.mail(0), "");
        answer
    });
    assert_eq!((node.mail(0), node.tracker.stats().keys), ("a".into(), 1));
}

#[test]
fn a_write_waits_for_the_feed_and_for_the_turns_only_if_its_keys_are_tracked() {
    let mut node = Node::new(&["ON", "OFF"]);
    node.call(0, "GET a");
    for (command, waits) in
        [("SET other 1", false), ("PUBLISH a 1", false), ("SET a 1", true), ("FLUSHDB", true)]
    {
        node.call(0, "GET a");
        node.call_with(1, command, |node, request| {
            let answer = node.record(|it| it.execute(request));
            let mut barrier = node.tracker.barrier(request, &answer).unwrap();
            assert_eq!(node.tracker.passes(node.now, &mut barrier), !waits, "{command}");
            node.feed();
            assert_eq!(node.tracker.passes(node.now, &mut barrier), !waits, "{command}");
            assert_eq!(node.mail(0), if waits { "a" } else { "" });
            assert!(node.tracker.passes(node.now, &mut barrier));
            answer
        });
    }
}

#[test]
fn a_connection_that_misses_its_turn_delays_the_writes_only_once() {
    let mut node = Node::new(&["ON", "OFF"]);
    node.call(0, "GET a");
    for (command, waits) in [("SET a 1", true), ("SET other 1", false)] {
        node.call_with(1, command, |node, request| {
            let answer = node.record(|it| it.execute(request));
            let mut barrier = node.tracker.barrier(request, &answer).unwrap();
            node.feed();
            assert_eq!(node.tracker.passes(node.now, &mut barrier), !waits, "{command}");
            node.now = node.now + Duration::from_secs(1);
            assert!(node.tracker.passes(node.now, &mut barrier));
            answer
        });
    }
    assert_eq!(node.mail(0), "a");
}

#[cfg(feature = "lua")]
#[test]
fn the_keys_that_a_script_reads_are_tracked_also_in_a_long_program() {
    let mut node = Node::new(&["ON"]);
    node.server.allows_long = true;
    let read = |name: &str, turns: u32| {
        format!(r#"EVAL_RO "for i = 1, {turns} do redis.call('get', '{name}') end" 1 unread"#)
    };
    node.call(0, &format!("{};{}", read("short", 1), read("long", 40_000)));
    assert!(node.server.slices > 0);
    node.write("MSET long 1 short 1 unread 1");
    assert_eq!(node.mail(0), "long short");
    node.call(0, r#"EVAL_RO "for i = 1, 100 do redis.call('get', ('k'):rep(1000) .. i) end" 0"#);
    assert_eq!(node.mail(0), "_");
    node.clients.get_mut(&0).unwrap().0.client.lacks_functions = true;
    node.call(0, &read("short", 1));
    assert_eq!(node.mail(0), "_");
}

#[test]
fn noloop_hides_only_a_change_that_no_other_client_has_a_part_in() {
    for options in ["ON NOLOOP", "ON BCAST NOLOOP"] {
        let mut node = Node::new(&[options]);
        node.call(0, "HGETALL h;GET s");
        node.call(0, "HSET h own 1");
        assert_eq!(node.mail(0), "");
        node.call_with(0, "SET s 1 NX", |node, request| {
            node.write("SET s other");
            node.server.execute(request)
        });
        assert_eq!(node.mail(0), "s");
        for position in [0, 1] {
            node.call(0, "HGETALL h");
            node.call_with(0, "HINCRBY h own 1", |node, request| {
                node.record(|server| {
                    let other =
                        RedisRequest { session: 7, reports_writes: false, ..(**request).clone() };
                    let mut round = Round::new(Moment { time: server.store.time, unix_ms: 0 });
                    let mut answers = [0, 1].map(|it| {
                        let request = if it == position { request } else { &other };
                        round
                            .run((&mut server.store, &mut server.leader), request, &mut |_| {
                                Admission::Admit
                            })
                            .unwrap()
                    });
                    round.report_writes(request, &mut answers[position]);
                    server.store.apply(round.finish().to_vec());
                    answers[position].clone()
                })
            });
            assert_eq!(node.mail(0), "h", "{options}, {position}");
        }
    }
}

#[test]
fn noloop_hides_no_later_change_if_the_own_change_is_lost_in_a_gap() {
    let mut node = Node::new(&["ON BCAST NOLOOP"]);
    node.call_with(0, "SET a own", |node, request| {
        let answer = node.record(|it| it.execute(request));
        node.now = node.now + SILENCE_MAX;
        assert_eq!(node.mail(0), "_");
        node.write("SET a other");
        answer
    });
    assert_eq!(node.mail(0), "a");
}

#[cfg(feature = "lua")]
#[test]
fn noloop_hides_the_write_of_a_script_unless_the_script_reads_the_key() {
    let mut node = Node::new(&["ON NOLOOP"]);
    for (script, heard) in [("", ""), ("redis.call('get', KEYS[1])", "a")] {
        node.call(0, "GET a");
        node.call(0, &format!(r#"EVAL "{script} redis.call('incr', KEYS[1])" 1 a"#));
        assert_eq!(node.mail(0), heard, "{script}");
    }
}

#[test]
fn a_gap_or_a_silent_leader_invalidates_everything_until_the_feed_is_back() {
    let mut node = Node::new(&["ON", "ON BCAST", "ON OPTIN"]);
    node.call(0, "GET a");
    let gone = HistoryPage { is_gone: true, ..HistoryPage::default() };
    node.tracker.handle_result(node.now, node.reads.remove(0).sent, Ok(gone.into()));
    assert_eq!([0, 1, 2].map(|id| node.take(id, true)), ["_", "_", ""]);
    node.call(0, "GET a");
    assert_eq!([0, 1].map(|id| node.mail(id)), ["a", "_"]);
    node.call(0, "GET a");
    for expected in [["_", "_"], ["", "_"]] {
        node.now = node.now + SILENCE_MAX;
        node.tracker.poll(node.now, 1);
        assert_eq!([0, 1].map(|id| node.take(id, true)), expected);
    }
    assert_eq!(node.tracker.stats().gaps, 2);
}

#[test]
fn a_connection_hears_only_of_keys_that_its_user_may_read() {
    let mut node = Node::new(&["ON", "ON BCAST"]);
    node.call(0, "GET secret");
    node.write("SET secret 1");
    node.feed();
    assert_eq!([0, 1].map(|id| node.become_user(id, "ada", "ada")), [false; 2]);
    assert_eq!([0, 1].map(|id| node.mail(id)), ["_", "_"]);
    assert!(node.call(0, "GET secret;GET ada").starts_with("-NOPERM"));
    node.write("MSET secret 2 ada 2");
    assert_eq!([0, 1].map(|id| node.mail(id)), ["ada", "ada"]);
    node.write("SET ada 3");
    node.feed();
    assert_eq!(node.take(1, false), "_");

    // The first grant in a database opens its feed, which knows nothing of the time before.
    node.call(1, "SELECT 1");
    assert!(!node.tracker.has_feed(1));
    let client = &mut node.clients.get_mut(&1).unwrap().0.client;
    client.grants = None;
    assert!(!node.tracker.update(1, client));
    assert_eq!(node.mail(1), "_");
    node.call(1, "PING");
    assert_eq!(node.mail(1), "_");
}

#[test]
fn a_read_that_is_under_way_when_its_permission_ends_is_invalidated() {
    let mut node = Node::new(&["ON"]);
    node.call_with(0, "GET secret", |node, request| {
        let revoked = Client { grants: Some(Grants::default()), ..Client::default() };
        assert!(!node.tracker.update(0, &revoked));
        node.server.execute(request)
    });
    assert_eq!(node.mail(0), "_");
}

#[test]
fn a_redirection_stays_within_one_user_and_its_end_is_reported() {
    let mut node = Node::new(&["OFF", "ON REDIRECT 0", "ON REDIRECT 0", "OFF"]);
    assert!(!node.become_user(3, "ada", ""));
    assert!(node.call(3, "CLIENT TRACKING ON REDIRECT 0").starts_with("-ERR The client ID"));
    node.call(1, "MGET a b");
    node.write("SET a 1");
    assert_eq!([0, 1].map(|id| node.mail(id)), ["a", ""]);
    node.tracker.leave(1);
    assert_eq!(node.mail(0), "_");
    assert!(node.become_user(0, "ada", "") && node.tracker.is_broken(2));
    assert_eq!(node.mail(2), "tracking-redir-broken :0");
}

#[test]
fn the_largest_connection_gives_way_and_all_memory_returns() {
    const LIMIT: u64 = 100_000;
    let mut node = Node::new(&["ON", "ON", "ON", "ON", "ON BCAST"]);
    node.tracker.set_limit(LIMIT.try_into().unwrap());
    node.call(0, "GET small");
    let names = |count| Vec::from_iter((0..count).map(|it| format!("key{it}")));
    let invalidated = names(1000).into_iter().map(|name| {
        node.call(1, &format!("GET {name}"));
        node.mail(1)
    });
    let invalidated = invalidated.map(|it| it.matches("key").count() as u64).sum::<u64>();
    assert!(invalidated > 0 && invalidated + node.tracker.stats().keys == 1001);
    for id in [2, 3] {
        node.call(id, &format!("MGET {}", names(200).join(" ")));
    }
    assert_eq!([0, 1, 2, 3].map(|id| node.mail(id)), ["", "_", "", ""]);
    node.write(&format!("MSET {} 1", names(5000).join(" 1 ")));
    assert_eq!([0, 4].map(|id| node.mail(id)), ["", "_"]);
    let prefixes =
        format!("CLIENT TRACKING ON BCAST PREFIX {}", names(1000)[100..].join(" PREFIX "));
    assert!(node.call(1, &format!("CLIENT TRACKING OFF;{prefixes}")).starts_with("+OK -OOM"));
    (0..5).for_each(|id| node.tracker.leave(id));
    let stats = node.tracker.stats();
    assert_eq!(
        (stats.bytes, stats.keys, stats.connections, node.tracker.has_feeds()),
        (0, 0, 0, false)
    );
}

#[test]
fn tracking_costs_nothing_before_a_read_and_a_change_wakes_only_its_readers() {
    let mut node = Node::new(&["ON OPTIN"; 1000]);
    node.call(0, "GET a;SET a 1;CLIENT CACHING YES;DBSIZE");
    assert!(!node.tracker.has_feeds());
    (0..1000).for_each(|id| _ = node.call(id, &format!("CLIENT CACHING YES;GET {id}")));
    assert!(node.reads.len() == 1 && node.tracker.stats().bytes < 1000 * 2048);
    node.write("SET 7 1");
    node.feed();
    assert_eq!(node.tracker.take_woken(), [7]);
}
