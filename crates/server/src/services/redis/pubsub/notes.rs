//! Passes the notes of [`ringfort_redis::pubsub`] between this node and the others. A node without `listen.redis` takes part too, because it
//! grants leases, and counts subscribers for the scripts that it runs.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use ringfort_listener::clock;
use ringfort_proto::decode_message;
use ringfort_proto::peer::{Channel, Frame};
use ringfort_types::NodeNumber;
use tokio::time::sleep;

use crate::shell::worker::host::Host;

/// A larger note must not delay heartbeats.
const SMALL_BYTES: usize = 4 << 10;

/// Runs on the first worker, until the future is dropped.
pub(crate) async fn run(host: Rc<Host>) {
    let broker = &host.shared.redis.broker;
    loop {
        let map_changed = host.changes.map_changed();
        let pause = turn(&host);
        broker.progress.send_replace(());
        tokio::select! {
            () = broker.has_news.notified() => {}
            () = map_changed => {}
            () = sleep(pause.unwrap_or_default()), if pause.is_some() => {}
        }
    }
}

/// Takes a note of another node.
pub(crate) fn receive(host: &Host, from: NodeNumber, note: Bytes) {
    let broker = &host.shared.redis.broker;
    match decode_message(note) {
        Ok(note) => broker.subscribers().peers.handle_note(clock::now(), from, note),
        Err(error) => {
            tracing::warn!(node = %from, "a note about subscribers is malformed: {error}");
        }
    }
    broker.has_news.notify_one();
}

/// The node stops, so it gives up its lease as soon as it has no subscribers. Otherwise `PUBSUB` on other nodes would wait for the lease.
pub(crate) fn handle_stop(host: &Host) {
    host.shared.redis.broker.has_news.notify_one();
}

/// Sends the notes that are due. Returns the time until the next turn.
fn turn(host: &Host) -> Option<Duration> {
    let (broker, map) = (&host.shared.redis.broker, host.shared.map());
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
    if host.is_stopping.get() && broker.progress.is_closed() {
        all.peers.handle_stop();
    }
    let (notes, due) = all.peers.poll(now);
    drop(all);
    for (node, note) in notes {
        let subscriber_note = Bytes::from(note.encode_to_vec());
        let is_small = subscriber_note.len() <= SMALL_BYTES;
        let channel = if is_small { Channel::Consensus } else { Channel::Requests };
        // The protocol repeats a note that no connection has taken.
        drop(host.peers.send(node, channel, Frame { subscriber_note, ..Frame::default() }));
    }
    due.map(|due| due.since(now))
}
