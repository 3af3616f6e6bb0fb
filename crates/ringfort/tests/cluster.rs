//! Several processes: failover, changes of membership, routers and mirrors.

use anyhow::Result;
use ringfort_testkit::{Cluster, Router, ServerOptions};

use crate::support::{ok, run_until, start, start_with, url};

#[test]
fn three_nodes_survive_the_death_of_one() -> Result<()> {
    let mut cluster =
        Cluster::start(3, 3, |_, node| node.for_failover().set("cluster.shards", "1"))?;
    run_until(cluster.node(0), "kv put before 1", |ran| ran.code == 0);
    let leader = cluster.leads_most()?;
    cluster.kill(leader)?;
    let survivors = cluster.live();
    // The outcome of a write during an election may be unknown.
    run_until(cluster.node(survivors[0]), "kv put after 2", |ran| ran.code == 0);
    assert_eq!(ok(cluster.node(survivors[1]), "kv scan"), "after\t2\nbefore\t1\n");
    Ok(())
}

#[test]
fn a_node_that_joins_takes_over_the_data_of_a_drained_node() {
    let options = ServerOptions::new().set("cluster.shards", "2");
    let options = options.set("cluster.replication_factor", "1");
    let old = start_with(options.clone().set("node.id", "old"));
    ok(&old, "kv put greeting hello");
    let seed = format!("127.0.0.1:{}", old.peer_port());
    let new = start_with(options.set("node.id", "new").set("cluster.seeds", &seed));
    run_until(&new, "cluster drain old --wait", |ran| ran.code == 0);
    drop(old);
    assert_eq!(ok(&new, "kv get greeting"), "hello");
}

#[test]
fn a_router_passes_requests_to_the_cluster() {
    let node = start();
    let router = Router::start(&[node.port()], |options| options).unwrap();
    ok(&router, "kv put greeting hello");
    assert_eq!(ok(&node, "kv get greeting"), "hello");
    assert_eq!(ok(&router, "kv scan"), "greeting\thello\n");
}

#[test]
fn a_switchover_makes_the_mirror_the_primary_without_losing_writes() {
    let (east, west) = (start(), start());
    ok(&east, "kv put copied 1");
    ok(&west, &format!("mirror start --from {}", url(&east)));
    run_until(&west, "mirror status -o json", |ran| ran.text().contains(r#""following""#));
    ok(&east, "kv put followed 2");
    // A switchover is refused while the mirror lags. With `--to`, it is safe to repeat.
    run_until(&east, &format!("mirror switchover --to {} --yes", url(&west)), |ran| ran.code == 0);
    ok(&west, "kv put written 3");
    assert_eq!(ok(&west, "kv scan"), "copied\t1\nfollowed\t2\nwritten\t3\n");
    assert_eq!(east.client().put("refused", b"4").unwrap().json()["code"], "not_primary");
}
