//! Data survives a crash, an upgrade and the loss of its cluster.

use ringfort_testkit::ServerOptions;

use crate::support::{ok, start, start_with};

fn writes_survive_a_kill(engine: &str) {
    let mut node = start_with(ServerOptions::new().set("storage.engine", engine));
    for line in ["kv put kept yes", "kv put deleted no", "kv del deleted"] {
        ok(&node, line);
    }
    node.kill().unwrap();
    node.restart().unwrap();
    assert_eq!(ok(&node, "kv scan"), "kept\tyes\n");
}

#[test]
fn writes_survive_a_kill_with_the_engine_memory() {
    writes_survive_a_kill("memory");
}

#[test]
fn writes_survive_a_kill_with_the_engine_lsm() {
    writes_survive_a_kill("lsm");
}

#[test]
fn the_data_of_an_earlier_release_survives_the_upgrade() {
    let archive = include_bytes!("../../../testing/testkit/fixtures/data-level4.tar.gz");
    let node = start_with(ServerOptions::new().on_archive(archive));
    assert_eq!(ok(&node, "kv get from-0.2.0").trim_end(), "kept");
    ok(&node, "stream add jobs ship");
}

#[test]
fn a_backup_restores_keys_and_streams_into_a_new_cluster() {
    let (old, new) = (start(), start());
    ok(&old, "kv put orders/1 paid");
    ok(&old, "stream add jobs ship");
    ok(&old, "backup create backup.rfb");
    std::fs::copy(old.home().join("backup.rfb"), new.home().join("backup.rfb")).unwrap();
    drop(old);
    ok(&new, "backup restore backup.rfb");
    assert_eq!(ok(&new, "kv scan"), "orders/1\tpaid\n");
    assert_eq!(ok(&new, "stream read jobs"), "1\tship\n");
}
