//! The lag of a mirror under load, two switchovers, and a promotion.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ringfort_client::Store;
use ringfort_testkit::{Cluster, MirroredPair, Process, ServerOptions, Signal, binary, wait_until};
use serde_json::json;
use tokio::runtime::{Builder, Handle};

use crate::bank::{Bank, Book};
use crate::print_times;

const ROUND_TRIP: Duration = Duration::from_millis(80);
const MEASURED: Duration = Duration::from_secs(60);
const TIMEOUT: Duration = Duration::from_secs(120);

/// Puts and transfers.
struct Load {
    puts: Process,
    bank: Bank,
}

pub(crate) fn measure() -> Result<()> {
    let mut pair = MirroredPair::start(3, ROUND_TRIP, ServerOptions::with_production_defaults)?;
    let driven = Builder::new_current_thread().enable_all().build()?;
    let runtime = driven.handle().clone();
    // It ends with the process.
    std::thread::spawn(move || driven.block_on(std::future::pending::<()>()));
    let (_entered, home) = (runtime.enter(), tempfile::tempdir()?);
    let ports = Vec::from_iter(pair.clusters.iter().flat_map(Cluster::ports));
    let hosts = Vec::from_iter(ports.iter().map(|port| format!("127.0.0.1:{port}")));
    let store = Store::from_url(&format!("http://{}?timeout=20s", hosts.join(",")))?;
    let start =
        |prefix| Load::start(&hosts, &home.path().join(prefix), Bank::open(store.clone(), prefix));

    let (load, began, mut lags) = (start("lag-")?, Instant::now(), Vec::new());
    wait_until("the end of the measurement", TIMEOUT, || {
        lags.push(Duration::from_millis(pair.status(1)?["lag_ms"].as_u64().context("no lag")?));
        Ok((began.elapsed() > MEASURED).then_some(()))
    })?;
    print_times("lag", lags);
    load.stop(&runtime)?;

    for (primary, prefix) in [(0, "there-"), (1, "back-")] {
        let load = start(prefix)?;
        pair.command(primary, &json!({"action": "switchover"}))?;
        pair.await_following(primary)?;
        let book = load.stop(&runtime)?;
        let lost = runtime.block_on(book.audit(&store, prefix))?;
        ensure!(lost.is_empty(), "a switchover has lost {} transfers", lost.len());
        println!("switchover: no write for {:.2?}, none lost", book.longest_pause());
    }

    let load = start("disaster-")?;
    let killed = Instant::now();
    pair.clusters[0].kill_all()?;
    pair.command(1, &json!({"action": "promote", "accept_loss": true}))?;
    let book = load.stop(&runtime)?;
    let lost = runtime.block_on(book.audit(&store, "disaster-"))?;
    let span = lost.first().map_or_default(|first| killed.saturating_duration_since(*first));
    println!(
        "promotion: no write for {:.2?}; the sum is right; {} transfers of the last {span:.2?} are lost",
        book.longest_pause(),
        lost.len()
    );
    Ok(())
}

impl Load {
    /// Returns when it has run for a while.
    fn start(hosts: &[String], log: &Path, bank: Bank) -> Result<Self> {
        let mut bench = Command::new(binary::ringfort()?);
        bench.args("bench --protocol client --rate 5000 --connections 256 --duration 1h --warmup 0s --keep".split(' '));
        bench.args(hosts.iter().map(|host| format!("--endpoint=http://{host}")));
        let load = Self { puts: Process::start(bench, log)?, bank };
        load.run_on().map(|()| load)
    }

    fn run_on(&self) -> Result<()> {
        let wanted = self.bank.acknowledged() + 1000;
        wait_until("transfers", TIMEOUT, || Ok((self.bank.acknowledged() > wanted).then_some(())))
    }

    fn stop(mut self, runtime: &Handle) -> Result<Book> {
        self.run_on()?;
        self.puts.signal(Signal::INT)?;
        let book = runtime.block_on(self.bank.close())?;
        self.puts.wait(TIMEOUT)?;
        println!("{}", self.puts.log_text());
        println!(
            "transfers: {} acknowledged, {} refused, {} unknown",
            book.acknowledged.len(),
            book.refused.len(),
            book.unknown
        );
        Ok(book)
    }
}
