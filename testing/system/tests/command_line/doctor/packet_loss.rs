//! Packet loss and a wrong MTU on all links at once, so that no link is better than another. The nodes have a network namespace of their own.

use std::process::Command;

use ringfort_testkit::command_line::{executable, finish};

/// Starts three nodes on a network with jumbo frames. `says` repeats a command until its output has a text.
const PRELUDE: &str = r#"
ip link set lo up mtu 9000 gso_max_segs 1
for n in 1 2 3; do
    "$0" server --set node.id=n$n --set node.data_dir=n$n --set server.workers=1 --set cluster.shards=4 \
        --set listen.client=127.0.0.1:740$n --set listen.peer=127.0.0.1:750$n --set cluster.bootstrap_expect=3 \
        --set cluster.seeds=127.0.0.1:7501,127.0.0.1:7502,127.0.0.1:7503 \
        --set storage.segment_bytes=8MiB --set limits.max_request_bytes=2MiB --set limits.max_value_bytes=1MiB 2> n$n.log &
done
says() {
    for _ in $(seq 240); do
        "$0" $1 --endpoint 127.0.0.1:7401 > said 2>&1 || true
        grep -E "$2" said && return
        sleep 0.5
    done
    cat said
    false
}
drop() {
    nft "table ip faults { chain links { type filter hook input priority 0; tcp dport 7501-7503 $1 drop; tcp sport 7501-7503 $1 drop; }; }"
}
says "cluster status" '^healthy'
"#;

/// Runs the script after the prelude, and requires its success. All its processes end with it.
fn in_namespace(script: &str) {
    let home = tempfile::tempdir().unwrap();
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]);
    command.args(["timeout", "400", "bash", "-ec", &[PRELUDE, script].concat()]);
    command.arg(executable()).current_dir(home.path());
    finish(command, b"").exits(0);
}

#[test]
#[ignore = "needs unshare, iproute2, nftables, curl, and the right to create namespaces"]
fn packet_loss_on_all_links_of_an_idle_cluster_is_named() {
    in_namespace(
        r#"
drop 'numgen random mod 100 < 12'
says "cluster status" '^degraded: .*losing packets'
says doctor 'loses [0-9]+% of its packets'
curl -s 127.0.0.1:7401/metrics > metrics
grep '^ringfort_cluster_node_problem.*"packet_loss"' metrics
grep -E '^ringfort_peer_packet_loss_ratio.* 0\.[0-9]*[1-9]' metrics
nft delete table ip faults
says "cluster status" '^healthy'
"#,
    );
}

#[test]
#[ignore = "needs unshare, iproute2, nftables, and the right to create namespaces"]
fn a_path_that_is_just_too_small_for_jumbo_frames_is_named() {
    in_namespace(
        r#"
drop 'ip length > 8950'
says "cluster status" 'large packets.*lower the MTU'
ip link set lo mtu 8950
says "cluster status" '^healthy'
"#,
    );
}
