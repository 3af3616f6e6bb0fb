//! Refuses commands that a leader of the previous release would answer wrongly.

use ringfort_types::FeatureLevel;

use super::decide::{Decision, Situation, decide};
use super::{Command, CommandRefusal, CommandRefusalKind, CommandRequest};

/// The refusal of a command while a node of the previous release may lead the catalog.
pub(in super::super) fn refuse_for_earlier_leader(
    situation: &Situation<'_>,
    request: &CommandRequest,
) -> Option<CommandRefusal> {
    let holders = situation.map.catalog().replicas().iter().map(|replica| replica.id.node());
    let earlier = situation.check_versions(FeatureLevel::NEWEST, holders)?;
    // That leader would report that the upgrade to its own newest level is finished.
    if request.command == Command::FinishUpgrade {
        return Some(earlier);
    }
    // It would confirm a setting that it does not know.
    if matches!(&request.command, Command::Set(change) if change.reads.is_some()) {
        return Some(earlier);
    }
    // It would also give up the tolerance of a zone's loss without asking.
    match decide(situation, request) {
        Decision::Answer(Err(refusal)) if refusal.kind == CommandRefusalKind::ZoneRisk => {
            Some(refusal)
        }
        _ => None,
    }
}
