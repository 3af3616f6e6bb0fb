//! Refuses a command after which the cluster would no longer survive the loss of a zone, unless the operator has accepted that.

use ringfort_placement::{MemberState, Zone, survives_zone_loss};
use ringfort_types::NodeId;

use super::decide::{Liveness, Situation};
use super::wording::ZONE_RISK;
use super::{Command, CommandRefusal, CommandRefusalKind, NodeChange, SettingsChange};

impl Situation<'_> {
    /// Whether the cluster survives the loss of any zone without the command, and not with it.
    pub(super) fn gives_up_zone_tolerance(&self, command: &Command) -> bool {
        let factor = self.map.settings().replication_factor;
        let (leaving, arriving, new_factor): (Option<&NodeId>, Option<&Zone>, _) = match command {
            Command::Drain(node) | Command::Remove(node) => (Some(node), None, factor),
            Command::SetNode(NodeChange { node, zone: Some(zone), .. }) => {
                (Some(node), Some(zone), factor)
            }
            Command::Join { node, replaces: Some(replaced), .. } => {
                (Some(replaced), Some(&node.zone), factor)
            }
            Command::Set(SettingsChange { replication_factor: Some(new), .. }) => {
                (None, None, *new)
            }
            _ => return false,
        };
        let members = self.map.placement_members();
        let active = members.as_slice().iter().filter(|it| it.state == MemberState::Active);
        // A node that is drained, or whose replicas are rebuilt elsewhere, contributes nothing to the tolerance.
        if leaving.is_some_and(|node| !active.clone().any(|it| it.id == *node)) {
            return false;
        }
        // Without a spare node, the removal of a dead node moves no copy, and the next node that joins takes its place.
        if matches!(command, Command::Remove(_)) && active.clone().count() <= factor.get() {
            return false;
        }
        let is_silent = |node: &NodeId| {
            let member = self.map.member_by_id(node);
            member.is_some_and(|it| (self.nodes)(it.number).liveness == Liveness::Silent)
        };
        // The other nodes that are down may return or not.
        [true, false].into_iter().any(|they_return| {
            let before = active
                .clone()
                .filter(|it| they_return || Some(&it.id) == leaving || !is_silent(&it.id));
            let after = before.clone().filter(|it| Some(&it.id) != leaving).map(|it| &it.zone);
            survives_zone_loss(before.map(|it| &it.zone), factor)
                && !survives_zone_loss(after.chain(arriving), new_factor)
        })
    }

    /// The refusal of a command that gives up the tolerance, with the ways forward.
    pub(super) fn zone_refusal(&self, command: &Command) -> CommandRefusal {
        let zone_of = |node: &NodeId| self.map.member_by_id(node).map_or("", |it| &*it.info.zone.0);
        let accept = "add --accept-zone-risk (accept_zone_risk in the API)";
        let remedy = match command {
            Command::Join { replaces: Some(node), .. } => format!(
                "Start the new node with node.zone = \"{}\", or first run `ringfort cluster remove {node} --accept-zone-risk`",
                zone_of(node)
            ),
            Command::Drain(node)
            | Command::Remove(node)
            | Command::SetNode(NodeChange { node, .. }) => {
                let zone = zone_of(node);
                let unheard = self.map.members().find(|it| {
                    let is_silent = (self.nodes)(it.number).liveness == Liveness::Silent;
                    it.is_joining
                        && is_silent
                        && it.info.name.id != *node
                        && &*it.info.zone.0 == zone
                });
                match unheard.map(|it| &it.info.name.id) {
                    Some(new) => format!(
                        "The new node {new} in the zone {zone} does not answer yet: wait until it does, or {accept}"
                    ),
                    None => {
                        format!("First add or start another node in the zone {zone}, or {accept}")
                    }
                }
            }
            _ => format!(
                "Keep at least three copies, and enough zones that each has less than half of them, or {accept}"
            ),
        };
        let reason = format!("afterwards {ZONE_RISK}. {remedy}");
        CommandRefusal::new(CommandRefusalKind::ZoneRisk, reason)
    }
}
