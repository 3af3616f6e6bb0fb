//! A Redis database behind `POST /v1/redis`, and large collections whose every state can be checked.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use ringfort_testkit::http::{HttpClient, Request, Response};

use crate::command_line::backup::support::{Shell, until};

/// Steps after which each collection has many pages.
pub(super) const STEPS: usize = 300;

#[derive(Clone, Copy)]
pub(super) struct Database {
    pub(super) port: u16,
    pub(super) number: u32,
}

impl Database {
    pub(super) fn of(shell: &Shell<'_>, number: u32) -> Self {
        Self { port: shell.ports[0], number }
    }

    pub(super) fn send(self, commands: &str) -> Response {
        post(&mut HttpClient::new(self.port), self.number, commands)
    }

    /// Returns the replies to inline commands, with a space in place of each line break. Waits while the database is unavailable.
    #[track_caller]
    pub(super) fn call(self, commands: &str) -> String {
        let mut answer = None;
        until("the database", || {
            let sent = answer.insert(self.send(commands));
            sent.status != 503 || sent.json()["outcome"] != "not_applied"
        });
        let answer = answer.unwrap();
        let text = String::from_utf8_lossy(&answer.body);
        assert_eq!(answer.status, 200, "{text}");
        Vec::from_iter(text.lines().skip(1)).join(" ")
    }

    /// Each step adds the same element to a collection of each type.
    pub(super) fn grow(self, steps: usize) {
        let replies = self.call(&self.next_steps(steps));
        assert!(!replies.contains("-ERR"), "{replies}");
    }

    /// Lets the collections grow while `work` runs.
    pub(super) fn growing<T>(self, work: impl FnOnce() -> T) -> T {
        let ends = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                until("the end of the work", || {
                    self.grow(1);
                    ends.load(SeqCst)
                });
            });
            let result = work();
            ends.store(true, SeqCst);
            result
        })
    }

    /// Checks every element of every collection, and returns the number of steps.
    #[track_caller]
    pub(super) fn audit(self) -> usize {
        let steps = self.steps();
        let expected = Vec::from_iter((1..=steps).map(element));
        for read in [
            "LRANGE list 0 -1",
            "HVALS hash",
            "SMEMBERS set",
            "ZRANGE zset 0 -1",
            "XRANGE stream - +",
        ] {
            let reply = self.call(read);
            let found = reply.split(' ').filter(|word| word.starts_with("element"));
            assert!(found.eq(&expected), "{read} after {steps} steps: {reply:.300}");
        }
        steps
    }

    pub(super) fn steps(self) -> usize {
        let reply = self.call("LLEN list");
        reply[1..].parse().expect(&reply)
    }

    fn next_steps(self, steps: usize) -> String {
        (self.steps() + 1..).take(steps).map(step).collect()
    }
}

/// The five commands of a step.
pub(super) fn step(number: usize) -> String {
    let it = element(number);
    format!(
        "RPUSH list {it}\nHSET hash {number:06} {it}\nSADD set {it}\nZADD zset {number}.1 {it}\nXADD stream {number}-7 field {it}\n"
    )
}

pub(super) fn post(client: &mut HttpClient, database: u32, commands: &str) -> Response {
    let target = &format!("/v1/redis?database={database}");
    let headers = &[("Content-Type", "application/vnd.ringfort.resp")];
    client.send(&Request { method: "POST", target, headers, body: commands.as_bytes() }).unwrap()
}

fn element(number: usize) -> String {
    format!("element{number:040}")
}
