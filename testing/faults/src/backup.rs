//! The continuous backup of a round, and what its restores have to contain.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use ringfort_check::Event;
use ringfort_testkit::{Process, Signal};

use crate::Violation;
use crate::caller::{Caller, State, require_equal};
use crate::operator::{TIMEOUT, eventually};
use crate::site::{ENTRIES, Site};
use crate::workloads::bank;

const TARGET: &str = "/run/backups/";
const RESTORED: &str = "round/restored/";

pub(crate) struct Backup {
    process: Process,
    /// Its first point is before this time.
    began: Instant,
    /// And after this one, on the clock of the history.
    asked_us: u64,
}

impl Backup {
    pub(crate) fn start(site: &Site, asked_us: u64) -> Result<Self> {
        std::fs::create_dir(TARGET)?;
        let line =
            format!("backup create {TARGET} --continuous --point-every 500ms --retry-for 5m");
        let process = Process::start(site.command(ENTRIES, &line), &Path::new(TARGET).join("log"))?;
        eventually("a full backup", || site.run(0..0, &format!("backup verify {TARGET}")))
            .with_context(|| process.log_tail())?;
        Ok(Self { process, began: Instant::now(), asked_us })
    }

    /// Ends it. Its last point has to equal the state, and a random one has to be a moment of the history.
    pub(crate) fn check(
        mut self,
        site: &Site,
        caller: &mut Caller,
        prefix: &str,
        (state, history): (&State, &[Event]),
    ) -> Result<()> {
        self.process.signal(Signal::INT)?;
        let status = self.process.wait(TIMEOUT)?;
        ensure!(
            status.success(),
            "the backup has ended with {status}: {}",
            self.process.log_tail()
        );
        let ago_ms = 1 + caller.random.below(self.began.elapsed().as_millis().try_into()?);
        let earlier = restore(site, caller, prefix, &format!("--at {ago_ms}ms"))?;
        let within_us = self.asked_us..caller.now_us() - ago_ms * 1000;
        bank::audit(&earlier, prefix, history, within_us)
            .context("an earlier point")
            .context(Violation)?;
        let values = |state: &State| {
            BTreeMap::from_iter(state.iter().map(|(key, (value, _))| (key.clone(), value.clone())))
        };
        let last = restore(site, caller, prefix, "")?;
        require_equal(&values(&last), &values(state))
            .context("the last point")
            .context(Violation)?;
        Ok(std::fs::remove_dir_all(TARGET)?)
    }
}

fn restore(site: &Site, caller: &mut Caller, prefix: &str, point: &str) -> Result<State> {
    let line = format!(
        "backup restore {TARGET} --prefix {prefix} --into {RESTORED} --replace --yes {point}"
    );
    site.run(ENTRIES, &line)?;
    let restored = caller.list(&format!("prefix={RESTORED}&limit=1000"))?;
    Ok(restored
        .into_iter()
        .map(|(key, entry)| (key.replacen(RESTORED, prefix, 1), entry))
        .collect())
}
