//! Sends and receives the introductions by which a node with an old copy of the catalog learns of newer members.

use bytes::Bytes;
use prost::Message;
use ringfort_cluster::control::{NodeName, Record};
use ringfort_node::{Input, MemberInput};
use ringfort_proto::cluster::NewMember;
use ringfort_proto::decode_message;
use ringfort_types::NodeNumber;

use crate::shell::peers::Hello;
use crate::shell::worker::host::Host;

/// Sends this node's introduction to another one, in the background.
pub(crate) fn send(host: &Host, node: NodeNumber, records: &[Record]) {
    let (Some(links), directory) = (host.peers.links(), host.peers.directory()) else { return };
    let Some(address) = directory.peers.get(&node).map(|peer| peer.address.clone()) else { return };
    let message = NewMember { records: records.iter().map(Into::into).collect() };
    tokio::task::spawn_local(async move {
        // There is no answer. The link to the node reports why it cannot be reached.
        drop(links.ask_member(node, &address, &message.encode_to_vec()).await);
    });
}

/// Handles a message of the formation channel if it is an introduction. Returns whether it is one.
pub(crate) fn receive(host: &Host, from: &Hello, message: Bytes) -> bool {
    let Ok(NewMember { records }) = decode_message(message) else { return false };
    if records.is_empty() {
        return false;
    }
    let own = host.peers.directory().own.clone();
    if (from.cluster, from.recovery) != (own.cluster, own.recovery) {
        return true;
    }
    let name = NodeName { id: from.node_id.clone(), incarnation: from.incarnation };
    match records.into_iter().map(Record::try_from).collect() {
        Ok(records) => {
            host.handle(Input::Member(MemberInput::Introduction(from.number, name, records)));
        }
        Err(error) => tracing::warn!(node = %name.id, "an introduction was ignored: {error}"),
    }
    true
}
