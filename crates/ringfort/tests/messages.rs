//! Watches, channels, streams and job queues.

use crate::support::{await_output, ok, run, spawn, start};

#[test]
fn a_watch_shows_the_state_and_then_each_change() {
    let node = start();
    ok(&node, "kv put config/color blue");
    let watch = spawn(&node, "kv watch --prefix config/ --from state");
    await_output(&watch, "put\tconfig/color\t1\tblue\ncurrent");
    ok(&node, "kv put config/color green");
    ok(&node, "kv del config/color");
    await_output(&watch, "put\tconfig/color\t2\tgreen\ndelete\tconfig/color\t3");
}

#[test]
fn a_subscriber_gets_the_messages_of_its_channel() {
    let node = start();
    let subscriber = spawn(&node, "subscribe news -o json");
    // The first line shows that the subscription has begun.
    await_output(&subscriber, "progress");
    ok(&node, "publish sports goal");
    ok(&node, "publish news hello");
    await_output(&subscriber, r#""value":"hello""#);
    assert!(!subscriber.log_text().contains(r#""value":"goal""#));
}

#[test]
fn a_stream_keeps_its_messages_in_order() {
    let node = start();
    assert_eq!(ok(&node, "stream add orders placed"), "1\n");
    assert_eq!(ok(&node, "stream add orders paid"), "2\n");
    assert_eq!(ok(&node, "stream read orders"), "1\tplaced\n2\tpaid\n");
    assert_eq!(ok(&node, "stream read orders --after 1"), "2\tpaid\n");
}

#[test]
fn a_failed_job_is_dead_until_it_is_retried() {
    let node = start();
    ok(&node, "stream group jobs --max-deliveries 1");
    ok(&node, "stream add jobs resize");
    ok(&node, "stream consume jobs --count 1 -- false");
    assert_eq!(ok(&node, "stream dead jobs"), "1\t1\tresize\n");
    ok(&node, "stream retry jobs --all");
    assert_eq!(ok(&node, "stream consume jobs --count 1 -- cat"), "resize");
    let group = &run(&node, "stream info jobs -o json").exits(0).json()["groups"][0];
    assert_eq!([&group["pending"], &group["waiting"], &group["dead"]], [0, 0, 0], "{group}");
}
