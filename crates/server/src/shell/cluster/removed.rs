//! A node that was removed from its cluster, and runs nevertheless.
//!
//! It learns of its removal from the catalog, or from a member that refuses its connection. A removal is final, so the node then refuses
//! every request with the reason. It does not end: a supervisor would start it again and again. After a restart it is told again, and
//! is not ready until then either, because no member talks to it.

use std::sync::atomic::Ordering;

use ringfort_cluster::control::ClusterMap;
use ringfort_proto::peer::Refused;
use ringfort_request::ReadyCheck;

use crate::shell::peers::{Hello, RefusalCode};
use crate::shell::worker::host::Shared;

const REMOVED: &str = "this node was removed from its cluster, and serves no requests: use another node, and stop this one. To \
    add it again, start it with an empty data directory and with cluster.seeds";

/// The refusal of a connection, which tells a removed node that it is one.
pub(crate) fn explain_refusal(map: &ClusterMap, hello: &Hello, refused: Refused) -> Refused {
    let left = map.left().get(&hello.number);
    let has_left =
        left.is_some_and(|name| name.id == hello.node_id && name.incarnation == hello.incarnation);
    // With this code, cluster and recovery are the same on both sides.
    if has_left && refused.code == RefusalCode::UnknownNode.as_str() {
        let id = &hello.node_id;
        return RefusalCode::RemovedNode.because(format_args!("{id} was removed from the cluster"));
    }
    refused
}

/// Handles a new map, which may say that this node was removed.
pub(crate) fn handle_map(shared: &Shared, map: &ClusterMap) {
    if map.left().contains_key(&shared.info.number) {
        handle_removal(shared);
    }
}

/// Stops serving clients.
pub(crate) fn handle_removal(shared: &Shared) {
    if !shared.found.is_removed.swap(true, Ordering::SeqCst) {
        // No leader will confirm its users and roles again. Every request passes that check, also without authentication.
        shared.accounts.end_trust(REMOVED);
        tracing::error!("{REMOVED}");
    }
}

/// For `/readyz`. `None`: the node is not known to be removed.
pub(crate) fn check(shared: &Shared) -> Option<ReadyCheck> {
    let check = || ReadyCheck { name: "joined", ok: false, detail: REMOVED.to_owned() };
    shared.found.is_removed.load(Ordering::SeqCst).then(check)
}
