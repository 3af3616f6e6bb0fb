//! Carries the questions and notes of the services to the other members.

use bytes::Bytes;
use ringfort_listener::clock;
use ringfort_proto::peer::{Channel, Frame};
use ringfort_request::Refusal;
use ringfort_status::ConditionView;
use ringfort_types::NodeNumber;

use crate::services::handles::{Members, Workers};
use crate::shell::worker::host::Host;

/// A larger note must not delay heartbeats.
const SMALL_BYTES: usize = 4 << 10;

impl Members for Host {
    async fn conditions(&self) -> Result<Vec<ConditionView>, Refusal> {
        let look = |host: &Self| {
            let is_connected = |node| host.peers.is_up(node) != Some(false);
            host.with_driver(|driver| Some(driver.member()?.conditions(clock::now(), is_connected)))
        };
        Ok(self.ask(0, look).await?.unwrap_or_default())
    }

    async fn ask_member(&self, node: NodeNumber, question: &[u8]) -> Result<Bytes, String> {
        let directory = self.peers.directory();
        let (Some(links), Some(peer)) = (self.peers.links(), directory.peers.get(&node)) else {
            return Err("its address is not known".into());
        };
        let answered = links.ask_member(node, &peer.address, question).await;
        let answered = answered.map_err(|error| error.to_string())?;
        if !directory.is_start_of(node, &answered.from) {
            return Err(format!("{} answers at its address", answered.from.node_id));
        }
        Ok(answered.message)
    }

    fn send_note(&self, node: NodeNumber, subscriber_note: Bytes) {
        let is_small = subscriber_note.len() <= SMALL_BYTES;
        let channel = if is_small { Channel::Consensus } else { Channel::Requests };
        // The caller expects that a note may be lost.
        drop(self.peers.send(node, channel, Frame { subscriber_note, ..Frame::default() }));
    }

    fn map_changed(&self) -> impl Future<Output = ()> {
        self.changes.map_changed()
    }
}
