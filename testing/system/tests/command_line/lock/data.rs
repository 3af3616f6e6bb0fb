//! The name of a lock is a key that holds data.

use ringfort_testkit::command_line::Target;
use ringfort_testkit::wait_until;

use super::{Holder, TIMEOUT, run};

#[test]
fn a_key_without_a_time_to_live_is_not_a_held_lock() {
    let target = Target::start();
    let port = target.server.port();
    target.run(&["kv", "put", "k", "holder", "--ttl", "1h"]).exits(0);
    run(port, "--no-wait", "true").exits(1).says("another holder");
    let mut waiter = Holder::start(port, "", "true");
    let is_waiting =
        || Ok(waiter.process.log_text().contains("waiting for the lock").then_some(()));
    wait_until("the wait", TIMEOUT, is_waiting).unwrap();

    target.run(&["kv", "put", "k", "data"]).exits(0);
    for flags in ["", "--no-wait", "--wait 100ms"] {
        run(port, flags, "true").exits(1).says("the key k is not a lock");
    }
    assert!(waiter.exits(1).contains("the key k is not a lock"));
    assert_eq!(target.run(&["kv", "get", "k"]).text(), "data");
}
