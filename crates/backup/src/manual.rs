//! Shows a backup that was started by hand in the status of its cluster.

use std::convert::Infallible;
use std::time::Duration;

use ringfort_request::{BackupReport, Intent, ManualReport};

use crate::calls::Calls;
use crate::{Error, Host};

/// Each report changes the catalog, so a single backup that ends sooner than this is not shown.
const SHOWN_AFTER: Duration = Duration::from_secs(3);
const REPORT_EVERY: Duration = Duration::from_secs(60);
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// A backup that runs outside the nodes.
#[derive(Clone, Copy)]
pub struct Manual<'a> {
    pub host: &'a dyn Host,
    /// The target, as the status shows it.
    pub target: &'a str,
    pub is_continuous: bool,
    /// Says why the backup makes no progress at present.
    pub problem: &'a dyn Fn() -> Option<String>,
    /// Takes the error of a report that has failed. The backup does not depend on its reports.
    pub unreported: &'a dyn Fn(Error),
}

/// Runs `work`, and sends the cluster a sign of life every minute. The failure of a continuous backup stays in the status.
///
/// # Errors
/// The work has failed.
pub async fn announced<T>(
    manual: Manual<'_>,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let mut known = None;
    let result = tokio::select! {
        biased;
        result = work => result,
        never = manual.keep_reporting(&mut known) => match never {},
    };
    if let Some(calls) = &known {
        let failure = result.as_ref().err().filter(|_| manual.is_continuous);
        manual
            .host
            .timeout(REPORT_TIMEOUT, manual.send(calls, failure.map(Error::to_string), true))
            .await;
    }
    result
}

impl<'a> Manual<'a> {
    /// Sets `known` once the cluster has answered.
    async fn keep_reporting(self, known: &mut Option<Calls<'a>>) -> Infallible {
        if !self.is_continuous {
            self.host.sleep(SHOWN_AFTER).await;
        }
        loop {
            // The backup itself tells the operator why the cluster cannot be opened.
            if let Ok((calls, _)) = Calls::open(self.host, Intent::default(), REPORT_TIMEOUT).await
            {
                self.send(known.insert(calls), (self.problem)(), false).await;
            }
            self.host.sleep(REPORT_EVERY).await;
        }
    }

    async fn send(self, calls: &Calls<'_>, problem: Option<String>, has_ended: bool) {
        let manual = Some(ManualReport { target: self.target.into(), problem, has_ended });
        let report =
            BackupReport { manual, is_continuous: self.is_continuous, ..BackupReport::default() };
        calls.call(0, report).await.unwrap_or_else(self.unreported);
    }
}
