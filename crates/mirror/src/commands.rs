//! The commands of operators. Each checks both clusters, and changes only the own record.

use ringfort_request::{Cause, Code, Description, Refusal};
use serde::{Deserialize, Serialize};

use crate::calls::{self, Host, describe, meet};

use crate::problem;
use crate::record::{Halt, Met, Record, State};
use crate::rollback::{self, Rollback};
use crate::runner::{NOT_EMPTY, all_are_empty};
use crate::shards::Shards;
use crate::status::{LAG_MS_MAX, NO_BACKUP_SCHEDULE, Status, seconds};

/// The runner changes the record for each cut, so a command may have to try again.
const ATTEMPTS_MAX: usize = 16;

/// What a [`Command`] does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// Turns an empty cluster into a mirror, or resumes an existing mirror.
    Start,
    /// Tells a primary where its mirror is.
    Pair,
    /// Has a primary hand its role to its mirror.
    Switchover,
    /// Makes a mirror the primary without the cooperation of the old primary.
    Promote,
    /// Fences an old primary whose mirror was promoted.
    Fence,
    /// Deletes the data of a fenced old primary, and makes it a mirror.
    Rejoin,
    /// Deletes the data of a mirror, and copies the source again.
    Resync,
    /// Stops a mirror, cancels a switchover, or has a primary forget its mirror.
    Stop,
}

/// The body of `POST /v1/mirror`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Command {
    pub action: Action,
    /// The addresses of the other cluster. Empty: those that are known.
    #[serde(default)]
    pub peer: Vec<String>,
    /// The caller accepts that a promotion, a rejoin, or a resync from a source that may have been set back loses writes.
    #[serde(default)]
    pub accept_loss: bool,
    /// A start makes a mirror for a drill, which leaves the primary and its paired mirror as they are.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub drill: bool,
    /// A start or a pairing may end the pairing of a primary with another cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replace_mirror: bool,
}

impl Command {
    /// A command that accepts no loss and replaces no mirror.
    #[must_use]
    pub fn new(action: Action, peer: Vec<String>) -> Self {
        Self { action, peer, accept_loss: false, drill: false, replace_mirror: false }
    }
}

fn conflict(detail: impl Into<String>) -> Refusal {
    Refusal::not_applied(Code::Conflict, detail.into())
}

fn needs_confirmation(why: &str) -> Refusal {
    let cause = Cause::NeedsConfirmation;
    conflict(format!("{cause}: {why}")).with_cause(cause)
}

/// Executes a command, and returns the status after it. A dry run returns the present one.
///
/// # Errors
/// The state of a cluster forbids it, or a cluster does not answer.
pub async fn command(
    host: &impl Host,
    command: &Command,
    dry_run: bool,
) -> Result<Status, Refusal> {
    let (own, (_, record)) = (describe(host).await?, calls::read_record(host).await?);
    if matches!(command.action, Action::Promote | Action::Rejoin)
        && !command.accept_loss
        && !dry_run
    {
        return Err(Refusal::not_applied(
            Code::InvalidArgument,
            "this can lose writes, so it needs accept_loss",
        ));
    }
    check_flags(command)?;
    // After a recovery or a rollback, only the other cluster may know the latest generation.
    let may_be_outdated = record.recovery != own.origin.recovery
        || record.halt() != Halt::None
        || record.missed_generations > 0;
    let met = match command.action {
        // A promotion does not depend on the answer.
        Action::Promote if record.is_promotable() && may_be_outdated && record.peer.is_some() => {
            meet(host, &record.peer()?.urls)
                .await
                .ok()
                .filter(|met| met.record.knows(&own.origin.cluster_id))
        }
        Action::Promote | Action::Stop => None,
        Action::Fence | Action::Rejoin if command.peer.is_empty() && record.peer.is_none() => {
            return Err(conflict(UNKNOWN_PRIMARY));
        }
        _ if command.peer.is_empty() => Some(meet(host, &record.peer()?.urls).await?),
        _ => Some(meet(host, &command.peer).await?),
    };
    met.iter().try_for_each(|met| check_pair(&own, &met.description))?;
    if !matches!(command.action, Action::Promote | Action::Fence) {
        met.iter().try_for_each(|met| calls::check_floor(&met.description))?;
    }
    let starts = command.action == Action::Start && record.state() == State::Serving;
    if starts && !all_are_empty(&Shards::new(host)).await? {
        return Err(conflict(NOT_EMPTY));
    }
    let may_lose =
        command.action == Action::Resync && !command.accept_loss && record.is_promotable();
    let rollback = match met.as_ref().zip(record.peer.as_ref()) {
        // Positions count only in the history that this mirror has followed.
        Some((met, followed)) if may_lose && met.peer.origin == followed.origin => {
            rollback::find(host, &met.peer, &own.origin, record.accounts_stamp).await?
        }
        _ => Rollback::NotFound,
    };
    for _ in 0..ATTEMPTS_MAX {
        let (first, now) = (calls::read_shard(host, 0).await?, host.unix_ms());
        let (epoch, record) = (first.record.epoch, Record::of(&first.record)?);
        let present = Status::of(&record, now, &first);
        let given = Given { record: &record, present: &present, own: &own, rollback, now };
        let (next, effect) = given.decide(command, met.as_ref())?;
        // The operator has seen a divergence by the next command, unless that only repeats the promotion.
        let has_diverged = next.has_diverged && command.action == Action::Promote;
        let next = Record { has_diverged, ..next };
        if dry_run || next == record && record.failure.is_empty() {
            return Ok(Status { effect: Some(effect), ..present });
        }
        let next = Record { commands: record.commands + 1, failure: String::new(), ..next };
        match calls::write_record(host, epoch..epoch + 1, &next).await {
            Ok(()) => return Ok(Status { effect: Some(effect), ..Status::of(&next, now, &first) }),
            Err(refusal) if refusal.has_cause(&Cause::Overtaken) => {}
            Err(refusal) => return Err(refusal),
        }
    }
    Err(calls::overtaken())
}

fn check_flags(command: &Command) -> Result<(), Refusal> {
    if command.drill && command.action != Action::Start {
        return Err(Refusal::not_applied(
            Code::InvalidArgument,
            "drill belongs to the action start",
        ));
    }
    if command.replace_mirror && !matches!(command.action, Action::Start | Action::Pair) {
        return Err(Refusal::not_applied(
            Code::InvalidArgument,
            "replace_mirror belongs to the actions start and pair",
        ));
    }
    Ok(())
}

fn check_pair(own: &Description, other: &Description) -> Result<(), Refusal> {
    if own.origin.cluster_id == other.origin.cluster_id {
        return Err(conflict("that is the address of this cluster: a mirror is a second cluster"));
    }
    if own.shards != other.shards {
        return Err(conflict(format!(
            "this cluster has {} shards, and the other one {}: create the mirror cluster again with the same cluster.shards",
            own.shards, other.shards
        )));
    }
    Ok(())
}

/// The outcome of a command: the record to store, and a sentence that explains the change to the operator.
type Decision = Result<(Record, String), Refusal>;

/// The inputs from which a command is decided.
struct Given<'a> {
    record: &'a Record,
    present: &'a Status,
    own: &'a Description,
    /// What the source has just shown. Only a resync asks.
    rollback: Rollback,
    now: u64,
}

impl Given<'_> {
    fn decide(&self, command: &Command, met: Option<&Met>) -> Decision {
        let action = command.action;
        match (action, met) {
            (Action::Start, Some(met)) => self.start(met, command),
            (Action::Pair, Some(met)) => self.pair(met, command.replace_mirror),
            (Action::Switchover, Some(met)) => self.switchover(met),
            (Action::Fence | Action::Rejoin, Some(met)) => {
                self.rejoin(met, action == Action::Rejoin)
            }
            (Action::Resync, Some(met)) => self.resync(met, command.accept_loss),
            (Action::Promote, met) => self.promote(met),
            _ => self.stop(),
        }
    }

    fn unchanged(&self, effect: &str) -> (Record, String) {
        (self.record.clone(), effect.into())
    }

    /// The record of a cluster that begins a copy.
    fn copying(&self, state: State, source: &Met) -> Record {
        Record {
            state: state.into(),
            peer: Some(source.peer.clone()),
            generation: source.record.generation,
            handover: self.record.handover,
            commands: self.record.commands,
            recovery: self.own.origin.recovery,
            is_drill: self.record.is_drill,
            known_promotions: self.record.known_promotions.clone(),
            ..Record::default()
        }
        .aware_of(&source.record)
    }

    fn wrong_state(&self, remedy: &str) -> Refusal {
        let Status { role, state, .. } = self.present;
        conflict(format!("this cluster is a {} ({state}): {remedy}", role.replace('_', " ")))
    }

    /// A copy begins only from a primary that serves, and whose values fit.
    fn check_source(&self, met: &Met) -> Result<(), Refusal> {
        if met.record.state() != State::Serving {
            return Err(conflict(
                "the other cluster is not a primary that serves: see its `ringfort mirror status`. If neither cluster is the primary, promote the one that has the most data",
            ));
        }
        let wanted = met.description.value_bytes_max;
        if self.own.value_bytes_max < wanted {
            return Err(conflict(format!(
                "the primary accepts larger values: set limits.max_value_bytes to {wanted} here"
            )));
        }
        Ok(())
    }

    /// Whether this mirror was recovered after it began to copy.
    fn is_recovered(&self) -> bool {
        self.record.recovery != self.own.origin.recovery
    }

    /// Whether this mirror may have writes that its source has lost.
    fn has_lost_writes(&self, met: &Met) -> Result<bool, Refusal> {
        let (record, theirs) = (self.record, &met.record);
        let is_earlier = theirs.state() == State::Serving && theirs.generation < record.generation;
        Ok(record.knows(&met.peer.origin.cluster_id)
            && (record.peer()?.origin != met.peer.origin
                || is_earlier
                || self.rollback == Rollback::Found
                || record.has_rolled_back_source()))
    }

    fn start(&self, met: &Met, command: &Command) -> Decision {
        let (next, mut effect) = self.start_following(met)?;
        // A drill that is only resumed stays a drill.
        let is_drill = command.drill || self.record.is_drill && command.peer.is_empty();
        if self.record.is_drill && !is_drill {
            effect += ". The drill ends, so a promotion here then fences the primary";
        }
        if let Some(own_mirror) = self.record.mirror_other_than(&met.peer.origin)
            && !command.replace_mirror
        {
            return Err(needs_confirmation(&format!(
                "this cluster is the primary of the mirror {own_mirror}, and would give up that mirror: check the endpoint, or {REPLACE}"
            )));
        }
        if is_drill {
            if met.record.knows(&self.own.origin.cluster_id) {
                return Err(conflict(PAIRED_DRILL));
            }
            effect += ". This is a drill, so a promotion here does not affect the primary";
        } else if let Some(other) = met.record.mirror_other_than(&self.own.origin) {
            if !command.replace_mirror {
                return Err(needs_confirmation(&format!(
                    "the primary is paired with the mirror {other}, whose promotion would no longer fence it. For a drill or a further mirror, add --drill. To take the place of that mirror, also if it is lost, {REPLACE}"
                )));
            }
            effect = format!(
                "{effect}. This mirror displaces the mirror {other}, whose promotion then no longer fences the primary"
            );
        }
        Ok((Record { is_drill, ..next }, effect))
    }

    fn start_following(&self, met: &Met) -> Decision {
        let record = self.record;
        match record.state() {
            state if state == State::Serving || record.has_unknown_role() => {
                self.check_source(met)?;
                let next = self.copying(State::Starting, met);
                let effect = "this cluster copies the primary, and then follows it. Its users, roles and quotas are replaced by those of the primary";
                Ok((next.fenced(State::Starting, self.now), effect.into()))
            }
            State::Starting
            | State::Clearing
            | State::Copying
            | State::Following
            | State::HandedOver => {
                if record.halt() == Halt::Broken && self.is_recovered() {
                    return Err(conflict(RECOVERED_MIRROR));
                }
                if !record.knows(&met.peer.origin.cluster_id) {
                    return Err(conflict(ANOTHER_CLUSTER));
                }
                if self.has_lost_writes(met)? {
                    let why = if record.is_promotable() { RECOVERED_SOURCE } else { OUTDATED_COPY };
                    return Err(conflict(why));
                }
                let next =
                    Record { peer: Some(met.peer.clone()), ..record.entering(record.state()) };
                let effect = match record.halt() {
                    Halt::Broken => TRIES_AGAIN,
                    _ => "this mirror continues from its last cut",
                };
                Ok((next, effect.into()))
            }
            State::Superseded if !record.is_unconfirmed() => Err(self.wrong_state(
                "run `ringfort mirror rejoin --save-lost FILE` to save its lost writes and make it a mirror",
            )),
            _ => Err(self.wrong_state("see `ringfort mirror status`")),
        }
    }

    fn pair(&self, met: &Met, replaces_mirror: bool) -> Decision {
        if self.record.state() != State::Serving {
            return Err(self.wrong_state("only a primary that serves has a mirror"));
        }
        if !met.record.knows(&self.own.origin.cluster_id) {
            return Err(conflict(
                "the other cluster is not a mirror of this one: run `ringfort mirror start` there",
            ));
        }
        if met.record.is_drill {
            return Err(conflict(
                "the other cluster is a mirror for a drill, which cannot take over: run `ringfort mirror start --from URL` there without --drill",
            ));
        }
        if let Some(other) = self.record.mirror_other_than(&met.peer.origin)
            && !replaces_mirror
        {
            return Err(needs_confirmation(&format!(
                "the primary is paired with another mirror, {other}. If the new mirror is to take its place, run `ringfort mirror start` on the new mirror, and {REPLACE}"
            )));
        }
        let mut earlier = self.record.displaced.iter().chain(&self.record.peer);
        let next = Record {
            peer: Some(met.peer.clone()),
            reader: met.record.reader.clone(),
            displaced: earlier
                .find(|it| it.origin.cluster_id != met.peer.origin.cluster_id)
                .cloned(),
            ..self.record.entering(State::Serving)
        };
        Ok((next, "this cluster fences itself when it finds that the mirror was promoted".into()))
    }

    fn switchover(&self, met: &Met) -> Decision {
        let is_under_way = matches!(self.record.state(), State::HandingOver | State::HandedOver);
        if is_under_way && self.record.knows(&met.peer.origin.cluster_id) {
            return Ok(self.unchanged("the switchover is under way"));
        }
        let (paired, theirs) = (self.pair(met, false)?.0, &met.record);
        let follows = (theirs.state(), theirs.halt()) == (State::Following, Halt::None)
            && theirs.recopying_shards == 0
            && theirs.generation == paired.generation
            && theirs.peer()?.origin == self.own.origin;
        if !follows || met.age_ms > LAG_MS_MAX {
            return Err(conflict(
                "the mirror does not follow, or is more than 10 s behind: see its `ringfort mirror status`",
            ));
        }
        let their_level = met.description.feature_level;
        if their_level < self.own.feature_level {
            return Err(conflict(format!(
                "the mirror has only feature level {their_level}, so it would refuse requests that this cluster serves: finish the mirror's upgrade first"
            )));
        }
        if their_level > self.own.feature_level {
            return Err(conflict(format!(
                "the mirror already has feature level {their_level}, so this cluster could not follow it afterwards: finish this cluster's upgrade first"
            )));
        }
        if theirs.is_restoring {
            return Err(conflict("a restore has closed a range: let it end first"));
        }
        let next = Record {
            peer: Some(self.record.with_other_addresses(&met.peer)),
            // A rollback of this cluster repeats its epochs, but sets back neither the clock nor the mirror.
            handover: self.now.max(paired.handover.max(theirs.final_of) + 1),
            recovery: self.own.origin.recovery,
            ..paired.fenced(State::HandingOver, self.now)
        };
        let mut effect = format!(
            "the primary will pause writes, and hand its role to {}. No write is lost",
            next.peer_url()
        );
        if met.description.lacks_backup_schedule && !self.own.lacks_backup_schedule {
            effect = format!("{effect}. That cluster {NO_BACKUP_SCHEDULE}");
        }
        Ok((next, effect))
    }

    fn promote(&self, met: Option<&Met>) -> Decision {
        let record = self.record;
        let floor = ringfort_request::version_at(self.now);
        let passed = met.map_or(0, |met| met.record.generation + 1);
        let next = record.opening(record.promoted_generation().max(passed), floor, self.now);
        if record.has_unknown_role() {
            return Ok((
                next,
                "this empty cluster accepts writes. If it was a mirror, its primary is not fenced"
                    .into(),
            ));
        }
        let lag = match (record.state(), self.present.lag_ms) {
            (State::Serving | State::Opening, _) => return Ok(self.unchanged("this cluster is the primary already")),
            (_, Some(lag_ms)) => seconds(lag_ms),
            (State::HandingOver, _) => return Err(self.wrong_state("`ringfort mirror stop` cancels the switchover")),
            _ => return Err(self.wrong_state("it has no complete copy, so it cannot be promoted. Let the copy end, or restore a backup")),
        };
        let mut loss = match self.present.lag_is_lower_bound {
            true => format!(
                "Writes from at least the last {lag} may be lost: this cluster has not measured its lag since a restart"
            ),
            false => format!("Writes from the last {lag} may be lost"),
        };
        if problem::is_divergence(&record.problem) {
            loss += ". At least one key here differs from the primary, and keeps its wrong value";
        }
        if record.is_drill {
            let effect = format!(
                "this drill becomes an independent cluster, and the primary {} keeps serving. {loss}",
                record.peer_url()
            );
            return Ok((Record { peer: None, is_drill: false, ..next }, effect));
        }
        // The time only tells this promotion from others, and is never compared with a clock.
        let next = Record { promotion: self.now.max(1), ..next };
        let next = met.into_iter().fold(next, |next, met| next.aware_of(&met.record));
        Ok((next, self.effect_of_promotion(&loss)))
    }

    fn effect_of_promotion(&self, loss: &str) -> String {
        let record = self.record;
        let mut effect = if record.is_unconfirmed() {
            format!(
                "this cluster becomes the primary. If {} has taken over, the writes there are lost. That cluster fences itself only if it is still paired with this cluster and reaches this cluster, so stop it or keep clients away from it",
                record.peer_url()
            )
        } else if record.has_unknown_age() {
            format!(
                "this cluster becomes the primary. The age of its data is unknown, and all newer writes in {} are lost. If that cluster accepts writes, stop it or keep clients away from it",
                record.peer_url()
            )
        } else if record.is_unpaired {
            format!(
                "this cluster becomes the primary. {loss}. The old primary {} is not paired with this mirror and will not fence itself, so stop it or keep clients away from it",
                record.peer_url()
            )
        } else {
            format!(
                "this cluster becomes the primary. {loss}. The old primary {} fences itself only if it is still paired with this cluster and reaches this cluster, so stop it or keep clients away from it",
                record.peer_url()
            )
        };
        if record.has_rolled_back_source() {
            effect += ". The old primary was recovered or put back to an earlier state, and all writes that it has accepted since then will be lost";
        }
        if record.is_restoring {
            effect += ". A restore was under way there, so its range is incomplete: repeat that restore here with --replace";
        }
        if record.role_name() == "mirror" && self.is_recovered() {
            effect += ". This mirror was recovered, so it may lack older writes and parts of transactions too";
        } else if record.state() == State::Following && self.present.problem.is_none() {
            effect += ". The old primary answered a moment ago, so `ringfort mirror switchover` would lose nothing";
        }
        effect
    }

    fn rejoin(&self, met: &Met, deletes: bool) -> Decision {
        let (record, theirs) = (self.record, &met.record);
        if !record.knows(&met.peer.origin.cluster_id) && !theirs.knows(&self.own.origin.cluster_id)
        {
            return Err(conflict("the other cluster has never been a mirror of this one"));
        }
        if !matches!(record.state(), State::Serving | State::HandingOver | State::Superseded) {
            return Err(self.wrong_state("only an old primary rejoins"));
        }
        let is_fenced = record.state() == State::Superseded && !record.is_unconfirmed();
        if !is_fenced && !theirs.supersedes(record) {
            return Err(conflict("the other cluster was not promoted, so this one is the primary"));
        }
        self.check_source(met)?;
        let paired = Record { peer: Some(met.peer.clone()), ..record.clone() };
        let next = match deletes {
            true if is_fenced && record.is_fenced => self.copying(State::Clearing, met),
            true => return Err(self.wrong_state("fence it first, and save what was lost")),
            false if is_fenced => paired,
            false => paired.superseded_by(theirs),
        };
        let effect = if deletes { COPIES_AGAIN } else { "this cluster refuses writes" };
        Ok((next, effect.into()))
    }

    fn resync(&self, met: &Met, accepts_loss: bool) -> Decision {
        if !matches!(
            self.record.state(),
            State::Clearing | State::Copying | State::Following | State::HandedOver
        ) {
            return Err(self.wrong_state(
                "only a mirror can be resynced. An old primary needs `ringfort mirror rejoin`",
            ));
        }
        // A further mirror goes on with the cluster that has taken the place of its source.
        let is_successor = met.record.knows(&self.record.peer()?.origin.cluster_id)
            && met.record.generation > self.record.generation;
        // A recovery that has found no record knows only the address of the primary.
        let is_unknown = self.record.peer()?.origin.cluster_id.is_empty();
        if !self.record.knows(&met.peer.origin.cluster_id) && !is_successor && !is_unknown {
            return Err(conflict(ANOTHER_CLUSTER));
        }
        self.check_source(met)?;
        if self.record.is_promotable() && !accepts_loss {
            if is_unknown && !met.record.knows(&self.own.origin.cluster_id) {
                return Err(conflict(UNKNOWN_SOURCE));
            }
            if self.has_lost_writes(met)? {
                return Err(conflict(RECOVERED_SOURCE));
            }
            if self.rollback == Rollback::Unknown {
                return Err(conflict(UNKNOWN_ROLLBACK));
            }
        }
        Ok((self.copying(State::Clearing, met), COPIES_AGAIN.into()))
    }

    fn stop(&self) -> Decision {
        let record = self.record;
        let (next, effect) = match record.state() {
            State::Serving => (
                Record { peer: None, promotion: 0, ..record.entering(State::Serving) },
                "this cluster forgets its mirror, and no longer fences itself when that is promoted",
            ),
            State::HandingOver => (record.reopening(String::new()), "the switchover is cancelled"),
            State::Starting => (
                Record { peer: None, ..record.reopening(String::new()) },
                "this cluster does not become a mirror",
            ),
            State::Opening | State::Superseded => {
                return Err(
                    self.wrong_state("there is nothing to stop: see `ringfort mirror status`")
                );
            }
            _ if record.halt() == Halt::Broken => {
                (record.clone(), "this mirror is broken, and has already stopped following")
            }
            _ => (
                Record { halt: Halt::Stopped.into(), ..record.clone() },
                "this mirror keeps what it has, and refuses writes. It can continue for as long as the primary keeps its history",
            ),
        };
        Ok((next, effect.into()))
    }
}

const REPLACE: &str = "add --replace-mirror (replace_mirror in the API)";
const PAIRED_DRILL: &str = "the primary is paired with this cluster: start a drill on another empty cluster, or first run `ringfort mirror start --replace-mirror` on the mirror that is meant to take over";
const COPIES_AGAIN: &str = "this cluster deletes all its keys and streams, and copies the primary. Until that has ended, it serves nothing and cannot be promoted";
const UNKNOWN_ROLLBACK: &str = "the primary has discarded the history that would show whether it was put back to an earlier state. If it was, this mirror may have the only copy of the lost writes: promote this mirror, or make a backup of it and run `ringfort mirror resync --accept-loss`";
const TRIES_AGAIN: &str = "this mirror tries again, and becomes broken again if the cause persists: see `ringfort mirror status`";
const RECOVERED_SOURCE: &str = "the primary was recovered from a lost majority or an older disk, and this mirror may have the only copy of the lost writes: promote this mirror, or make a backup of it and run `ringfort mirror resync --accept-loss`";
const OUTDATED_COPY: &str = "the primary was recovered from a lost majority or an older disk during the copy: run `ringfort mirror resync`";
const RECOVERED_MIRROR: &str = "this mirror was recovered from a lost majority, and its shards may be incomplete: run `ringfort mirror resync`";
const UNKNOWN_SOURCE: &str = "a recovery of this mirror has lost the identity of its primary, and the other cluster does not know this mirror. If that cluster is the primary, run `ringfort mirror resync --accept-loss`";
const UNKNOWN_PRIMARY: &str = "this cluster knows no other cluster: give the address of the new primary with `ringfort mirror rejoin --from URL --save-lost FILE`";
const ANOTHER_CLUSTER: &str = "that is not the cluster which this one has followed, and this may be the last copy of its data: promote this one, or start a mirror on an empty cluster";
