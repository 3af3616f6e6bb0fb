//! Passes the notes of [`ringfort_redis::pubsub`] between this node and the others. A node without `listen.redis` takes part too, because it
//! grants leases, and counts subscribers for the scripts that it runs.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use ringfort_listener::clock;
use ringfort_proto::decode_message;
use ringfort_types::NodeNumber;
use tokio::time::sleep;

use super::Broker;
use crate::services::handles::{HasRedis, Members};

/// Runs on the first worker, until the future is dropped.
pub(crate) async fn run(shell: Rc<impl HasRedis + Members>) {
    let broker = &shell.redis().broker;
    loop {
        let map_changed = shell.map_changed();
        let pause = turn(&*shell);
        broker.progress.send_replace(());
        tokio::select! {
            () = broker.has_news.notified() => {}
            () = map_changed => {}
            () = sleep(pause.unwrap_or_default()), if pause.is_some() => {}
        }
    }
}

/// Takes a note of another node.
pub(crate) fn receive(broker: &Broker, from: NodeNumber, note: Bytes) {
    match decode_message(note) {
        Ok(note) => broker.subscribers().peers.handle_note(clock::now(), from, note),
        Err(error) => {
            tracing::warn!(node = %from, "a note about subscribers is malformed: {error}");
        }
    }
    broker.has_news.notify_one();
}

/// The node stops, so it gives up its lease as soon as it has no subscribers. Otherwise `PUBSUB` on other nodes would wait for the lease.
pub(crate) fn handle_stop(broker: &Broker) {
    broker.has_news.notify_one();
}

/// Sends the notes that are due. Returns the time until the next turn.
fn turn(shell: &(impl HasRedis + Members)) -> Option<Duration> {
    let (broker, map) = (&shell.redis().broker, shell.map());
    let members = map.members().map(|member| member.number).collect();
    let voters = map.catalog().voters().map(|voter| voter.id.node()).collect();
    let mut all = broker.subscribers();
    let now = clock::now();
    all.turns += 1;
    all.peers.set_members(now, &members, voters);
    if all.peers.poll_lapse(now) {
        all.drop_all(
            "this node has had no contact with a majority of the catalog's voters for 10 seconds",
        );
    }
    if shell.is_stopping() && broker.progress.is_closed() {
        all.peers.handle_stop();
    }
    let (notes, due) = all.peers.poll(now);
    drop(all);
    for (node, note) in notes {
        // The protocol repeats a note that no connection has taken.
        shell.send_note(node, note.encode_to_vec().into());
    }
    due.map(|due| due.since(now))
}
