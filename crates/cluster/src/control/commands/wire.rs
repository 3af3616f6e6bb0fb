//! Converts commands and their answers to and from protobuf (`cluster.proto`).

use prost::Message;
use ringfort_placement::{Capacity, ReplicationFactor, Zone};
use ringfort_proto::cluster as pb;
use ringfort_types::{FeatureLevel, NodeId, NodeNumber, ShardId, Version};

use super::super::formation::JoinRequest;
use super::super::formation_record::TEXT_BYTES_MAX;
use super::super::sites::{get_zones, put_zones};
use super::super::wire::{WireError, get_node, get_quotas, get_reads, put_node, put_reads, wrong};
use super::{
    Command, CommandDone, CommandId, CommandRefusal, CommandRefusalKind, CommandRequest,
    CommandResult, NodeChange, SettingsChange,
};

/// Texts of other nodes are cut after this many characters.
const DETAIL_CHARS_MAX: usize = 2_000;

/// Encodes a command.
pub fn put_command(id: CommandId, request: &CommandRequest, is_authorized: bool) -> pb::Command {
    use pb::command::What;
    let what = match &request.command {
        Command::Join { node, replaces, level } => What::Join(pb::JoinCommand {
            node: Some(put_node(node)),
            request: Some((&JoinRequest { replaces: replaces.clone(), level: *level }).into()),
        }),
        Command::Drain(id) => What::Drain(id.to_string()),
        Command::CancelDrain(id) => What::CancelDrain(id.to_string()),
        Command::Cordon { node, is_cordoned: true } => What::Cordon(node.to_string()),
        Command::Cordon { node, is_cordoned: false } => What::Uncordon(node.to_string()),
        Command::Remove(id) => What::Remove(id.to_string()),
        Command::Accounts { replaces, record } => What::Accounts(pb::AccountsCommand {
            replaces: replaces.0,
            record: Some(record.into()),
        }),
        Command::Backups { replaces, content } => {
            What::Backups(pb::BackupsCommand { replaces: replaces.0, content: content.clone() })
        }
        Command::Quotas(quotas) => What::Quotas(quotas.encode_to_vec().into()),
        Command::SetNode(change) => What::SetNode(pb::SetNodeCommand {
            node_id: change.node.to_string(),
            zone: change.zone.as_ref().map(|zone| zone.0.to_string()),
            capacity_hundredths: change.capacity.map(Capacity::hundredths),
        }),
        Command::FinishUpgrade => What::FinishUpgrade(pb::FinishUpgradeCommand {}),
        Command::Set(change) => What::Set(pb::SettingsChange {
            replication_factor: change.replication_factor.map(|factor| count(factor.get())),
            balancer_paused: change.is_balancer_paused,
            move_bytes_per_second: change.bytes_per_second,
            moves_max: change.moves_max,
            repair_after_ms: change.repair_after_ms,
            heartbeat_ms: change.heartbeat_ms,
            election_timeout_ms: change.election_timeout_ms,
            keyspace_events: change.keyspace_events.map(u32::from),
            reads: change.reads.map(put_reads),
            leader_zones: change
                .leader_zones
                .as_deref()
                .map(|zones| pb::Zones { names: put_zones(zones) }),
        }),
    };
    let &CommandRequest { dry_run, accepts_zone_risk, .. } = request;
    pb::Command { id: id.0, dry_run, accepts_zone_risk, is_authorized, what: Some(what) }
}

/// Decodes a command.
///
/// # Errors
/// The message is malformed.
pub fn get_command(command: pb::Command) -> Result<(CommandId, CommandRequest), WireError> {
    use pb::command::What;
    let node = |id: String| NodeId::parse(&id).map_err(|_| wrong("command.node"));
    let decoded = match command.what.ok_or(wrong("command.what"))? {
        What::Join(pb::JoinCommand { node, request }) => {
            let JoinRequest { replaces, level } =
                request.ok_or(wrong("command.join.request"))?.try_into()?;
            let node = get_node(node.ok_or(wrong("command.join.node"))?)?;
            Command::Join { node, replaces, level }
        }
        What::Drain(id) => Command::Drain(node(id)?),
        What::CancelDrain(id) => Command::CancelDrain(node(id)?),
        What::Cordon(id) => Command::Cordon { node: node(id)?, is_cordoned: true },
        What::Uncordon(id) => Command::Cordon { node: node(id)?, is_cordoned: false },
        What::Remove(id) => Command::Remove(node(id)?),
        What::Accounts(pb::AccountsCommand { replaces, record }) => Command::Accounts {
            replaces: Version(replaces),
            record: record.ok_or(wrong("command.accounts.record"))?.into(),
        },
        What::SetNode(pb::SetNodeCommand { node_id, zone, capacity_hundredths }) => {
            if zone.as_ref().is_some_and(|zone| zone.len() > TEXT_BYTES_MAX) {
                return Err(wrong("command.set_node.zone"));
            }
            let capacity = capacity_hundredths.map(Capacity::from_hundredths).transpose();
            Command::SetNode(NodeChange {
                node: node(node_id)?,
                zone: zone.map(|zone| Zone(zone.into())),
                capacity: capacity.map_err(|_| wrong("command.set_node.capacity"))?,
            })
        }
        What::Backups(pb::BackupsCommand { replaces, content }) => {
            Command::Backups { replaces: Version(replaces), content }
        }
        What::Quotas(quotas) => Command::Quotas(get_quotas(&quotas)?),
        What::FinishUpgrade(_) => Command::FinishUpgrade,
        What::Set(change) => {
            let factor = |factor: u32| {
                let factor = u8::try_from(factor).ok();
                let factor = factor.and_then(|factor| ReplicationFactor::new(factor).ok());
                factor.ok_or(wrong("command.set.replication_factor"))
            };
            Command::Set(SettingsChange {
                replication_factor: change.replication_factor.map(factor).transpose()?,
                is_balancer_paused: change.balancer_paused,
                bytes_per_second: change.move_bytes_per_second,
                moves_max: change.moves_max,
                repair_after_ms: change.repair_after_ms,
                heartbeat_ms: change.heartbeat_ms,
                election_timeout_ms: change.election_timeout_ms,
                keyspace_events: change
                    .keyspace_events
                    .map(u16::try_from)
                    .transpose()
                    .map_err(|_| wrong("command.set.keyspace_events"))?,
                reads: change
                    .reads
                    .map(|reads| get_reads(reads).ok_or(wrong("command.set.reads")))
                    .transpose()?,
                leader_zones: change.leader_zones.map(|zones| get_zones(zones.names)),
            })
        }
    };
    let (dry_run, accepts_zone_risk) = (command.dry_run, command.accepts_zone_risk);
    Ok((CommandId(command.id), CommandRequest { command: decoded, dry_run, accepts_zone_risk }))
}

/// Encodes the answer to a command.
pub fn put_answer(id: CommandId, result: &CommandResult) -> pb::CommandAnswer {
    let answer = match result {
        Ok(done) => pb::CommandAnswer {
            detail: done.detail.clone(),
            under_replicated: done.under_replicated.iter().map(|shard| shard.0).collect(),
            number: done.number.map_or(0, |number| number.0.into()),
            ..pb::CommandAnswer::default()
        },
        Err(refusal) => {
            let kind = match refusal.kind {
                CommandRefusalKind::Invalid => pb::CommandRefusal::Invalid,
                CommandRefusalKind::Conflict | CommandRefusalKind::ZoneRisk => {
                    pb::CommandRefusal::Conflict
                }
                CommandRefusalKind::Unavailable => pb::CommandRefusal::Unavailable,
            };
            let detail = refusal.reason.clone();
            let is_zone_risk = refusal.kind == CommandRefusalKind::ZoneRisk;
            pb::CommandAnswer {
                detail,
                refusal: kind.into(),
                is_zone_risk,
                ..pb::CommandAnswer::default()
            }
        }
    };
    pb::CommandAnswer { id: id.0, ..answer }
}

/// Decodes the answer to a command.
///
/// # Errors
/// The message is malformed.
pub fn get_answer(answer: pb::CommandAnswer) -> Result<(CommandId, CommandResult), WireError> {
    let refusal =
        pb::CommandRefusal::try_from(answer.refusal).map_err(|_| wrong("answer.refusal"))?;
    let kind = match refusal {
        pb::CommandRefusal::None => None,
        pb::CommandRefusal::Invalid => Some(CommandRefusalKind::Invalid),
        pb::CommandRefusal::Conflict if answer.is_zone_risk => Some(CommandRefusalKind::ZoneRisk),
        pb::CommandRefusal::Conflict => Some(CommandRefusalKind::Conflict),
        pb::CommandRefusal::Unavailable => Some(CommandRefusalKind::Unavailable),
    };
    let detail: String =
        answer.detail.chars().filter(|char| !char.is_control()).take(DETAIL_CHARS_MAX).collect();
    let number = u16::try_from(answer.number).map_err(|_| wrong("answer.number"))?;
    let result = match kind {
        Some(kind) => Err(CommandRefusal { kind, reason: detail }),
        None => Ok(CommandDone {
            detail,
            under_replicated: answer.under_replicated.into_iter().map(ShardId).collect(),
            // The first founder has the number 0, and never joins.
            number: (number > 0).then_some(NodeNumber(number)),
        }),
    };
    Ok((CommandId(answer.id), result))
}

impl From<&JoinRequest> for pb::JoinRequest {
    fn from(request: &JoinRequest) -> Self {
        let replaces = request.replaces.as_ref().map_or_default(NodeId::to_string);
        Self { replaces, feature_level: request.level.0.into() }
    }
}

impl TryFrom<pb::JoinRequest> for JoinRequest {
    type Error = WireError;

    fn try_from(request: pb::JoinRequest) -> Result<Self, WireError> {
        let replaces = Some(request.replaces).filter(|id| !id.is_empty());
        let replaces = replaces.map(|id| NodeId::parse(&id)).transpose();
        Ok(Self {
            replaces: replaces.map_err(|_| wrong("join.replaces"))?,
            level: FeatureLevel(u8::try_from(request.feature_level).unwrap_or(u8::MAX)),
        })
    }
}

fn count(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}
