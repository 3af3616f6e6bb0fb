//! Refuses commands on behalf of a leader that does not know them.

use ringfort_placement::Replica;
use ringfort_types::FeatureLevel;

use super::decide::{Decision, Liveness, Situation, decide};
use super::{Command, CommandRefusal, CommandRefusalKind, CommandRequest, SettingsChange};

/// The feature level of the first version whose leader checks the tolerance of a zone's loss.
const ZONE_CHECK: FeatureLevel = FeatureLevel(8);

/// The refusal of a command while a node of an earlier version may lead the catalog, which would never answer it.
pub(in super::super) fn refuse_for_earlier_leader(
    situation: &Situation<'_>,
    request: &CommandRequest,
) -> Option<CommandRefusal> {
    let command = &request.command;
    let holders = || situation.map.catalog().replicas().iter().map(|replica| replica.id.node());
    // A leader of version 0.4.0 would give up the tolerance of a zone's loss without asking.
    if situation.check_versions(ZONE_CHECK, holders()).is_some()
        && let Decision::Answer(Err(refusal)) = decide(situation, request)
        && refusal.kind == CommandRefusalKind::ZoneRisk
    {
        return Some(refusal);
    }
    let needed = match command {
        Command::SetNode(_) | Command::Backups { .. } => Some(FeatureLevel::OPERATIONS),
        Command::Cordon { .. } => Some(FeatureLevel::CORDON),
        Command::Quotas(_) => Some(FeatureLevel::QUOTAS),
        // An earlier leader would report that the upgrade to its own newest level is finished.
        Command::FinishUpgrade => Some(FeatureLevel::NEWEST),
        _ => None,
    };
    if let Some(needed) = needed {
        return situation.check_versions(needed, holders());
    }
    // An earlier leader would skip the setting, and report success.
    if let Command::Set(SettingsChange { repair_after_ms: Some(after_ms), .. }) = command
        && let Some(Decision::Answer(Err(refusal))) = situation.check_repair(*after_ms)
    {
        return Some(refusal);
    }
    if let Command::Set(change) = command
        && let Some(Decision::Answer(Err(refusal))) = situation.check_sites(change)
    {
        return Some(refusal);
    }
    if let Command::Set(SettingsChange { keyspace_events: Some(_), .. }) = command
        && let Some(Decision::Answer(Err(refusal))) =
            situation.await_level(FeatureLevel::KEYSPACE_EVENTS)
    {
        return Some(refusal);
    }
    let is_earlier = |replica: &Replica| {
        let life = (situation.nodes)(replica.id.node());
        life.liveness == Liveness::Alive
            && life.level.is_some_and(|level| level < FeatureLevel::MEMBERSHIP)
    };
    let has_level = situation.map.settings().feature_level >= FeatureLevel::MEMBERSHIP;
    if has_level || !situation.map.catalog().replicas().iter().any(is_earlier) {
        return None;
    }
    match decide(situation, request) {
        Decision::Answer(Err(refusal)) if refusal.kind == CommandRefusalKind::Conflict => {
            Some(refusal)
        }
        _ => None,
    }
}
