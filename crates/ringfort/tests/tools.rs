//! `ringfort dev`, the dashboard, and the commands that check a cluster or its configuration.

use anyhow::Result;
use ringfort_testkit::command_line::{command, run_in};
use ringfort_testkit::http::HttpClient;
use ringfort_testkit::{Process, Signal, free_port_range};

use crate::support::{DEADLINE, await_output, ok, run_until, start};

#[test]
fn dev_serves_the_example_of_the_readme_and_deletes_its_data() -> Result<()> {
    let (logs, data) = (tempfile::tempdir()?, tempfile::tempdir()?);
    // The router listens 100 ports above the node.
    let port = free_port_range(101)?;
    let mut dev = command(&["dev", "--base-port", &port.to_string()]);
    dev.env("TMPDIR", data.path());
    let mut dev = Process::start(dev, &logs.path().join("dev.log"))?;
    await_output(&dev, "\nready\n");
    let mut client = HttpClient::new(port);
    assert_eq!(client.put("greeting", b"hello")?.json()["version"], 1);
    assert_eq!(client.get("/v1/kv/greeting")?.text(), "hello");
    dev.signal(Signal::INT)?;
    assert!(dev.wait(DEADLINE)?.success(), "{}", dev.log_tail());
    assert_eq!(data.path().read_dir()?.count(), 0);
    Ok(())
}

#[test]
fn a_node_serves_the_dashboard() {
    let node = start();
    let page = node.client().get("/ui/").unwrap();
    assert_eq!(page.status, 200);
    assert!(page.text().contains("<title>Ringfort</title>"));
}

/// The test allows other findings, because a busy machine may have a slow disk or processor.
#[test]
fn the_doctor_reports_dead_messages() {
    let node = start();
    ok(&node, "stream group jobs --max-deliveries 1");
    ok(&node, "stream add jobs resize");
    ok(&node, "stream consume jobs --count 1 -- false");
    run_until(&node, "doctor -o json", |ran| ran.code == 1 && ran.text().contains("dead_messages"));
}

#[test]
fn check_config_shows_the_settings_or_the_line_of_an_error() -> Result<()> {
    let dir = tempfile::tempdir()?;
    std::fs::write(dir.path().join("good.toml"), "[node]\nid = \"fern\"\n")?;
    std::fs::write(dir.path().join("bad.toml"), "[cluster]\nshards = \"many\"\n")?;
    assert!(run_in(dir.path(), "check-config good.toml").exits(0).text().contains("fern"));
    std::fs::write(dir.path().join("unmarked"), "a\0".repeat(32)).unwrap();
    let secrets = "--set backup.key_file=unmarked --set mirror.password_file=unmarked";
    let command = format!("check-config good.toml -o json --set mirror.user=m {secrets}");
    let checked = run_in(dir.path(), &command).exits(0).text().to_owned();
    for warning in ["backups will fail", "the mirror cannot log in"] {
        assert!(checked.contains(warning), "{checked}");
    }
    run_in(dir.path(), "check-config bad.toml").exits(2).says("bad.toml:2: cluster.shards");
    Ok(())
}
