//! Two continuous backups that run throughout an upgrade: the scheduled backup of the nodes, and a command of the earlier version.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, ensure};
use ringfort_testkit::{Cluster, Process, ServerOptions, Signal, retry};

use super::traffic::Outcome;
use crate::launcher::Launcher;
use crate::programs::tethered;

/// The maximum time until a backup has a restore point, and until the command has ended.
const TIMEOUT: Duration = Duration::from_secs(120);
const POINT_EVERY: &str = "1s";

pub(super) struct Backups {
    /// The targets.
    scheduled: String,
    manual: String,
    log: PathBuf,
}

impl Backups {
    pub(super) fn new(launcher: &Launcher) -> anyhow::Result<Self> {
        let target = |name| launcher.directory.fresh(name).map(|it| format!("{}/", it.display()));
        let log = launcher.directory.file("backup.log");
        Ok(Self { scheduled: target("scheduled")?, manual: target("manual")?, log })
    }

    /// Makes a node take part in the scheduled backup.
    pub(super) fn configure(&self, options: ServerOptions) -> ServerOptions {
        options.set("backup.target", &self.scheduled).set("backup.point_every", POINT_EVERY)
    }

    /// Starts both backups, and waits for their first restore points. Returns the command.
    pub(super) fn start(&self, cluster: &Cluster, old: &Launcher) -> anyhow::Result<Process> {
        old.time_command(cluster.node(0), &["backup", "schedule", "--on", "--continuous"])?;
        let mut command = tethered(&old.executable);
        command.args(["backup", "create", &self.manual, "--continuous", "--retry-for", "5m"]);
        command.args(["--point-every", POINT_EVERY]);
        command.args(cluster.ports().iter().map(|it| format!("--endpoint=http://127.0.0.1:{it}")));
        let process = Process::start(command, &self.log)?;
        self.verify(old).with_context(|| process.log_tail())?;
        Ok(process)
    }

    /// Checks that an executable reads everything that both backups have stored so far.
    pub(super) fn verify(&self, launcher: &Launcher) -> anyhow::Result<()> {
        [&self.scheduled, &self.manual].into_iter().try_for_each(|target| {
            retry(&format!("an intact backup in {target}"), TIMEOUT, || {
                let output =
                    tethered(&launcher.executable).args(["backup", "verify", target]).output()?;
                ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
                Ok(())
            })
        })
    }

    /// Ends the command, and checks that a restore of each backup has everything that was acknowledged.
    pub(super) fn check(
        &self,
        mut command: Process,
        new: &Launcher,
        outcome: &Outcome,
    ) -> anyhow::Result<()> {
        command.signal(Signal::INT)?;
        let status = command.wait(TIMEOUT)?;
        ensure!(status.success(), "the backup has ended with {status}: {}", command.log_tail());
        let restored = new.cluster_with(1, |options| options)?;
        restored.await_feature_level()?;
        let restore = |target: &str| {
            new.time_command(
                restored.node(0),
                &["backup", "restore", target, "--replace", "--yes"],
            )?;
            outcome.check_at(restored.node(0).port())
        };
        restore(&self.manual).with_context(|| command.log_tail())?;
        retry("the scheduled backup to have the last write", TIMEOUT, || restore(&self.scheduled))
    }
}
