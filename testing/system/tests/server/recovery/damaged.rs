//! Damaged stores and lost logs: what a recovery gives up stays in the data directory.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use ringfort_testkit::{Server, ServerOptions, wait_until};

use super::support::{TIMEOUT, files_of, get, kept, put, recover};
use crate::server::with_small_segments;

/// The beginning of the value of `key-05`. Compression leaves it as it is.
const MARK: &str = "QzJ7-wK3pVb9#Lm";

fn options(engine: &str) -> ServerOptions {
    with_small_segments(ServerOptions::new())
        .set("cluster.shards", "1")
        .set("storage.engine", engine)
}

fn find_mark(content: &[u8]) -> Option<usize> {
    content.windows(MARK.len()).position(|of| of == MARK.as_bytes())
}

/// The files of stores that contain the mark, with its offset.
fn marked_files(directory: &Path) -> Result<Vec<(PathBuf, usize)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
        if name.starts_with("log-") || name.starts_with("before-") || name.contains(".tmp") {
            continue;
        }
        if path.is_dir() {
            found.extend(marked_files(&path)?);
        } else if let Some(at) = find_mark(&fs::read(&path)?) {
            found.push((path, at));
        }
    }
    Ok(found)
}

/// Damages the marked value in the stores of a data directory, or repairs it.
fn flip(files: &[(PathBuf, usize)]) -> Result<()> {
    ensure!(!files.is_empty(), "no store has the mark");
    for (path, at) in files {
        let mut content = fs::read(path)?;
        content[*at] ^= 1;
        fs::write(path, content)?;
    }
    Ok(())
}

/// The segment of the log that has the mark.
fn marked_segment(server: &Server) -> Result<PathBuf> {
    for entry in fs::read_dir(server.data_dir())? {
        let entry = entry?;
        // A running node may rename a prepared segment while it is searched.
        if entry.file_name().to_string_lossy().starts_with("log-")
            && fs::read(entry.path()).is_ok_and(|content| find_mark(&content).is_some())
        {
            return Ok(entry.path());
        }
    }
    bail!("the log does not have the mark")
}

/// A stopped node whose log no longer has the marked value. The key `late` was written last.
fn filled(engine: &str) -> Result<Server> {
    let mut server = options(engine).start()?;
    let filler = "x".repeat(200 << 10);
    let put_all = |mut numbers: Range<u32>| {
        numbers.try_for_each(|number| {
            let mark = if number == 5 { MARK } else { "" };
            put(&server, &format!("key-{number:02}"), &format!("{mark}{filler}")).map(drop)
        })
    };
    put_all(0..6)?;
    let segment = marked_segment(&server)?;
    put_all(6..40)?;
    // A file with the mark is not enough: its flush may still be given up. The log frees the segment only after that has ended.
    wait_until("the log to free the segment with the mark", TIMEOUT, || {
        put(&server, "more", &filler)?;
        Ok((!segment.exists()).then_some(()))
    })?;
    put(&server, "late", "1")?;
    ensure!(server.terminate()?.success());
    Ok(server)
}

/// Repairs the kept files, and expects all data in them.
fn expect_all_kept(
    server: &Server,
    number: u32,
    engine: &str,
    damaged: &[(PathBuf, usize)],
) -> Result<()> {
    let kept = kept(server, number)?;
    let moved =
        |(path, at): &(PathBuf, usize)| Ok((kept.join(path.strip_prefix(server.data_dir())?), *at));
    let mut files = damaged.iter().map(moved).collect::<Result<Vec<_>>>()?;
    // A start removes what an interrupted flush or compaction has left.
    files.retain(|(path, _)| path.exists());
    flip(&files)?;
    let old = options(engine).data_dir(&kept).start()?;
    ensure!(get(&old, "key-05")?.is_some_and(|value| value.starts_with(MARK)));
    ensure!(get(&old, "late")?.as_deref() == Some("1"));
    Ok(())
}

#[test]
fn the_store_and_the_log_of_an_emptied_shard_are_kept() -> Result<()> {
    let mut server = filled("memory")?;
    let damaged = marked_files(server.data_dir())?;
    flip(&damaged)?;
    recover(&[server.data_dir()], &["--yes"])?.expect(0, "emptied")?;
    server.restart()?;
    ensure!(get(&server, "late")?.is_none());
    ensure!(server.client().get("/v1/cluster")?.text().contains("before-recovery-1-"));
    // The log's files are written again.
    for _ in 0..40 {
        put(&server, "new", &"y".repeat(200 << 10))?;
    }
    server.kill()?;
    expect_all_kept(&server, 1, "memory", &damaged)
}

#[test]
fn a_store_whose_log_is_lost_is_kept() -> Result<()> {
    let mut server = filled("memory")?;
    for name in files_of(server.data_dir())?.keys().filter(|name| name.starts_with("log-")) {
        fs::remove_file(server.data_dir().join(name))?;
    }
    let mut stores = files_of(server.data_dir())?;
    stores.retain(|name, _| name.starts_with("snap-"));
    recover(&[server.data_dir()], &["--yes"])?.expect(0, "emptied")?;
    server.restart()?;
    ensure!(get(&server, "key-05")?.is_none());
    let kept = files_of(&kept(&server, 1)?)?;
    ensure!(!stores.is_empty() && stores.iter().all(|(name, bytes)| kept.get(name) == Some(bytes)));
    Ok(())
}

#[test]
fn the_operator_decides_about_damaged_tables() -> Result<()> {
    let mut server = filled("lsm")?;
    let (data_dir, damaged) = (server.data_dir().to_owned(), marked_files(server.data_dir())?);
    flip(&damaged)?;
    let before = files_of(&data_dir)?;
    recover(&[&data_dir], &["--yes"])?
        .expect(3, "no survivor has an undamaged store of shard 0")?;
    ensure!(files_of(&data_dir)? == before);

    recover(&[&data_dir], &["--yes", "--if-damaged", "keep"])?.expect(0, "and the damaged keys")?;
    server.restart()?;
    wait_until("a compaction to meet the damage", TIMEOUT, || {
        put(&server, "more", &"z".repeat(200 << 10))?;
        let metrics = server.client().get("/metrics")?.text();
        let failed = "ringfort_engine_compactions_failed_total ";
        let failed = metrics.lines().find_map(|line| line.strip_prefix(failed));
        Ok((failed.context("no such metric")? != "0").then_some(()))
    })?;
    ensure!(get(&server, "late")?.as_deref() == Some("1"));
    ensure!(server.client().get("/v1/kv/key-05")?.status >= 500);
    server.kill()?;

    recover(&[&data_dir], &["--yes", "--if-damaged", "empty"])?.expect(0, "emptied")?;
    server.restart()?;
    ensure!(get(&server, "key-05")?.is_none());
    put(&server, "key-05", "anew")?;
    server.kill()?;
    expect_all_kept(&server, 2, "lsm", &damaged)
}

#[test]
fn a_plan_whose_source_is_damaged_later_can_be_made_again() -> Result<()> {
    let mut server = filled("memory")?;
    // The shard has to be rebuilt: its log loses a record that others follow.
    server.restart()?;
    for value in ["to be damaged", "behind the damage"] {
        put(&server, "late", value)?;
    }
    server.kill()?;
    for (name, mut content) in files_of(server.data_dir())? {
        let at = content.windows(13).position(|bytes| bytes == b"to be damaged");
        if let Some(at) = at.filter(|_| name.starts_with("log-")) {
            content[at] ^= 1;
            fs::write(server.data_dir().join(name), content)?;
        }
    }
    recover(&[server.data_dir()], &["--yes"])?.expect(0, "writes after version")?;
    flip(&marked_files(server.data_dir())?)?;
    server.spawn()?;
    ensure!(!server.wait()?.success());
    let kept = kept(&server, 1)?;
    let remedy = format!("before the plan, here {}", kept.display());
    ensure!(server.log_text().contains(&remedy), "{}", server.log_text());

    recover(&[&kept], &["--yes"])?.expect(0, "emptied")?;
    put(&options("memory").data_dir(&kept).start()?, "key", "served")?;
    Ok(())
}
