//! Compares this machine's clock with the cluster's, so that one wrong clock cannot make an import leave out keys that have not expired.

use std::time::{Duration, SystemTime};

use ringfort_types::format_duration;

use crate::cluster::Cluster;
use crate::error::Error;

/// The most by which the clocks of an import and of the cluster may differ.
const SKEW_MAX: Duration = Duration::from_secs(60);

/// By how much this machine's clock is at least ahead of the cluster's, or behind it.
#[derive(Clone, Copy)]
pub(super) struct Skew {
    ahead: Duration,
    pub(super) behind: Duration,
}

impl Skew {
    pub(super) async fn measure(cluster: &Cluster) -> Result<Self, Error> {
        let asked = SystemTime::now();
        let (time, _) = cluster.prepare(async |client| client.server_time().await).await?;
        Ok(Self {
            ahead: asked.duration_since(time).unwrap_or_default(),
            behind: time.duration_since(SystemTime::now()).unwrap_or_default(),
        })
    }

    /// Refuses an import that would judge deadlines by a time which the two clocks do not confirm.
    pub(super) fn check(self) -> Result<(), Error> {
        let skew = self.ahead.max(self.behind);
        if skew <= SKEW_MAX {
            return Ok(());
        }
        let way = if self.ahead > self.behind { "ahead of" } else { "behind" };
        Err(Error::Failed(format!(
            "the clock of this machine is {} {way} the cluster's clock, so it is unknown which keys have expired since the export. Nothing was written. Correct the wrong clock. To import expired keys too, add --ignore-column exported_unix_ms, which needs no clock",
            format_duration(Duration::from_secs(skew.as_secs()))
        )))
    }
}
