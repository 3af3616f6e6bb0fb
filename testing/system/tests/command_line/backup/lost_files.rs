//! Files of running nodes are deleted, and an operator follows the remedy.

use std::fs;
use std::path::Path;

use ringfort_testkit::{Cluster, ServerOptions, node_id};

use super::support::{Shell, cluster, until};

const KEYS: usize = 100;

/// Small segments, so that the nodes recycle some and flush their stores.
fn small(options: ServerOptions) -> ServerOptions {
    options
        .set("storage.segment_bytes", "1MiB")
        .set("storage.log_bytes", "4MiB")
        .set("limits.max_request_bytes", "256KiB")
        .set("limits.max_value_bytes", "256KiB")
        .set("cluster.shards", "4")
}

/// Overwrites keys for several times the length of the log. The node's own deletes must raise no alarm.
fn fill(shell: &Shell<'_>) {
    let mut http = shell.http();
    for number in 0..4 * KEYS {
        let key = format!("k{}", number % KEYS);
        until("a put", || http.put(&key, &[b'v'; 50_000]).unwrap().status == 200);
    }
    until("health", || shell.run("cluster status").code == 0);
}

/// Deletes the files below a directory whose paths contain a text.
fn delete(directory: &Path, part: &str) {
    for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            delete(&path, part);
        } else if path.to_string_lossy().contains(part) {
            // The node may have been faster.
            drop(fs::remove_file(path));
        }
    }
}

/// A running node may create another file meanwhile.
fn delete_directory(directory: &Path) {
    until("the directory to be gone", || fs::remove_dir_all(directory).is_ok());
}

fn await_status(shell: &Shell<'_>, text: &str) {
    until(text, || shell.run("cluster status").text().contains(text));
}

fn assert_refuses_writes(shell: &Shell<'_>) {
    let mut http = shell.http();
    for answer in [http.put("new", b"v").unwrap(), http.call("DELETE", "/v1/kv/k0").unwrap()] {
        assert_eq!(answer.status, 503, "{}", answer.text());
        assert_eq!(answer.json()["outcome"], "not_applied");
    }
}

/// Saves a backup, starts all nodes with empty directories, and restores the backup.
fn save_and_restore(shell: &Shell<'_>, nodes: &mut Cluster) {
    shell.ok("backup create saved").says(&format!("backed up {KEYS} keys"));
    let all = nodes.live();
    nodes.kill_all().unwrap();
    for node in all {
        let directory = nodes.node(node).data_dir();
        if directory.exists() {
            fs::remove_dir_all(directory).unwrap();
        }
    }
    nodes.start_all().unwrap();
    shell.ok("backup restore saved");
    assert_eq!(shell.items("k").len(), KEYS);
    assert_eq!(shell.http().put("new", b"v").unwrap().status, 200);
}

#[test]
fn a_single_node_that_loses_files_refuses_writes_until_it_is_restored() {
    type Loss = fn(&Path);
    let losses: [(&str, Loss); 5] = [
        ("memory", delete_directory),
        ("memory", |data| delete(data, ".snap")),
        ("memory", |data| fs::rename(data, data.with_file_name("away")).unwrap()),
        ("lsm", |data| delete(data, "/log-")),
        ("lsm", |data| delete(data, "/complete")),
    ];
    for (engine, lose) in losses {
        let home = tempfile::tempdir().unwrap();
        let mut nodes = cluster(1, |_, options| small(options).set("storage.engine", engine));
        let shell = Shell::new(home.path(), nodes.ports());
        fill(&shell);
        lose(nodes.node(0).data_dir());
        await_status(&shell, "degraded: node n0 has lost files");
        assert_refuses_writes(&shell);
        assert!(shell.run("health").text().contains("not ready: files: "));
        assert!(shell.run("doctor").text().contains("restore the backup"));
        let metrics = shell.http().get("/metrics").unwrap().text();
        assert!(metrics.contains("\nringfort_node_lost_files 1\n"));
        assert!(metrics.contains("\nringfort_disk_full 0\n"));
        assert!(nodes.node(0).log_text().contains("was deleted, moved or replaced"));
        save_and_restore(&shell, &mut nodes);
    }
}

#[test]
fn a_member_that_loses_files_leads_nothing_and_is_replaced() {
    let home = tempfile::tempdir().unwrap();
    let mut nodes = cluster(3, |_, options| small(options));
    let shell = Shell::new(home.path(), vec![nodes.node(0).port()]);
    fill(&shell);
    delete(nodes.node(2).data_dir(), "/log-");
    await_status(&shell, "degraded: node n2 has lost files; 4 of 4 shards are under-replicated");
    until("the leaders to move", || {
        nodes.document(0, "/v1/cluster").unwrap()["nodes"][2]["leaders"] == 0
    });
    until("a put", || shell.http().put("new", b"v").unwrap().status == 200);

    shell.ok("backup create saved");
    nodes.kill(2).unwrap();
    fs::remove_dir_all(nodes.node(2).data_dir()).unwrap();
    nodes.node_mut(2).set_options(|options| options.set("cluster.replace", &node_id(2)));
    nodes.start_node(2).unwrap();
    await_status(&shell, "healthy: 3 of 3 nodes are active");
    assert_eq!(shell.items("k").len(), KEYS);
}

#[test]
fn a_node_is_not_to_be_emptied_while_its_shards_need_it() {
    let home = tempfile::tempdir().unwrap();
    let mut nodes = cluster(3, |_, options| small(options));
    let shell = Shell::new(home.path(), vec![nodes.node(0).port()]);
    fill(&shell);
    delete(nodes.node(2).data_dir(), "/log-");
    await_status(&shell, "with `--replace` and its id");
    nodes.kill(1).unwrap();
    await_status(&shell, "First start the nodes that are down");
    nodes.start_node(1).unwrap();
    await_status(&shell, "with `--replace` and its id");
    delete(nodes.node(1).data_dir(), "/log-");
    await_status(&shell, "too few copies for a repair");
}

#[test]
fn a_backup_saves_a_cluster_in_which_most_nodes_lose_files() {
    for lost in [2, 3] {
        let home = tempfile::tempdir().unwrap();
        let mut nodes = cluster(3, |_, options| small(options));
        let shell = Shell::new(home.path(), nodes.ports());
        fill(&shell);
        (0..lost).for_each(|node| delete_directory(nodes.node(node).data_dir()));
        let names = Vec::from_iter((0..lost).map(node_id)).join(", ");
        await_status(&shell, &format!("nodes {names} have lost files"));
        assert_refuses_writes(&shell);
        save_and_restore(&shell, &mut nodes);
    }
}
