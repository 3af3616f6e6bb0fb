//! A full disk refuses puts and nothing else, and heals by itself when there is room.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use ringfort_client::status::WarningKind;
use ringfort_testkit::http::{HttpClient, Request, Response};
use ringfort_testkit::{Server, ServerOptions, Tmpfs, wait_until};

use crate::server::with_small_segments;

const DISK_BYTES: u64 = 48 << 20;
const BALLAST_BYTES: usize = 16 << 20;
const VALUE_BYTES: usize = 100_000;
/// More than fits.
const PUTS_MAX: u32 = 2_000;
const HEAL_DEADLINE: Duration = Duration::from_secs(30);

fn key(number: u32) -> String {
    format!("full/{number}")
}

fn value(number: u32) -> Vec<u8> {
    let mut bytes = format!("value {number} ").into_bytes();
    bytes.resize(VALUE_BYTES, b'.');
    bytes
}

pub(crate) fn expect_full(response: &Response) -> Result<()> {
    let body = response.json();
    ensure!(
        response.status == 507
            && body["code"] == "storage_full"
            && body["outcome"] == "not_applied",
        "{} {body}",
        response.status
    );
    Ok(())
}

/// Takes a lock, and returns its version.
pub(crate) fn acquire(client: &mut HttpClient) -> Result<u64> {
    let response = client.send(&Request {
        method: "PUT",
        target: "/v1/kv/lock?ttl=1h",
        headers: &[],
        body: b"holder",
    })?;
    response.json()["version"].as_u64().with_context(|| response.text())
}

/// Renews the lock as the SDKs do.
pub(crate) fn expect_renewal(client: &mut HttpClient, version: u64) -> Result<()> {
    let version = format!("\"{version}\"");
    let headers = &[("if-match", version.as_str()), ("idempotency-key", "renewal")];
    let request = Request { method: "PUT", target: "/v1/kv/lock?ttl=1h", headers, body: b"holder" };
    let response = client.send(&request)?;
    ensure!(response.status == 200, "{}", response.text());
    Ok(())
}

/// Puts from this number on until the disk is full; the first one that was refused. A flush that was under way may have given
/// room meanwhile: then it is used up again.
fn fill(client: &mut HttpClient, from: u32) -> Result<u32> {
    for number in from..PUTS_MAX {
        let response = client.put(&key(number), &value(number))?;
        if response.status != 200 {
            expect_full(&response)?;
            return Ok(number);
        }
    }
    bail!("{PUTS_MAX} puts of {VALUE_BYTES} bytes fit on a disk of {DISK_BYTES} bytes");
}

fn expect_value(client: &mut HttpClient, number: u32) -> Result<()> {
    let response = client.get(&format!("/v1/kv/{}", key(number)))?;
    ensure!(
        response.status == 200 && response.body == value(number),
        "key {number}: {}",
        response.status
    );
    Ok(())
}

fn delete(client: &mut HttpClient, number: u32) -> Result<()> {
    let response = client.call("DELETE", &format!("/v1/kv/{}", key(number)))?;
    ensure!(response.status == 200, "{} {}", response.status, response.text());
    ensure!(response.json()["deleted"] == true, "{}", response.text());
    Ok(())
}

/// Takes every byte that is left: now even our own reserve is gone.
pub(crate) fn take_the_rest(path: &Path) -> Result<()> {
    let mut file = fs::File::create(path)?;
    for len in [1 << 16, 4096, 1] {
        while file.write(&vec![1; len]).is_ok() {}
    }
    Ok(())
}

fn await_room(client: &mut HttpClient, number: u32) -> Result<()> {
    wait_until("puts to be accepted again", HEAL_DEADLINE, || {
        let response = client.put(&key(number), &value(number))?;
        if response.status == 200 {
            return Ok(Some(()));
        }
        expect_full(&response)?;
        Ok(None)
    })
}

/// Waits until everything that says how the disk is says so.
fn expect_told(client: &mut HttpClient, is_full: bool) -> Result<()> {
    wait_until("people to be told how the disk is", HEAL_DEADLINE, || {
        let ready = client.get("/readyz")?;
        ensure!(ready.status == 200, "the node serves: {}", ready.text());
        let checks = ready.json()["checks"].clone();
        let mut checks = checks.as_array().into_iter().flatten();
        let check = checks.find(|check| check["name"] == "disk").context("no check of the disk")?;
        let report: ringfort_client::Cluster =
            serde_json::from_value(client.get("/v1/cluster")?.json())?;
        let is_warned_of = !report.warned_nodes(WarningKind::FullDisk).is_empty();
        let metric = format!("\nringfort_disk_full {}\n", u8::from(is_full));
        let is_counted = client.get("/metrics")?.text().contains(&metric);
        Ok((check["ok"] != is_full && is_warned_of == is_full && is_counted).then_some(()))
    })
}

fn run(server: &mut Server, disk: &Path) -> Result<()> {
    let mut client = server.client();
    expect_told(&mut client, false)?;
    let lock = acquire(&mut client)?;
    let stored = fill(&mut client, 0)?;
    expect_told(&mut client, true)?;
    ensure!(stored > 20, "only {stored} puts before the disk was full");
    println!("{stored} puts of {VALUE_BYTES} bytes, then 507");
    // Growth is refused, all else goes on.
    for number in [0, 1, stored - 1] {
        expect_value(&mut client, number)?;
    }
    delete(&mut client, 0)?;
    let stored = fill(&mut client, stored)?;

    // Another program takes the space that was reserved.
    take_the_rest(&disk.join("rest"))?;
    let stored = fill(&mut client, stored)?;
    expect_renewal(&mut client, lock)?;
    for number in 1..6 {
        delete(&mut client, number).context("on a disk without a byte left")?;
    }
    expect_value(&mut client, 6)?;

    fs::remove_file(disk.join("rest"))?;
    fs::remove_file(disk.join("ballast"))?;
    await_room(&mut client, stored)?;
    expect_told(&mut client, false)?;
    // Another thread writes the log, so a line can appear later than the status that it tells of.
    let log = wait_until("the log to tell of the space", HEAL_DEADLINE, || {
        Ok(Some(server.log_text()).filter(|log| log.contains("the disk has free space again")))
    })?;
    let count = |text: &str| log.lines().filter(|line| line.contains(text)).count();
    ensure!(
        count("is full, puts that need this disk are refused") == 1
            && count("the disk has free space again") == 1
    );

    server.kill()?;
    server.restart()?;
    let mut client = server.client();
    for number in 6..=stored {
        expect_value(&mut client, number)?;
    }
    let gone = client.get(&format!("/v1/kv/{}", key(0)))?;
    ensure!(gone.status == 404, "{}", gone.status);
    ensure!(server.terminate()?.success());
    Ok(())
}

#[test]
#[ignore = "needs root, to mount a tmpfs"]
fn a_full_disk_refuses_puts_serves_the_rest_and_heals() -> Result<()> {
    let home = tempfile::tempdir()?;
    let disk = Tmpfs::mount(home.path(), DISK_BYTES)?;
    fs::write(disk.path().join("ballast"), vec![1; BALLAST_BYTES])?;
    let data_dir = disk.path().join("data");
    fs::create_dir(&data_dir)?;
    let options = with_small_segments(ServerOptions::new()).data_dir(&data_dir);
    let mut server = options.start()?;
    let result = run(&mut server, disk.path());
    result.with_context(|| format!("the server's log:\n{}", server.log_text()))
}

#[test]
#[ignore = "needs root, to mount a tmpfs"]
fn a_start_without_a_free_byte_names_a_remedy_that_works() -> Result<()> {
    let home = tempfile::tempdir()?;
    let disk = Tmpfs::mount(home.path(), DISK_BYTES)?;
    let data_dir = disk.path().join("data");
    fs::create_dir(&data_dir)?;
    let mut server = with_small_segments(ServerOptions::new()).data_dir(&data_dir).start()?;
    ensure!(server.client().put(&key(0), &value(0))?.status == 200);
    let mut ballast = fs::File::create(disk.path().join("ballast"))?;
    server.kill()?;
    while ballast.write_all(&[1; 4096]).is_ok() {}
    // No spare segment has this size, and the few that a start can delete are less than a sixteenth of it.
    let started = server.restart_with(|options| {
        options.set("storage.segment_bytes", "128MiB").set("storage.log_bytes", "1GiB")
    });
    let error = format!("{:#}", started.err().context("the node starts without space")?);
    ensure!(
        error.contains("free a little more than a sixteenth of storage.segment_bytes"),
        "{error}"
    );
    ballast.set_len(ballast.metadata()?.len() - (9 << 20))?;
    server.restart()?;
    expect_value(&mut server.client(), 0)
}
