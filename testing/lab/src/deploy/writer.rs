//! A client that writes while a deployment is changed. It repeats nothing, so that each failure shows.

use std::collections::BTreeSet;

use anyhow::{anyhow, ensure};
use xtask::shell::Shell;

use super::{WaitFor, step};

/// The puts over one connection, which lasts a second.
const BATCH: u32 = 25;

/// Whether requests may fail during a step. None may be lost in any.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Failures {
    None,
    Allowed,
}

/// Puts new keys, and remembers those that were acknowledged.
pub(super) struct Writer {
    /// Defines `$URL`, `client` as curl with credentials, and `ringfort` as the command line on a node.
    shell: Shell,
    batches: u64,
    acknowledged: BTreeSet<String>,
}

impl Writer {
    pub(super) fn new(shell: Shell) -> Self {
        Self { shell, batches: 0, acknowledged: BTreeSet::new() }
    }

    /// Writes from before a step until after it. Then the cluster must have all that was ever acknowledged.
    pub(super) fn during(
        &mut self,
        what: &str,
        failures: Failures,
        change: impl FnOnce() -> anyhow::Result<()> + Send,
    ) -> anyhow::Result<()> {
        step(what);
        let before = self.acknowledged.len();
        let mut failed = self.batch()?;
        std::thread::scope(|scope| {
            let changing = scope.spawn(change);
            while !changing.is_finished() {
                failed.extend(self.batch()?);
            }
            changing.join().map_err(|_| anyhow!("the step panicked"))?
        })?;
        failed.extend(self.batch()?);
        let written = self.acknowledged.len() - before;
        self.check()?;
        println!("  {written} writes, {} failed, none lost", failed.len());
        ensure!(failures == Failures::Allowed || failed.is_empty(), "failed: {failed:#?}");
        // A step ends when the cluster serves again.
        self.shell
            .wait_for("client -X PUT -d v -w '%{http_code}' -o /dev/null $URL/v1/kv/again", "200")
    }

    /// Returns the requests that failed.
    fn batch(&mut self) -> anyhow::Result<Vec<String>> {
        self.batches += 1;
        let batch = self.batches;
        let script = format!(
            "client -X PUT -d 'value {batch}' --rate {BATCH}/s --max-time 10 -o /dev/null \
             -w '%{{http_code}} %{{url}} %{{errormsg}}\\n' \"$URL/v1/kv/w/{batch}/[1-{BATCH}]\" || [ $? -lt 126 ]"
        );
        let output = self.shell.run(&script)?;
        ensure!(output.lines().count() == BATCH as usize, "{script}\n{output}");
        let mut failed = Vec::new();
        for (number, line) in (1..).zip(output.lines()) {
            if line.starts_with("200 ") {
                self.acknowledged.insert(format!("w/{batch}/{number}\tvalue {batch}"));
            } else {
                failed.push(line.to_owned());
            }
        }
        Ok(failed)
    }

    fn check(&self) -> anyhow::Result<()> {
        let stored = self.shell.run("ringfort kv scan w/ --timeout 60s")?;
        let stored: BTreeSet<_> = stored.lines().collect();
        let lost: Vec<_> =
            self.acknowledged.iter().filter(|key| !stored.contains(key.as_str())).collect();
        ensure!(lost.is_empty(), "acknowledged writes are lost: {lost:?}");
        ensure!(!self.acknowledged.is_empty(), "no write was acknowledged");
        Ok(())
    }
}
