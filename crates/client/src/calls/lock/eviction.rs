//! Locks are refused where a node evicts: their deadlines are the earliest, so they would be removed first.

use ringfort_request::status::{NodeState, NodeView, NodesDocument};

use super::LockError;
use crate::client::Client;

/// Succeeds if no node evicts.
pub(super) async fn check(client: &Client) -> Result<(), LockError> {
    let NodesDocument { nodes, .. } = client.read_json("/v1/cluster/nodes".into()).await?;
    judge(&nodes)
}

fn judge(nodes: &[NodeView]) -> Result<(), LockError> {
    if let Some(node) = nodes.iter().find(|node| node.evicts == Some(true)) {
        return Err(LockError::Evicts(node.id.clone()));
    }
    // A node that is down evicts nothing, and must not block all locks. Holders check again while they renew.
    match nodes.iter().find(|node| node.evicts.is_none() && node.state == NodeState::Active) {
        Some(node) => Err(LockError::EvictionUnknown(node.id.clone())),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_that_does_not_run_may_be_unknown() {
        for (own, state, other, expected) in [
            (Some(false), "active", Some(false), "Ok(())"),
            (Some(false), "down", None, "Ok(())"),
            (Some(false), "down", Some(true), "Err(Evicts(\"b\"))"),
            (Some(true), "active", None, "Err(Evicts(\"a\"))"),
            (Some(false), "active", None, "Err(EvictionUnknown(\"b\"))"),
        ] {
            let node = |id: &str, state: &str, evicts| NodeView {
                id: id.into(),
                state: state.into(),
                evicts,
                ..NodeView::default()
            };
            let nodes = [node("a", "draining", own), node("b", state, other)];
            assert_eq!(format!("{:?}", judge(&nodes)), expected);
        }
    }
}
