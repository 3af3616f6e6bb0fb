//! Requests that may write, and are first sent as reads.

use ringfort_redis::connection::{Action, Sessions};
use ringfort_redis::testing::Server;
use ringfort_types::Monotonic;

struct Client {
    server: Server,
    sessions: Sessions,
}

impl Client {
    fn new() -> Self {
        Self { server: Server::new(1), sessions: Sessions::new(1) }
    }

    /// Returns the replies, and a letter for each request: `t` for a trial, `w` for a write with a session, and `r` for a read.
    fn run(&mut self, lines: &str) -> (String, String) {
        let (mut connection, mut letters, now) = (Server::connect(), String::new(), Monotonic(0));
        connection.input().extend(format!("{lines}\r\n").bytes());
        while let Action::Send { request, .. } = connection.poll(now, &mut self.sessions, &|_| 0) {
            letters.push(match (request.is_trial, request.is_write()) {
                (true, false) => 't',
                (false, true) => 'w',
                (false, false) => 'r',
                (true, true) => panic!("a trial has no session"),
            });
            connection.handle_answer(now, &mut self.sessions, Ok(self.server.execute(&request)));
        }
        (String::from_utf8_lossy(connection.output()).replace("\r\n", " "), letters)
    }

    fn requests(&mut self, lines: &str, times: usize) -> String {
        (0..times).map(|_| self.run(lines).1).collect()
    }
}

#[test]
fn requests_without_effects_become_trials() {
    for command in ["RPOP list", "DEL key", "BLPOP list 0", "SETNX taken 1", "MULTI\nDEL key\nEXEC"]
    {
        let mut client = Client::new();
        client.run("SET taken 1");
        assert_eq!(client.requests(command, 5), "wwwtt", "{command}");
        assert_eq!(client.requests("SET key 1", 5), "wwwww");
    }
}

#[test]
fn a_trial_that_would_write_is_sent_again_from_that_program_on() {
    let mut client = Client::new();
    client.requests("RPOP list", 3);
    client.run("RPUSH full a b");
    let (replies, requests) = client.run("RPOP list\nRPOP full\nLLEN full");
    assert_eq!((&*replies, &*requests), ("$-1 $1 b :1 ", "tw"));
    assert_eq!(client.requests("RPOP list", 4), "wwwt");
}

#[test]
fn a_leader_of_an_older_cluster_gets_no_trial() {
    let mut client = Client::new();
    client.server.leader.allows_trials = false;
    assert_eq!(client.requests("RPOP list", 5), "wwwww");
}

#[cfg(feature = "lua")]
#[test]
fn a_script_cannot_catch_the_end_of_its_trial() {
    let script = "EVAL \"if ARGV[1] == 'go' then pcall(redis.call, 'INCR', 'n') redis.pcall('PUBLISH', 'c', 'm') end return 7\" 0";
    let mut client = Client::new();
    assert_eq!(
        client.requests(&format!("{script} stay"), 5),
        "wwwwt",
        "the first run stores the script"
    );
    assert_eq!(client.run(&format!("{script} go")), (":7 ".into(), "tw".into()));
    assert_eq!(client.run("GET n").0, "$1 1 ");
    assert_eq!(client.server.store.messages.len(), 1);
}

#[cfg(feature = "lua")]
#[test]
fn a_script_that_writes_by_chance_keeps_its_probability() {
    let chances = ["math.random(10) == 1", "redis.call('SRANDMEMBER', 'digits') == '1'"];
    for chance in chances {
        let mut client = Client::new();
        client.run("SADD digits 0 1 2 3 4 5 6 7 8 9");
        let script = format!("EVAL \"if ARGV[1] and {chance} then redis.call('INCR', 'n') end\" 0");
        for _ in 0..1000 {
            client.requests(&script, 3);
            assert_eq!(client.run(&format!("{script} draw")).1.chars().last(), Some('w'));
        }
        let count: u32 = client.run("INCRBY n 0").0.trim_matches([':', ' ']).parse().unwrap();
        assert!((60..140).contains(&count), "{chance}: {count}");
    }
}

#[cfg(feature = "lua")]
#[test]
fn a_script_that_reads_the_time_is_never_a_trial() {
    let script = "EVAL \"return redis.call('TIME')[2] % 100 == 0\" 0";
    assert_eq!(Client::new().requests(script, 6), "wwwwww");
}
