//! The faults that use up a resource: disk space, memory, the history, or the places for requests.

use std::fs::{self, File};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use ringfort_testkit::http::{HttpClient, Request};
use ringfort_testkit::{Process, Random, wait_until};
use serde_json::json;

use crate::faults::End;
use crate::operator::{TIMEOUT, await_mirror, eventually, insist};
use crate::site::{HOSTS, MIRROR, MIRROR_NODES, NAMES, NODES, Site};
use crate::{Violation, resources};

/// What a full disk has left. The log of the process is there too.
const LEFT_BYTES: u64 = 6 << 20;
/// Twice the number of requests that a router holds.
const OVERLOADING_CLIENTS: u64 = 128;

/// More than the history of a node holds.
const OUTRUN_MIB: u64 = 288;

/// Whether a condition holds within a few seconds.
fn soon(seconds: u64, condition: impl Fn() -> bool) -> bool {
    wait_until("an effect", Duration::from_secs(seconds), || Ok(condition().then_some(()))).is_ok()
}

pub(crate) fn fill_disk(site: &mut Site, host: usize) -> Result<End> {
    // A start may need room.
    soon(8, || site.metric(host, &["ringfort_log_syncs_total"]) > 0);
    (site.excuses.has_short_history, site.excuses.has_full_node) = (true, true);
    let ballast = site.hosts[host].home().join("ballast");
    let file = File::create(&ballast)?;
    // In steps, because the node takes space too.
    loop {
        let disk = rustix::fs::fstatvfs(&file)?;
        let Some(spare @ 4096..) = (disk.f_bavail * disk.f_frsize).checked_sub(LEFT_BYTES) else {
            break;
        };
        let (flags, end) = (rustix::fs::FallocateFlags::empty(), file.metadata()?.len());
        match rustix::fs::fallocate(&file, flags, end, spare.min(4 << 20)) {
            Err(rustix::io::Errno::NOSPC) => break,
            result => result?,
        }
    }
    let is_noticed = soon(8, || site.metric(host, &["ringfort_disk_full"]) > 0);
    site.effects.count("a full disk", is_noticed, 50)?;
    Ok(Box::new(move |site| {
        fs::remove_file(ballast)?;
        site.hosts[host].require_running().context(NAMES[host]).context(Violation)
    }))
}

/// Writes twice as much as a node's memory limit, which fills the nodes with the engine `memory`. The data is deleted at the end.
pub(crate) fn fill_memory(site: &mut Site) -> Result<End> {
    (site.excuses.has_short_history, site.excuses.has_full_node) = (true, true);
    let keys = 8 * site.memory_mib;
    let line = format!("bench --workload load --connections 4 --keys {keys} --value-bytes 262144");
    let mut bench = Process::start(site.command(NODES, &line), Path::new("/run/load.log"))?;
    let is_noticed =
        soon(30, || NODES.into_iter().any(|node| site.metric(node, &["ringfort_memory_full"]) > 0));
    site.effects.count("full memory", is_noticed, 25)?;
    Ok(Box::new(move |site| {
        bench.kill()?;
        resources::check_peaks(site).context(Violation)?;
        eventually("the load to be deleted", || site.run(HOSTS, "kv del --yes --prefix _bench:"))
            .map(drop)
    }))
}

/// Overwrites one key while the mirror is down. A further fault then meets the mirror's new copy of that key's shard.
pub(crate) fn outrun_mirror(site: &mut Site, random: &mut Random) -> Result<End> {
    await_mirror(site, MIRROR_NODES)?;
    let copies = |site: &Site| site.hosts[MIRROR].log_text().matches("recopying").count();
    let (before, key) = (copies(site), format!("outrun/{}", random.next()));
    site.kill(MIRROR)?;
    let (mut http, value) = (site.hosts[NODES.start].client(), vec![b'x'; 1 << 20]);
    (0..OUTRUN_MIB).try_for_each(|_| {
        eventually("a put", || {
            let answer = http.put(&key, &value)?;
            ensure!(answer.status == 200, "{}", answer.text());
            Ok(())
        })
    })?;
    site.hosts[MIRROR].spawn()?;
    Ok(Box::new(move |site| {
        await_mirror(site, MIRROR_NODES).context("after a new copy").context(Violation)?;
        let has_copied = copies(site) > before;
        site.effects.count("a new copy of the mirror", has_copied, 25)?;
        insist(site, &format!("kv del {key}"))
    }))
}

/// Sends a host more batches at once than a router holds, with many times more writes than a node admits.
pub(crate) fn overload(site: &mut Site, host: usize) -> Result<End> {
    let refusals = Arc::new(AtomicU64::new(0));
    let clients = Vec::from_iter((0..OVERLOADING_CLIENTS).map(|_| {
        let (http, refusals) = (site.hosts[host].client(), Arc::downgrade(&refusals));
        std::thread::spawn(move || send_batches(http, &refusals))
    }));
    let is_noticed = soon(20, || refusals.load(Ordering::Relaxed) >= OVERLOADING_CLIENTS);
    site.effects.count("overload", is_noticed, 75)?;
    Ok(Box::new(move |_| {
        drop(refusals);
        clients
            .into_iter()
            .try_for_each(|client| client.join().map_err(|_| anyhow!("a client has panicked"))?)
    }))
}

/// Counts the batches that are refused as overload, wholly or in part, until the counter is dropped.
fn send_batches(http: HttpClient, refusals: &Weak<AtomicU64>) -> Result<()> {
    let put = |number| json!({"op": "put", "key": format!("overload/{number}"), "value": "1"});
    let body = json!({"ops": Vec::from_iter((0..40).map(put))}).to_string();
    let headers = &[("Content-Type", "application/json"), ("Ringfort-Timeout-Ms", "1500")];
    let request = Request { method: "POST", target: "/v1/batch", headers, body: body.as_bytes() };
    let mut http = http.with_timeout(Duration::from_secs(6));
    wait_until("the end of the overload", 5 * TIMEOUT, || {
        // Another fault may break the connection.
        let answer = http.send(&request).map_or_default(|answer| answer.text());
        let Some(refusals) = refusals.upgrade() else { return Ok(Some(())) };
        refusals.fetch_add(answer.contains(r#""code":"overloaded""#).into(), Ordering::Relaxed);
        Ok(None)
    })
}
