//! Explains to a client why a key is unavailable: which nodes are missing, and what helps.
//!
//! Clients and routers of version 0.4.0 pass such an explanation on only if they know its beginning.

use ringfort_node::host::Replica;
use ringfort_request::{Cause, Refusal};
use ringfort_types::{ShardId, join_names};

use crate::shell::worker::host::Host;

/// The refusal of a request about one key. If its shard has no leader, the refusal says why.
pub(crate) fn explained(host: &Host, shard: ShardId, refusal: Refusal) -> Refusal {
    if !refusal.has_cause(&Cause::NoLeader) {
        return refusal;
    }
    let why = with_voters(host, shard, |all, reachable, away| {
        described(all, reachable, away).or_else(|| out_of_reach(away))
    });
    refusal.with_detail(match why {
        Some(why) => format!("This key is unavailable: {why}"),
        None => "This key has no leader at the moment: its replicas elect one. Try again.".into(),
    })
}

/// The same of a listing or a transaction, which may need every shard.
pub(crate) fn explained_listing(host: &Host, refusal: Refusal) -> Refusal {
    if !refusal.has_cause(&Cause::NoLeader) {
        return refusal;
    }
    let mut shards = (0..host.shared.info.shards).map(ShardId);
    let missing = shards.find_map(|shard| with_voters(host, shard, described));
    refusal.with_detail(match missing {
        Some(missing) => format!("Some of these keys are unavailable: {missing}"),
        None => {
            "Some of these keys have no leader at the moment: their replicas elect one. Try again."
                .into()
        }
    })
}

/// Calls `describe` with the number of a shard's voters, the number of the reachable ones, and the nodes of those that can return.
fn with_voters(
    host: &Host,
    shard: ShardId,
    describe: impl Fn(usize, usize, &[&str]) -> Option<String>,
) -> Option<String> {
    let map = host.shared.map();
    let voters = || map.replicas(shard).iter().filter(|replica| replica.is_voter());
    // It does not help to start a node that was removed, or whose replica is damaged.
    let can_vote =
        |replica: &&Replica| !replica.quarantined && map.member(replica.id.node()).is_some();
    let is_up = |replica: &&Replica| {
        let node = replica.id.node();
        node == host.shared.info.number || host.peers.is_up(node) != Some(false)
    };
    let (there, away): (Vec<_>, Vec<_>) = voters().filter(can_vote).partition(is_up);
    let names: Vec<_> = away.iter().map(|replica| replica.node.as_str()).collect();
    let description = describe(voters().count(), there.len(), &names)?;
    // It does not help either to start a node that runs.
    let blocked = away.iter().find_map(|replica| {
        let (node, obstacle) = (&replica.node, host.peers.obstacle(replica.id.node())?);
        Some(format!(
            "node {node} runs, but this node cannot connect to it: {}.",
            obstacle.remedy()
        ))
    });
    Some(blocked.unwrap_or(description))
}

/// A node that this node cannot reach may be down, or may still lead. In the second case, no election follows.
fn out_of_reach(away: &[&str]) -> Option<String> {
    let names = join_names(away, "and");
    (!away.is_empty()).then(|| {
        format!("this node reaches no leader of it, and has no connection to {names}. Try again, or use another node.")
    })
}

/// What a shard lacks to elect a leader; `None` if nothing is known to be missing.
fn described(all: usize, reachable: usize, away: &[&str]) -> Option<String> {
    let needed = all / 2 + 1;
    let lacking = needed.checked_sub(reachable).filter(|lacking| *lacking > 0)?;
    let is = if reachable == 1 { "is" } else { "are" };
    let remedy = if lacking > away.len() {
        "Too many are damaged or removed: see `ringfort cluster recover --help`".to_owned()
    } else if lacking == away.len() {
        format!("Start {}", join_names(away, "and"))
    } else if lacking == 1 {
        format!("Start {}", join_names(away, "or"))
    } else {
        format!("Start {lacking} of {}", join_names(away, "and"))
    };
    if all == 1 {
        return Some(format!("its only replica is not reachable. {remedy}."));
    }
    Some(format!(
        "{reachable} of its {all} replicas {is} reachable, and {needed} are needed. {remedy}."
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nodes_that_are_missing_are_named() {
        for (reachable, away, expected) in [
            (
                1,
                &["b", "c"][..],
                Some("1 of its 3 replicas is reachable, and 2 are needed. Start b or c."),
            ),
            (
                0,
                &["a", "b", "c"],
                Some("0 of its 3 replicas are reachable, and 2 are needed. Start 2 of a, b and c."),
            ),
            (1, &["b"], Some("1 of its 2 replicas is reachable, and 2 are needed. Start b.")),
            (0, &["a"], Some("its only replica is not reachable. Start a.")),
            (2, &["c"], None),
            (1, &[], None),
        ] {
            assert_eq!(described(reachable + away.len(), reachable, away).as_deref(), expected);
        }
    }

    #[test]
    fn a_node_that_may_still_lead_is_named() {
        assert_eq!(out_of_reach(&[]), None);
        assert!(out_of_reach(&["b"]).unwrap().contains("no connection to b. Try again, or use"));
    }

    #[test]
    fn only_nodes_that_would_help_are_to_be_started() {
        assert!(described(3, 1, &["b"]).unwrap().ends_with("Start b."));
        let lost = described(3, 0, &["b"]).unwrap();
        assert!(lost.contains("cluster recover") && !lost.contains("Start"), "{lost}");
    }
}
