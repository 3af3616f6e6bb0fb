//! The upgrade from the first release. As long as a node of that release is left, the cluster refuses to drain a node or to admit one, and
//! names a node that has to be upgraded.

use anyhow::{Context, ensure};
use ringfort_testkit::{Cluster, Server, node_id, retry, wait_until};

use super::traffic::Traffic;
use super::{NOTICE_TIMEOUT, join, names_one_of, replace, step};
use crate::launcher::{Launcher, NODES};

/// Upgrades all nodes. Meanwhile a fourth node asks to join.
pub(super) fn upgrade(
    cluster: &mut Cluster,
    traffic: &Traffic,
    new: &Launcher,
) -> anyhow::Result<()> {
    for node in 0..NODES {
        step(&format!("upgrade node {}", node_id(node)));
        replace(cluster, traffic, node, new, false)?;
        let earlier: Vec<_> = (node + 1..NODES).map(node_id).collect();
        if earlier.is_empty() {
            break;
        }
        for upgraded in 0..=node {
            await_refused_drain(cluster.node(upgraded), &earlier)?;
        }
        if node == 0 {
            join::start(cluster, new)?;
        }
        await_refused_join(cluster.node(NODES), &earlier)?;
    }
    Ok(())
}

/// Waits until a node refuses to drain a node and names an earlier one. For a moment after an upgrade it may name the upgraded node.
fn await_refused_drain(node: &Server, earlier: &[String]) -> anyhow::Result<()> {
    let what = format!("a refused drain that names {}", earlier.join(" or "));
    let mut last = String::new();
    let refused = wait_until(&what, NOTICE_TIMEOUT, || {
        let answer = join::drain(node, "")?;
        last = format!("the last answer is {}, {}", answer.status, answer.text());
        ensure!(answer.status != 202, "a node is drained although {} is not upgraded", earlier[0]);
        let problem = answer.json();
        let detail = problem["detail"].as_str().unwrap_or_default();
        Ok((answer.status == 409 && names_one_of(detail, earlier)).then_some(()))
    });
    refused.context(last)
}

/// Waits until the fourth node has logged that an earlier node has to be upgraded.
fn await_refused_join(fourth: &Server, earlier: &[String]) -> anyhow::Result<()> {
    let what = format!("the fourth node to log that {} must be upgraded", earlier.join(" or "));
    retry(&what, NOTICE_TIMEOUT, || {
        let log = fourth.log_text();
        let says_so = |line: &str| line.contains("upgrade") && names_one_of(line, earlier);
        ensure!(log.lines().any(says_so), "its log is:\n{log}");
        Ok(())
    })?;
    let serves = fourth.client().with_timeout(NOTICE_TIMEOUT).is_ok("/readyz");
    ensure!(!serves, "the fourth node serves although {} is not upgraded", earlier[0]);
    Ok(())
}
