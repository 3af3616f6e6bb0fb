//! Three nodes with different limits: the smallest decides, and none exceeds its own.

use anyhow::{Context, Result, bail, ensure};
use ringfort_testkit::{Cluster, node_id, wait_until};

use super::{MIB, PUTS_MAX, TIMEOUT, delete, expect_below, expect_value, put, value};

const LIMITS: [u64; 3] = [320, 160, 224];

fn run(cluster: &mut Cluster) -> Result<()> {
    let mut client = cluster.node(0).client();
    let mut stored = Vec::new();
    let mut refused = 0;
    for number in 0..PUTS_MAX {
        let response = put(&mut client, number)?;
        match response.status {
            200 => stored.push(number),
            507 => refused += 1,
            // The load may cost a leader. The outcome may be unknown then.
            503 | 504 => {}
            _ => bail!("{} {}", response.status, response.text()),
        }
        if refused == 20 {
            break;
        }
    }
    println!("{} puts stored, {refused} refused", stored.len());
    ensure!(refused == 20 && stored.len() > 40, "{refused} refused, {} stored", stored.len());
    let says = |cluster: &Cluster, node: usize| -> Result<bool> {
        let warnings = cluster.document(node, "/v1/cluster")?["warnings"].to_string();
        Ok(warnings.contains(&format!("the memory of {} has no room", node_id(1))))
    };
    let mut number = PUTS_MAX;
    wait_until("every node to name the one without memory", TIMEOUT, || {
        // Freed buffers give room again, and a little room counts as none only after a recent refusal.
        if put(&mut client, number)?.status == 200 {
            stored.push(number);
        }
        number += 1;
        Ok((says(cluster, 0)? && says(cluster, 1)? && says(cluster, 2)?).then_some(()))
    })?;
    for (node, limit) in LIMITS.into_iter().enumerate() {
        expect_below(cluster.node(node), limit * MIB)?;
    }
    // A restart of the smallest one: it has to read its whole log, and the others have entries for it.
    cluster.kill(1)?;
    cluster.start_all()?;
    cluster.await_agreement()?;
    expect_below(cluster.node(1), LIMITS[1] * MIB)?;
    stored.iter().try_for_each(|number| expect_value(&mut client, *number))?;
    let (deleted, kept) = stored.split_at(stored.len() / 2);
    delete(&mut client, deleted.iter().copied())?;
    wait_until("puts to be accepted again", TIMEOUT, || {
        Ok((client.put("again", &value(0))?.status == 200).then_some(()))
    })?;
    for node in 0..3 {
        let mut client = cluster.node(node).client();
        kept.iter().try_for_each(|number| expect_value(&mut client, *number))?;
    }
    cluster.await_agreement().map(drop)
}

#[test]
#[ignore = "slow: fills the memory of three nodes"]
fn slow_the_smallest_memory_of_three_nodes_decides_and_none_is_exceeded() -> Result<()> {
    let mut cluster = Cluster::start(3, 3, |node, options| {
        options.for_failover().set("limits.memory_bytes", &format!("{}MiB", LIMITS[node]))
    })?;
    cluster.await_agreement()?;
    let result = run(&mut cluster);
    let result = result.with_context(|| {
        let log = |node: usize| format!("{}:\n{}", node_id(node), cluster.node(node).log_text());
        [0, 1, 2].map(log).join("\n")
    });
    cluster.kill_all()?;
    result
}
