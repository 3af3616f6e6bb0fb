//! What a partial backup leaves out: the shards without a leader, and the transactions whose outcome only those shards know.
//!
//! A shard that is left out stays out, even if the shard gets a leader again. Each failure therefore either shrinks the backup or ends the
//! backup, so the time is bounded.

use std::time::Duration;

use bytes::Bytes;
use ringfort_request::{ControlsRead, Cut, LocalControlsRead, ShardCut, TakePartialCut};
use ringfort_types::join_names;

use crate::calls::Calls;
use crate::clock::LabelClock;
use crate::format::Manifest;
use crate::{Error, point};

/// A shard or a catalog without a leader gets this much time for an election before a backup goes on without that leader.
const ELECTION_TIME: Duration = Duration::from_secs(10);
/// How long a failed backup tries to find out whether a partial backup is possible.
const DIAGNOSIS_TIME: Duration = Duration::from_secs(2);
const CUT_PAUSE: Duration = Duration::from_secs(1);
/// A warning names at most this many keys.
const KEYS_SHOWN_MAX: usize = 10;

/// What a partial backup lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lacking {
    /// The shards whose keys and streams are missing.
    pub shards: Vec<u32>,
    /// The number of shards that the cluster had.
    pub shard_count: u32,
    /// Keys of transactions that were left out, because only a missing shard knew their outcome. The list may be cut short.
    pub undecided_keys: Vec<Bytes>,
    /// The catalog had no leader, so the latest changes of users, roles and settings may be missing.
    pub latest_controls: bool,
}

impl Lacking {
    /// `None`: the point is not partial.
    pub(crate) fn of(manifest: &Manifest) -> Option<Self> {
        manifest.is_partial().then(|| Self {
            shards: manifest.lacking_shards.clone(),
            shard_count: u32::try_from(manifest.cut.shards.len()).unwrap_or(u32::MAX),
            undecided_keys: manifest.cut.undecided_keys.clone(),
            latest_controls: manifest.has_local_controls,
        })
    }
}

/// Says what a backup lacks, in sentences for the operator. A complete backup needs no warning.
pub(crate) fn warnings(manifest: &Manifest) -> Vec<String> {
    let Manifest { cut, lacking_shards, .. } = manifest;
    let mut warnings = Vec::new();
    if !lacking_shards.is_empty() {
        warnings.push(format!(
            "the backup lacks {} of {} shards, because {}",
            lacking_shards.len(),
            cut.shards.len(),
            without_leader(lacking_shards)
        ));
    }
    if manifest.has_local_controls {
        warnings.push("the catalog has no leader, so the backup has one node's copy of the users, roles and settings, which may lack the latest changes".into());
    }
    if !cut.undecided.is_empty() {
        let shown = cut.undecided_keys.iter().take(KEYS_SHOWN_MAX);
        let shown = Vec::from_iter(shown.map(|key| format!("\"{}\"", key.escape_ascii())));
        let more = if shown.len() < cut.undecided_keys.len() { ", and more" } else { "" };
        let (count, noun) = match cut.undecided.len() {
            1 => (1, "transaction"),
            count => (count, "transactions"),
        };
        warnings.push(format!(
            "the backup omits {count} {noun} whose outcome only a missing shard knows. These keys have their earlier values: {}{more}",
            shown.join(", ")
        ));
    }
    if manifest.is_partial() {
        warnings.push("the backup is partial. It does not count as a good backup, and no older backup is deleted. To restore it, name its file".into());
    }
    warnings
}

/// The parts of a cluster that a backup does not ask, because they have no leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Leaderless {
    /// In ascending order.
    pub(crate) shards: Vec<u32>,
    includes_catalog: bool,
}

impl Leaderless {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Adds the parts that have no leader now. Returns whether there are new parts.
    pub(crate) async fn survey(&mut self, calls: &Calls<'_>) -> Result<bool, Error> {
        let (calls, before) = (calls.within(ELECTION_TIME), self.clone());
        let cut = self.cut(&calls).await?;
        self.shards.extend(cut.missing);
        self.shards.sort_unstable();
        self.shards.dedup();
        if self.shards.len() >= cut.shards.len() {
            return Err(Error::Cluster(
                "no shard has kept its leader, so there is nothing to back up: see `ringfort cluster status`".into(),
            ));
        }
        self.includes_catalog =
            self.includes_catalog || calls.call(0, ControlsRead {}).await.is_err();
        Ok(*self != before)
    }

    /// Takes a restore point of all other parts.
    pub(crate) async fn take_point(
        &self,
        calls: &Calls<'_>,
        clock: &mut LabelClock<'_>,
    ) -> Result<Manifest, Error> {
        let asked = calls.host.now();
        let mut cut = self.cut(calls).await?;
        if !self.includes(&cut.missing) {
            return Err(Error::Cluster(without_leader(&cut.missing)));
        }
        for (_, part) in (0..).zip(&mut cut.shards).filter(|(shard, _)| self.shards.contains(shard))
        {
            *part = ShardCut::default();
        }
        let manifest = point::labelled(clock, asked, cut);
        let controls = match self.includes_catalog {
            true => calls.call(0, LocalControlsRead {}).await?,
            false => calls.call(0, ControlsRead {}).await?,
        };
        Ok(Manifest {
            controls,
            lacking_shards: self.shards.clone(),
            has_local_controls: self.includes_catalog,
            ..manifest
        })
    }

    /// Takes partial cuts until a cut misses only known shards, or the time for retries is over.
    async fn cut(&self, calls: &Calls<'_>) -> Result<Cut, Error> {
        let deadline = calls.host.now() + calls.retry_timeout;
        loop {
            let cut = calls.call(0, TakePartialCut {}).await?;
            if self.includes(&cut.missing) || calls.host.now() >= deadline {
                return Ok(cut);
            }
            calls.host.sleep(CUT_PAUSE).await;
        }
    }

    fn includes(&self, shards: &[u32]) -> bool {
        shards.iter().all(|shard| self.shards.contains(shard))
    }
}

/// Adds the option `--partial` to the error of a complete backup, if the cluster shows that a partial backup is possible.
pub(crate) async fn with_remedy(calls: &Calls<'_>, error: Error) -> Error {
    let (Error::Cluster(why), calls) = (&error, calls.within(DIAGNOSIS_TIME)) else { return error };
    let Ok(cut) = calls.call(0, TakePartialCut {}).await else { return error };
    let cause = if !cut.missing.is_empty() {
        without_leader(&cut.missing)
    } else if calls.call(0, ControlsRead {}).await.is_err() {
        "the catalog has no leader".into()
    } else {
        return error;
    };
    Error::Cluster(format!(
        "no complete backup can be made while {cause}. To save the shards that have a leader, run `ringfort backup create TARGET --partial`. The cluster's answer was: {why}"
    ))
}

fn without_leader(shards: &[u32]) -> String {
    let numbers = Vec::from_iter(shards.iter().map(u32::to_string));
    let names = join_names(&Vec::from_iter(numbers.iter().map(String::as_str)), "and");
    match shards {
        [_] => format!("shard {names} has no leader"),
        _ => format!("shards {names} have no leader"),
    }
}
