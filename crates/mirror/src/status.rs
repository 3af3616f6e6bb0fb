//! The document of `GET /v1/mirror`.

use std::time::Duration;

use ringfort_request::{Cause, MirrorAnswer, MirrorReader, Principal, Refusal};
use ringfort_types::format_duration;
use serde::{Deserialize, Serialize};

use crate::calls::{self, Host};
use crate::record::{Halt, Record, State};

/// A longer lag is a warning, and forbids a switchover.
pub(crate) const LAG_MS_MAX: u64 = 10_000;

/// What an operator is told about a new primary without scheduled backups.
pub const NO_BACKUP_SCHEDULE: &str = "has no backup schedule, because a mirror does not copy the schedule of its primary: see `ringfort backup schedule`";
pub(crate) const UNKNOWN_ROLE: &str = "this cluster refuses reads and writes, and cannot be backed up, because its survivors have no data, and may have missed that it became a mirror: run `ringfort mirror start --from URL` here if it was a mirror, and otherwise `ringfort mirror promote --accept-loss`";
const UNPAIRED: &str = "the primary is not paired with this mirror, so it would keep accepting writes after a promotion: run `ringfort mirror start` here to pair them, with --replace-mirror if the primary has another mirror. If another mirror is meant to take over, run `ringfort mirror start --drill` here instead";
const DIVERGED: &str = "at least one key differed from the old primary when this cluster was promoted, and keeps its wrong value: check your data, or restore a backup. To end this warning, run `ringfort mirror start` on the mirror of this cluster, or `ringfort mirror stop` here if it has none";

/// A cluster's part in a mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "the members of a document are independent")]
pub struct Status {
    /// `primary`, `mirror` or `former_primary`.
    pub role: String,
    pub state: String,
    /// Counts the primaries so far.
    pub generation: u64,
    /// How far this cluster may lag behind the primary, in milliseconds. `None` if this cluster is the primary or has no complete copy.
    pub lag_ms: Option<u64>,
    /// Whether the lag may be longer than `lag_ms`, because only a wall clock covers the time before a restart.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lag_is_lower_bound: bool,
    /// The date of a mirror's data, by the clock that the mirror had then. `None` on any other cluster.
    #[serde(skip)]
    pub as_of_unix_ms: Option<u64>,
    /// Whether this mirror is for a drill, so that its promotion does not affect the primary.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub drill: bool,
    /// Whether this cluster has taken over from another primary, and makes no scheduled backups.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_backup_schedule: bool,
    /// Whether a key differed from the old primary when this cluster was promoted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_diverged: bool,
    /// Whether `problem` is only that the primary does not name this mirror, which still follows.
    #[serde(skip)]
    pub is_only_unpaired: bool,
    /// Whether this cluster can be promoted to primary.
    pub promotable: bool,
    /// The addresses of the other cluster.
    pub peer: Vec<String>,
    pub peer_cluster_id: Option<String>,
    /// The user as whom the paired mirror reads this cluster. `None` if this cluster is not the primary of a mirror.
    #[serde(skip)]
    pub paired_reader: Option<String>,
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
    Ok(Status::of(&Record::of(&first.record)?, host.unix_ms(), &first))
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
            "role: {}, state: {}, generation: {generation}",
            role.replace('_', " "),
            state.replace('_', " ")
        );
        let lag_ms = self.lag_ms.filter(|_| role == "mirror");
        let at_least = if self.lag_is_lower_bound { "at least " } else { "" };
        line.extend(
            lag_ms.map(|lag| format!(", lag: {at_least}{}.{} s", lag / 1000, lag % 1000 / 100)),
        );
        line.extend(self.copied_shards.map(|shards| format!(", shards copied: {shards}")));
        line.extend(self.drill.then_some(", for a drill"));
        line
    }

    /// Whether the cluster refuses writes, and does not receive the changes of a primary either.
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        match &*self.state {
            "serving" | "opening" | "handing_over" => false,
            "starting" | "copying" | "following" | "handed_over" => {
                self.problem.is_some() && !self.is_only_unpaired || self.lag_ms > Some(LAG_MS_MAX)
            }
            _ => true,
        }
    }

    /// Whether the cluster may accept writes in a moment, without the help of an operator.
    #[must_use]
    pub fn is_about_to_serve(&self) -> bool {
        matches!(&*self.state, "opening" | "unconfirmed") && self.problem.is_none()
    }

    /// What this cluster accepts of a reader's claim to be a mirror. Writers wait only for the user of the paired mirror. Each user gets
    /// ids of its own, so that no other user can replace its proofs.
    #[must_use]
    pub fn checked_claim(&self, caller: &Principal, claim: MirrorReader) -> MirrorReader {
        let is_paired = self.paired_reader.as_deref() == Some(caller.as_str());
        let id = claim.id_for(caller.as_str(), is_paired);
        MirrorReader { id, is_awaited: claim.is_awaited && is_paired, ..claim }
    }

    /// The lag is the worse of what the wall clock and the first shard's monotonic clock say.
    pub(crate) fn of(record: &Record, unix_ms: u64, first: &MirrorAnswer) -> Self {
        let role = record.role_name();
        let state = match (record.halt(), record.state()) {
            _ if record.is_unconfirmed() => "unconfirmed",
            (Halt::Stopped, _) => "stopped",
            (Halt::Broken, _) => "broken",
            (_, State::Serving) => "serving",
            (_, State::Opening) => "opening",
            (_, State::HandingOver) => "handing_over",
            (_, State::Starting) => "starting",
            (_, State::Clearing | State::Copying) => "copying",
            (_, State::Following) if record.recopying_shards > 0 => "recopying",
            (_, State::Following) => "following",
            (_, State::HandedOver) => "handed_over",
            (_, State::Superseded) if record.is_fenced => "fenced",
            (_, State::Superseded) => "fencing",
        };
        let promotable = record.is_promotable();
        let age_ms = first.age_ms_max.unwrap_or(first.age_ms);
        let lag_ms = (promotable && !record.has_unknown_role())
            .then(|| unix_ms.saturating_sub(record.complete.as_of_unix_ms).max(age_ms));
        let problem = match problem(record, lag_ms.unwrap_or(0)) {
            Some(other) if record.has_diverged => Some(format!("{other}. Besides, {DIVERGED}")),
            problem => problem.or_else(|| record.has_diverged.then(|| DIVERGED.into())),
        };
        let is_only_unpaired = problem.is_none() && record.is_unpaired;
        let peer_cluster_id = record.peer.as_ref().map(|peer| peer.origin.cluster_id.clone());
        Self {
            role: role.into(),
            state: state.into(),
            generation: record.generation,
            lag_ms,
            as_of_unix_ms: (promotable && record.role_name() == "mirror")
                .then_some(record.complete.as_of_unix_ms),
            lag_is_lower_bound: promotable
                && first.age_ms_max.is_none()
                && !record.has_unknown_age(),
            drill: record.is_drill,
            lacks_backup_schedule: false,
            has_diverged: record.has_diverged,
            is_only_unpaired,
            promotable,
            peer: record.peer.iter().flat_map(|peer| peer.urls.clone()).collect(),
            peer_cluster_id: peer_cluster_id.filter(|id| !id.is_empty()),
            paired_reader: (role == "primary" && record.peer.is_some())
                .then(|| record.reader.clone()),
            copied_shards: (state == "copying").then_some(record.copied_shards),
            problem: problem.or_else(|| is_only_unpaired.then(|| UNPAIRED.into())),
            failure: Some(record.failure.clone()).filter(|failure| !failure.is_empty()),
            effect: None,
        }
    }
}

fn problem(record: &Record, lag_ms: u64) -> Option<String> {
    let (why, lag) = (&record.problem, seconds(lag_ms));
    Some(match (record.halt(), record.state()) {
        _ if record.has_unknown_role() => UNKNOWN_ROLE.into(),
        _ if record.is_unconfirmed() && !why.is_empty() => format!(
            "this cluster was recovered, and refuses writes because it cannot confirm that it is still the primary ({why}). If {} is lost, or is not the primary, run `ringfort mirror promote --accept-loss` here",
            record.peer_url()
        ),
        _ if record.is_unconfirmed() => return None,
        (Halt::Broken, _) if record.is_promotable() => {
            format!("this mirror stopped following {lag} ago, because {}", cause_and_remedy(record))
        }
        (Halt::Broken, _) => format!("the copy has failed: {why}. Run `ringfort mirror resync`"),
        (Halt::Stopped, _) => {
            "this mirror was stopped: run `ringfort mirror start` to resume it".into()
        }
        (_, State::Superseded) if record.missed_generations > 0 => format!(
            "this cluster is fenced, because its data is older than the last changes of roles. If {} is not the primary, promote that cluster to keep its newer data. Then run `ringfort mirror rejoin --save-lost FILE` here",
            record.peer_url()
        ),
        (_, State::Superseded) => format!(
            "this cluster is fenced, because {} was promoted: run `ringfort mirror rejoin --save-lost FILE` here",
            record.peer_url()
        ),
        (_, State::HandedOver) if lag_ms > LAG_MS_MAX => format!(
            "this cluster handed over its role {lag} ago, and has not found the other cluster serving: repair the link. If the other cluster is still following, you can also promote that cluster"
        ),
        (_, State::Following) if record.recopying_shards > 0 => format!(
            "this mirror has outlasted the history of its primary, and copies {} of its shards again{}. Until then it keeps its data from {lag} ago, and can be promoted: check the link if the copy does not end",
            record.recopying_shards,
            if why.is_empty() { String::new() } else { format!(" ({why})") }
        ),
        (_, State::Following) if lag_ms > LAG_MS_MAX => {
            let (why, if_lost) = match why.is_empty() {
                true => (String::new(), ""),
                false => (format!(" ({why})"), ". If the primary is lost, see `ringfort mirror promote`"),
            };
            format!(
                "this mirror is {lag} behind the primary{why}: check the primary, the link, and the load of both clusters{if_lost}"
            )
        }
        (_, State::Following) if record.is_restoring && why.is_empty() => "a restore has closed a range of the primary, and stale reads here see a part of that range: let the restore end".into(),
        _ => return Some(why.clone()).filter(|why| !why.is_empty()),
    })
}

/// Why a mirror with a complete copy is broken, and the commands that work in that case.
fn cause_and_remedy(record: &Record) -> String {
    const KEEP: &str = "`ringfort mirror promote --accept-loss` to keep the data of this mirror";
    if record.cause() == Some(Cause::SourceReplaced) {
        format!(
            "the primary was replaced by another cluster. Run {KEEP}. If that cluster has taken over by a switchover or a promotion, run `ringfort mirror resync` instead"
        )
    } else if record.has_rolled_back_source() {
        format!(
            "the primary was recovered from a lost majority or put back to an earlier state. This mirror may have the only copy of the lost writes. Run `ringfort mirror resync --accept-loss` to copy the primary again, or {KEEP}"
        )
    } else {
        let why = &record.problem;
        format!("{why}. Run `ringfort mirror resync` to copy the primary again, or {KEEP}")
    }
}
