//! A mirror of one node, which follows its primary through all combinations of the two versions.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use ringfort_testkit::{Cluster, retry};

use super::traffic::Outcome;
use super::{newest_level, restart};
use crate::launcher::Launcher;

/// The maximum time until the mirror has caught up.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Starts the mirror, and waits until it follows.
pub(super) fn start(primary: &Cluster, launcher: &Launcher) -> anyhow::Result<Cluster> {
    let mirror = launcher.cluster_with(1, |options| options)?;
    mirror.await_feature_level()?;
    let urls =
        Vec::from_iter(primary.ports().iter().map(|port| format!("http://127.0.0.1:{port}")));
    launcher.time_command(mirror.node(0), &["mirror", "start", "--from", &urls.join(",")])?;
    await_following(&mirror)?;
    Ok(mirror)
}

/// Restarts the mirror with an executable, and waits until it follows again.
pub(super) fn replace(
    mirror: &mut Cluster,
    launcher: &Launcher,
    holds_upgrade: bool,
) -> anyhow::Result<()> {
    restart(mirror, 0, launcher, holds_upgrade)?;
    await_following(mirror)
}

/// Waits until the primary's higher feature level has paused the mirror, and then follows the remedy. Both versions may have the same level.
pub(super) fn upgrade(
    mirror: &mut Cluster,
    primary: &Cluster,
    launcher: &Launcher,
) -> anyhow::Result<()> {
    let is_same_level = newest_level(mirror)? == newest_level(primary)?;
    retry("the mirror to ask for its upgrade", TIMEOUT, || {
        let status = mirror.document(0, "/v1/mirror")?;
        ensure!(is_same_level || status.to_string().contains("upgrade the mirror"), "{status}");
        Ok(())
    })?;
    replace(mirror, launcher, false)
}

/// Makes the mirror the primary, and checks that it has everything that was acknowledged.
pub(super) fn check(mirror: &Cluster, new: &Launcher, outcome: &Outcome) -> anyhow::Result<()> {
    await_following(mirror)?;
    new.time_command(mirror.node(0), &["mirror", "switchover", "--yes"])?;
    outcome.check_at(mirror.node(0).port()).context("at the mirror")
}

/// Waits until the mirror has applied a cut that is newer than this call.
pub(super) fn await_following(mirror: &Cluster) -> anyhow::Result<()> {
    let begun = Instant::now();
    retry("the mirror to follow", TIMEOUT, || {
        let waited_ms = begun.elapsed().as_millis();
        let status = mirror.document(0, "/v1/mirror")?;
        let is_current = status["lag_ms"].as_u64().is_some_and(|lag| u128::from(lag) < waited_ms);
        ensure!(status["state"] == "following" && is_current, "{status}");
        Ok(())
    })
}
