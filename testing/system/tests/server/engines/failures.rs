//! Changes the storage engine of a node whose data is damaged, or has no space on the disk or in memory.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use ringfort_testkit::http::HttpClient;
use ringfort_testkit::{Random, Server, ServerOptions, Tmpfs, wait_until};

use super::{DEADLINE, copies};
use crate::server::disk::full::take_the_rest;
use crate::server::with_small_segments;

const VALUE_BYTES: usize = 250_000;
/// How the names of the catalog's snapshots begin.
const CATALOG: &str = "snap-00000000";

/// The value of a key, which cannot be compressed.
fn value(number: u64) -> Vec<u8> {
    let mut random = Random::new(number);
    (0..VALUE_BYTES / 8).flat_map(|_| random.next().to_le_bytes()).collect()
}

fn put(server: &Server, numbers: std::ops::Range<u64>) -> Result<()> {
    let mut client = server.client();
    for number in numbers {
        let response = client.put(&format!("key-{number}"), &value(number))?;
        ensure!(response.status == 200, "key {number}: {} {}", response.status, response.text());
    }
    Ok(())
}

/// The sizes of the complete snapshots of each shard that has one. The catalog is left out: it has one only in some runs.
fn snapshot_sizes(server: &Server) -> Result<BTreeMap<String, Vec<usize>>> {
    let mut sizes = BTreeMap::<_, Vec<_>>::new();
    for entry in fs::read_dir(server.data_dir())? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let stem = name.strip_suffix(".snap").and_then(|stem| stem.rsplit_once('-'));
        // The server may have removed it meanwhile.
        if let (Some((group, _)), Ok(file)) = (stem, path.metadata())
            && group != CATALOG
        {
            sizes.entry(group.to_owned()).or_default().push(usize::try_from(file.len())?);
        }
    }
    Ok(sizes)
}

/// Writes keys until most of them are in snapshots. The log may be as long as the data, so that takes more than one round.
fn put_until_flushed(server: &Server, numbers: std::ops::Range<u64>) -> Result<()> {
    let wanted = numbers.clone().count() * VALUE_BYTES * 4 / 5;
    wait_until("snapshots of most keys", DEADLINE, || {
        put(server, numbers.clone())?;
        // Of two snapshots, a start may remove the newer one.
        let sizes = snapshot_sizes(server)?;
        let kept: usize = sizes.values().filter_map(|sizes| sizes.iter().min()).sum();
        Ok((kept >= wanted).then_some(()))
    })
}

/// Reads keys. Returns how many have their value; the others have to be unavailable.
fn count(client: &mut HttpClient, numbers: std::ops::Range<u64>) -> Result<usize> {
    let mut found = 0;
    for number in numbers {
        let response = client.get(&format!("/v1/kv/key-{number}"))?;
        match response.status {
            200 => {
                ensure!(response.body == value(number), "key {number} has another value");
                found += 1;
            }
            status => ensure!(status == 503, "key {number}: {status} {}", response.text()),
        }
    }
    Ok(found)
}

fn use_engine(server: &mut Server, engine: &str) -> Result<()> {
    server.restart_with(|options| options.set("storage.engine", engine))
}

/// Flips a byte in one of the snapshots. Returns the file with its earlier content.
fn damage_a_snapshot(server: &Server) -> Result<(PathBuf, Vec<u8>)> {
    let entries = fs::read_dir(server.data_dir())?.flatten().map(|entry| entry.path());
    let snapshots =
        entries.filter(|path| path.extension().is_some_and(|extension| extension == "snap"));
    let largest = snapshots.max_by_key(|path| path.metadata().map_or(0, |file| file.len()));
    let path = largest.context("there is no snapshot")?;
    let before = fs::read(&path)?;
    let mut damaged = before.clone();
    damaged[before.len() / 2] ^= 1;
    fs::write(&path, damaged)?;
    Ok((path, before))
}

#[test]
fn a_damaged_copy_closes_its_shard_and_is_kept() -> Result<()> {
    const KEYS: std::ops::Range<u64> = 0..40;
    let options = with_small_segments(ServerOptions::new()).set("cluster.shards", "2");
    let mut server = options.start()?;
    put_until_flushed(&server, KEYS)?;
    ensure!(!server.data_dir().join("tables").exists(), "the engine in memory has no tables");
    ensure!(server.terminate()?.success());
    // A stop may interrupt a flush, which leaves a second file. A start removes that, and repeats the flush unless the log may be longer.
    server.restart_with(|options| options.set("storage.log_bytes", "1GiB"))?;
    ensure!(server.terminate()?.success());
    let sizes = snapshot_sizes(&server)?;
    ensure!(sizes.values().map(Vec::len).eq([1, 1]), "not one snapshot of each shard: {sizes:?}");
    for entry in fs::read_dir(server.data_dir())? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        ensure!(!name.starts_with("snap-") || name.ends_with(".snap"), "{name} was left behind");
    }
    let (file, intact) = damage_a_snapshot(&server)?;
    server.set_options(|options| with_small_segments(options).set("storage.engine", "lsm"));
    server.spawn()?;
    let mut client = server.client();
    let all = KEYS.count();
    let served = wait_until("the other shard to be served", DEADLINE, || {
        let served = count(&mut client, KEYS).unwrap_or(0);
        Ok((served > 0).then_some(served))
    })?;
    ensure!(served < all, "the damaged copy was served");
    let shards = client.get("/v1/cluster/shards")?.text();
    let name = file.file_name().and_then(|name| name.to_str()).context("a name")?;
    ensure!(shards.contains(name) && shards.contains("is damaged at offset"), "{shards}");
    ensure!(server.terminate()?.success());
    ensure!(file.exists() && copies(server.data_dir(), "memory") == 1, "only its copy is kept");

    fs::write(&file, intact)?;
    server.restart()?;
    ensure!(count(&mut server.client(), KEYS)? == all, "{}", server.log_text());
    ensure!(copies(server.data_dir(), "memory") == 0, "the old copy is still there");
    Ok(())
}

/// Expects that a start with another engine is refused with these words, and that the data stays readable with the `old` one.
fn expect_refused(server: &mut Server, engine: &str, words: &[&str]) -> Result<()> {
    server.set_options(|options| options.set("storage.engine", engine));
    server.spawn()?;
    let status = server.wait()?;
    let log = server.log_text();
    ensure!(status.code() == Some(2), "{status}: {log}");
    let line = log.lines().rfind(|line| line.contains("cannot start")).context("no reason")?;
    for word in words {
        ensure!(line.contains(word), "{word:?} is not in {line}");
    }
    Ok(())
}

#[test]
#[ignore = "needs root, to mount a tmpfs"]
fn a_conversion_without_space_changes_nothing() -> Result<()> {
    const KEYS: std::ops::Range<u64> = 0..48;
    let all = KEYS.count();
    let home = tempfile::tempdir()?;
    let disk = Tmpfs::mount(home.path(), 128 << 20)?;
    let data_dir = disk.path().join("data");
    let options = with_small_segments(ServerOptions::new()).set("cluster.shards", "4");
    let mut server = options.data_dir(&data_dir).start()?;
    put_until_flushed(&server, KEYS)?;
    ensure!(server.terminate()?.success());

    let ballast = disk.path().join("ballast");
    take_the_rest(&ballast)?;
    fs::File::options()
        .write(true)
        .open(&ballast)?
        .set_len(fs::metadata(&ballast)?.len() - (6 << 20))?;
    let remedy = "set storage.engine back to \"memory\"";
    expect_refused(&mut server, "lsm", &["the disk is full", "MiB are free", remedy])?;
    ensure!(copies(&data_dir, "lsm") == 0, "the incomplete copy takes space");
    use_engine(&mut server, "memory")?;
    ensure!(count(&mut server.client(), KEYS)? == all);
    ensure!(server.terminate()?.success());

    fs::remove_file(&ballast)?;
    use_engine(&mut server, "lsm")?;
    ensure!(count(&mut server.client(), KEYS)? == all);
    // 64 MB, which hardly take space on the disk, do not fit into 64 MiB.
    let mut client = server.client();
    for number in 0..256 {
        let response = client.put(&format!("zeros-{number}"), &vec![0; VALUE_BYTES])?;
        ensure!(response.status == 200, "{} {}", response.status, response.text());
    }
    ensure!(server.terminate()?.success());
    server.set_options(|options| options.set("limits.memory_bytes", "64MiB"));
    let remedy = "set storage.engine back to \"lsm\"";
    expect_refused(&mut server, "memory", &["does not fit into the 64 MiB of memory", remedy])?;
    server.set_options(|options| options.unset("limits.memory_bytes"));
    use_engine(&mut server, "lsm")?;
    ensure!(count(&mut server.client(), KEYS)? == all);
    Ok(())
}
