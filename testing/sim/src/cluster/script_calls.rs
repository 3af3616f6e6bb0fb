//! Single calls that scripts make in place of the clients' random ones.

use ringfort_check::{Condition, Operation, Outcome};

use super::Run;
use super::clients::{Call, Wake};
use super::queue::Event;
use super::script::TIMEOUT;

/// An unconditional put of a value with this length.
pub(super) fn put(bytes: usize, ttl_ms: Option<u64>) -> Operation {
    Operation::Put { value: format!("0.0.{bytes}"), condition: Condition::Always, ttl_ms }
}

impl Run {
    /// Lets the next free client send an operation to a node: once, and without an identity.
    pub(super) fn send_once(&mut self, node: usize, key: String, operation: Operation) {
        self.send_to(node, (key, operation), false);
    }

    /// The same with an idempotency key or a session. The client repeats it until it is answered.
    pub(super) fn send_until_answered(&mut self, node: usize, key: String, operation: Operation) {
        self.send_to(node, (key, operation), true);
    }

    fn send_to(&mut self, node: usize, operation: (String, Operation), is_repeated: bool) {
        assert!(self.clients.script_only, "the clients make random calls");
        self.clients.script.push_back(Call {
            operations: vec![operation],
            batch: None,
            stale: false,
            keyed: is_repeated,
            list: None,
            node: Some(node),
            until_answered: is_repeated,
        });
        for client in 0..self.mix.clients {
            self.queue.push(self.now + 1, Event::Client { client, wake: Wake::Think });
        }
    }

    /// How long a put of the key `timed` through a node takes, with its repetitions.
    pub(super) fn time_put(&mut self, node: usize) -> u64 {
        let began = self.now;
        self.send_until_answered(node, "timed".into(), put(10, None));
        self.await_calls();
        self.now - began
    }

    /// Waits until all calls have ended.
    pub(super) fn await_calls(&mut self) {
        let ended = self.await_clients(self.now + 5 * TIMEOUT);
        ended.unwrap_or_else(|violation| panic!("{violation}"));
    }

    /// How many writes were acknowledged, and how many have an unknown outcome. Refused ones are in neither number.
    pub(super) fn written_and_unknown(&self) -> (usize, usize) {
        let outcomes = || self.clients.history.iter().map(|event| &event.outcome);
        let written = outcomes().filter(|outcome| matches!(outcome, Outcome::Written { .. }));
        (written.count(), outcomes().filter(|outcome| **outcome == Outcome::Unknown).count())
    }
}
