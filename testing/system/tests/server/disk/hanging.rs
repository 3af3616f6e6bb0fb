//! A disk that hangs stops only the writes of a node.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use ringfort_testkit::{ServerOptions, ShimFaults, ShimOptions, wait_until};

const HANG: Duration = Duration::from_secs(4);

/// The only worker of a single node pauses for the syncs of a busy log, as long as those syncs are fast.
#[test]
fn a_busy_single_node_answers_probes_and_reads_while_its_disk_hangs() -> Result<()> {
    let fast = ShimOptions { skip_syncs: true, ..ShimOptions::default() };
    let server = ServerOptions::new().set("server.workers", "1").shim(fast).start()?;
    let (mut writer, mut reader, written) = (server.client(), server.client(), AtomicU64::new(0));
    thread::scope(|scope| {
        let writes = scope.spawn(|| {
            let end = Instant::now() + Duration::from_secs(60);
            while Instant::now() < end {
                let began = Instant::now();
                writer.put("key", b"value")?;
                written.fetch_add(1, Ordering::Relaxed);
                if began.elapsed() >= HANG {
                    return Ok(());
                }
            }
            Err(anyhow!("no write has met the hanging disk"))
        });
        wait_until("a busy log", Duration::from_secs(60), || {
            Ok((written.load(Ordering::Relaxed) >= 200).then_some(()))
        })?;
        let sync_delay_us = HANG.as_micros().try_into()?;
        server.shim()?.inject(ShimFaults { sync_delay_us, ..ShimFaults::default() })?;
        // A read would end the pauses, so the first read follows a probe that has met the hanging disk.
        let hangs_since = Instant::now();
        wait_until("the end of the hang", Duration::from_secs(60), || {
            let began = Instant::now();
            let path = if began < hangs_since + HANG / 4 { "/livez" } else { "/v1/kv/key" };
            let answer = reader.get(path)?;
            ensure!(answer.status == 200, "{path}: {}", answer.text());
            ensure!(began.elapsed() < HANG / 2, "{path} has waited for the disk");
            Ok(writes.is_finished().then_some(()))
        })?;
        writes.join().map_err(|_| anyhow!("the writer has panicked"))?
    })
}
