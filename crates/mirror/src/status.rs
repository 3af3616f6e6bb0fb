//! The document of `GET /v1/mirror`.

use std::time::Duration;

use ringfort_request::{Cause, Refusal, sentences};
use ringfort_types::format_duration;
use serde::{Deserialize, Serialize};

use crate::calls::{self, Host};
use crate::record::{Halt, Record, State};

/// A longer lag is a warning, and forbids a switchover.
pub(crate) const LAG_MS_MAX: u64 = 10_000;

/// A cluster's part in a mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// `primary`, `mirror` or `former_primary`.
    pub role: String,
    pub state: String,
    /// Counts the primaries so far.
    pub generation: u64,
    /// How far this cluster may lag behind the primary, in milliseconds. `None` if this cluster is the primary or has no complete copy.
    pub lag_ms: Option<u64>,
    /// Whether this cluster can be promoted to primary.
    pub promotable: bool,
    /// The addresses of the other cluster.
    pub peer: Vec<String>,
    pub peer_cluster_id: Option<String>,
    /// During the initial copy, the number of shards that have all their items.
    pub copied_shards: Option<u32>,
    /// A problem that needs an operator, with its remedy.
    pub problem: Option<String>,
    /// Why the last command was abandoned after it had been accepted.
    pub failure: Option<String>,
    /// A description of what a command does. Set only in the answer to that command.
    pub effect: Option<String>,
}

/// Reads the status of the own cluster.
///
/// # Errors
/// The first shard does not answer.
pub async fn status(host: &impl Host) -> Result<Status, Refusal> {
    let first = calls::read_shard(host, 0).await?;
    Ok(Status::of(&Record::of(&first.record)?, host.unix_ms(), first.age_ms))
}

/// Formats milliseconds as a duration in whole seconds, rounded up.
pub(crate) fn seconds(ms: u64) -> String {
    format_duration(Duration::from_secs(ms.div_ceil(1000)))
}

impl Status {
    /// A summary of the status in one line, for operators.
    #[must_use]
    pub fn summary(&self) -> String {
        let Self { role, state, generation, .. } = self;
        let mut line = format!(
            "{}, {}, generation {generation}",
            role.replace('_', " "),
            state.replace('_', " ")
        );
        line.extend(
            self.lag_ms.map(|lag| format!(", {}.{} s behind", lag / 1000, lag % 1000 / 100)),
        );
        line.extend(self.copied_shards.map(|shards| format!(", shards copied: {shards}")));
        line
    }

    /// `age_ms` is by the clock of the first shard, which holds if the wall clock is set back.
    pub(crate) fn of(record: &Record, unix_ms: u64, age_ms: u64) -> Self {
        let (role, state) = match record.state() {
            State::Serving => ("primary", "serving"),
            State::Opening => ("primary", "opening"),
            State::HandingOver => ("primary", "handing_over"),
            State::Starting => ("mirror", "starting"),
            State::Clearing | State::Copying => ("mirror", "copying"),
            State::Following => ("mirror", "following"),
            State::HandedOver => ("mirror", "handed_over"),
            State::Superseded if record.is_fenced => ("former_primary", "fenced"),
            State::Superseded => ("former_primary", "fencing"),
        };
        let state = match record.halt() {
            Halt::None => state,
            Halt::Stopped => "stopped",
            Halt::Broken => "broken",
        };
        let promotable = record.is_promotable();
        let age_ms = if record.state() == State::Following { age_ms } else { 0 };
        let lag_ms =
            promotable.then(|| unix_ms.saturating_sub(record.complete.as_of_unix_ms).max(age_ms));
        Self {
            role: role.into(),
            state: state.into(),
            generation: record.generation,
            lag_ms,
            promotable,
            peer: record.peer.iter().flat_map(|peer| peer.urls.clone()).collect(),
            peer_cluster_id: record.peer.as_ref().map(|peer| peer.origin.cluster_id.clone()),
            copied_shards: (state == "copying").then_some(record.copied_shards),
            problem: problem(record, lag_ms.unwrap_or(0)),
            failure: Some(record.failure.clone()).filter(|failure| !failure.is_empty()),
            effect: None,
        }
    }
}

fn problem(record: &Record, lag_ms: u64) -> Option<String> {
    let (why, lag) = (&record.problem, seconds(lag_ms));
    Some(match (record.halt(), record.state()) {
        (Halt::Broken, _) if record.is_promotable() && sentences::names(why, &Cause::SourceReplaced) => format!(
            "this mirror stays at its last cut, {lag} ago, because its source was replaced by another cluster; run `ringfort mirror promote --accept-loss` to keep what it has. If that cluster has taken over by a switchover or a promotion, run `ringfort mirror resync` instead"
        ),
        (Halt::Broken, _) if record.is_promotable() => format!(
            "this mirror stays at its last cut, {lag} ago: {why}; run `ringfort mirror resync` to copy the primary again (with --accept-loss if the primary was recovered), or `ringfort mirror promote --accept-loss` to keep the data of this mirror"
        ),
        (Halt::Broken, _) => format!("the copy has failed: {why}; run `ringfort mirror resync`"),
        (Halt::Stopped, _) => {
            "this mirror was stopped: run `ringfort mirror start` to resume it".into()
        }
        (_, State::Superseded) => format!(
            "this cluster is fenced, because {} was promoted: run `ringfort mirror rejoin --save-lost FILE` here",
            record.peer_url()
        ),
        (_, State::HandedOver) if lag_ms > LAG_MS_MAX => format!(
            "this cluster has handed over {lag} ago, and has not found the other one serving: repair the link. Or look at the other cluster, and promote that if it is still following"
        ),
        (_, State::Following) if lag_ms > LAG_MS_MAX => {
            let why = if why.is_empty() { String::new() } else { format!(" ({why})") };
            format!(
                "this mirror is {lag} behind its source{why}: check the source, the link, and the load of both clusters"
            )
        }
        (_, State::Following) if record.is_restoring && why.is_empty() => "a restore has closed a range of the source, and stale reads here see a part of it: let it end there".into(),
        (_, State::Serving) if !why.is_empty() && !sentences::names(why, &Cause::MirrorReplaced) => {
            format!(
                "{why}. If the other cluster is permanently lost, run `ringfort mirror stop` here. Do not run it if that cluster may return, because its lost writes could then no longer be identified"
            )
        }
        _ => return Some(why.clone()).filter(|why| !why.is_empty()),
    })
}
