//! Builds and tests the forms in which Ringfort is deployed: images, Compose, the Helm chart and the Debian package.
//!
//! The tests run the commands of the manual in a [`Shell`], while a [`writer`] counts what fails and what is lost.

pub(crate) mod compose;
mod image;
pub(crate) mod kubernetes;
pub(crate) mod package;
mod redis;
pub(crate) mod release;
mod variants;
mod writer;

use std::time::Duration;

use ringfort_testkit::wait_until_every;
use xtask::shell::Shell;

const WAIT_TIMEOUT: Duration = Duration::from_secs(300);
/// Each attempt starts several programs.
const WAIT_PAUSE: Duration = Duration::from_millis(500);

trait WaitFor {
    /// Repeats a script until its output contains a text.
    fn wait_for(&self, script: &str, text: &str) -> anyhow::Result<()>;
}

impl WaitFor for Shell {
    fn wait_for(&self, script: &str, text: &str) -> anyhow::Result<()> {
        let mut last = anyhow::anyhow!("the script was not run");
        let waited = wait_until_every(WAIT_PAUSE, "a script", WAIT_TIMEOUT, || {
            Ok(self.expect(script, text).map_err(|error| last = error).ok())
        });
        waited.map_err(|timeout| last.context(timeout))
    }
}

/// Announces a step of a test or a build.
fn step(what: &str) {
    println!("{what}");
}
