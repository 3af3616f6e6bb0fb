//! Runs the probes that the node's member asks for, and passes their results back.

use std::rc::Rc;

use ringfort_node::{Input, MemberInput};
use ringfort_types::NodeNumber;

use crate::shell::storage::disk_probe;
use crate::shell::worker::host::Host;

/// Finds out which start of a node answers at an address.
pub(super) fn address(host: &Rc<Host>, node: NodeNumber, address: String) {
    let Some(links) = host.peers.links() else { return };
    spawn(host, async move {
        let found = links.start_at(node, &address).await;
        MemberInput::Probed(node, address, found)
    });
}

/// Measures the direct link to a node.
pub(super) fn link(host: &Rc<Host>, node: NodeNumber) {
    let Some(links) = host.peers.links() else { return };
    spawn(host, async move { MemberInput::LinkProbed(node, links.probe(node).await) });
}

pub(super) fn disk(host: &Rc<Host>) {
    let probe = disk_probe::run(host.shared.lock_file.clone());
    spawn(host, async move { MemberInput::DiskProbed(probe.await) });
}

fn spawn(host: &Rc<Host>, probe: impl Future<Output = MemberInput> + 'static) {
    let host = Rc::downgrade(host);
    tokio::task::spawn_local(async move {
        let result = probe.await;
        if let Some(host) = host.upgrade() {
            host.handle(Input::Member(result));
        }
    });
}
