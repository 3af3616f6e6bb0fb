//! Converts records and formation messages to and from protobuf (`cluster.proto`), and checks what other nodes send.

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use ringfort_placement::{Capacity, MemberState, ReplicationFactor, Role, Zone};
use ringfort_proto::cluster as pb;
use ringfort_proto::peer;
use ringfort_request::quota::Quotas;
use ringfort_types::request::ReadsBy;
use ringfort_types::{
    BootId, ClusterId, Epoch, FeatureLevel, Incarnation, NodeId, NodeNumber, ReplicaId, Version,
};

use super::catalog::{
    AccountsRecord, CatalogDelta, GroupRecord, NodeRecord, NodeState, PendingLearner, RawRecord,
    Record, RecordKey, RecordValue, RecoveryRecord, ReplicaRecord, node_number,
};
use super::formation::{
    Admission, FormationRequest, FormationResponse, Grant, Introduction, Refusal, RefusalCode,
    RequestKind, ResponseKind,
};
use super::formation_record::{FormationRecord, NodeInfo, NodeName};
use super::settings::{BalancerSettings, ClusterSettings};
use super::sites::SiteSettings;

/// A message or record is malformed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field} is missing or malformed")]
pub struct WireError {
    /// The malformed field.
    pub field: &'static str,
}

pub(super) fn wrong(field: &'static str) -> WireError {
    WireError { field }
}

/// A message on the formation channel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FormationMessage {
    Request(FormationRequest),
    Response(FormationResponse),
}

impl RecordValue {
    /// Encodes the value for the catalog.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let bytes = match self {
            Self::Settings(settings) => put_settings(settings).encode_to_vec(),
            Self::Sites(sites) => sites.to_wire().encode_to_vec(),
            Self::Counter(next) => pb::CounterRecord { next: *next }.encode_to_vec(),
            Self::Node(node) => {
                let state = put_state(node.state).into();
                let (since_unix_ms, given_up) = (node.since_unix_ms, node.is_given_up);
                let cordoned = node.is_cordoned;
                pb::NodeRecord { state, since_unix_ms, given_up, cordoned, ..put_node(&node.info) }
                    .encode_to_vec()
            }
            Self::Accounts(record) => pb::AccountsRecord::from(record).encode_to_vec(),
            Self::Backups(content) => return content.clone(),
            Self::Quotas(quotas) => quotas.encode_to_vec(),
            Self::Recovery(record) => record.to_wire().encode_to_vec(),
            Self::Group(group) => put_group(group).encode_to_vec(),
        };
        bytes.into()
    }

    /// Decodes the value of a key.
    ///
    /// # Errors
    /// The bytes are not a valid value for this key.
    pub fn decode(key: RecordKey, bytes: &[u8]) -> Result<Self, WireError> {
        Ok(match key {
            RecordKey::Settings => Self::Settings(get_settings(&decode(bytes, "settings")?)?),
            RecordKey::Sites => {
                Self::Sites(SiteSettings::from_wire(decode(bytes, "sites")?).ok_or(wrong("sites"))?)
            }
            RecordKey::Counter => {
                Self::Counter(decode::<pb::CounterRecord>(bytes, "counter")?.next)
            }
            RecordKey::Node(_) => {
                let node: pb::NodeRecord = decode(bytes, "node")?;
                let (since_unix_ms, is_given_up) = (node.since_unix_ms, node.given_up);
                let (state, is_cordoned) = (get_state(node.state)?, node.cordoned);
                let info = get_node(node)?;
                Self::Node(NodeRecord { info, state, since_unix_ms, is_given_up, is_cordoned })
            }
            RecordKey::Accounts => {
                Self::Accounts(decode::<pb::AccountsRecord>(bytes, "accounts")?.into())
            }
            RecordKey::Backups => Self::Backups(Bytes::copy_from_slice(bytes)),
            RecordKey::Quotas => Self::Quotas(get_quotas(bytes)?.into()),
            RecordKey::Recovery(_) => {
                let record = RecoveryRecord::from_wire(decode(bytes, "recovery")?);
                Self::Recovery(record.ok_or(wrong("recovery"))?)
            }
            RecordKey::Group(_) => Self::Group(get_group(decode(bytes, "group")?)?),
        })
    }
}

pub(super) fn get_quotas(bytes: &[u8]) -> Result<Quotas, WireError> {
    let quotas: Quotas = decode(bytes, "quotas")?;
    quotas.check().map(|()| quotas).map_err(|_| wrong("quotas"))
}

impl From<&AccountsRecord> for pb::AccountsRecord {
    fn from(record: &AccountsRecord) -> Self {
        Self { enabled: record.is_enabled, content: record.content.clone() }
    }
}

impl From<pb::AccountsRecord> for AccountsRecord {
    fn from(record: pb::AccountsRecord) -> Self {
        Self { is_enabled: record.enabled, content: record.content }
    }
}

impl TryFrom<RawRecord> for Record {
    type Error = WireError;

    fn try_from(raw: RawRecord) -> Result<Self, WireError> {
        let key = std::str::from_utf8(&raw.key).ok().and_then(RecordKey::parse);
        let key = key.ok_or(wrong("key"))?;
        let value = RecordValue::decode(key, &raw.value)?;
        Ok(Self { key, version: raw.version, value })
    }
}

impl From<&Record> for pb::Record {
    fn from(record: &Record) -> Self {
        let (key, value) = (record.key.to_string(), record.value.encode());
        Self { key, version: record.version.0, value }
    }
}

impl TryFrom<pb::Record> for Record {
    type Error = WireError;

    fn try_from(record: pb::Record) -> Result<Self, WireError> {
        let (key, version) = (record.key.into(), Version(record.version));
        RawRecord { key, version, value: record.value }.try_into()
    }
}

impl From<&CatalogDelta> for peer::CatalogDelta {
    fn from(delta: &CatalogDelta) -> Self {
        let records = delta.records.iter().map(pb::Record::from).collect();
        Self { since: delta.since.0, epoch: delta.epoch.0, records }
    }
}

impl TryFrom<peer::CatalogDelta> for CatalogDelta {
    type Error = WireError;

    fn try_from(delta: peer::CatalogDelta) -> Result<Self, WireError> {
        let records = delta.records.into_iter().map(Record::try_from).collect::<Result<_, _>>()?;
        Ok(Self { since: Epoch(delta.since), epoch: Epoch(delta.epoch), records })
    }
}

impl From<&FormationRecord> for pb::FormationRecord {
    fn from(record: &FormationRecord) -> Self {
        let founder = |(number, info): (NodeNumber, _)| pb::NodeRecord {
            number: number.0.into(),
            state: pb::NodeState::Active.into(),
            ..put_node(info)
        };
        Self {
            cluster_id: put_id(record.cluster_id.0),
            settings: Some(put_settings(&record.settings)),
            founders: record.numbered().map(founder).collect(),
            from_single_node: record.from_single_node,
        }
    }
}

impl TryFrom<pb::FormationRecord> for FormationRecord {
    type Error = WireError;

    fn try_from(record: pb::FormationRecord) -> Result<Self, WireError> {
        let settings = record.settings.as_ref().ok_or(wrong("settings"))?;
        let founders = record.founders.into_iter().map(get_node).collect::<Result<_, _>>()?;
        Ok(Self {
            cluster_id: ClusterId(get_id(&record.cluster_id, "cluster_id")?),
            settings: get_settings(settings)?,
            founders,
            from_single_node: record.from_single_node,
        })
    }
}

impl From<&Introduction> for pb::Introduction {
    fn from(introduction: &Introduction) -> Self {
        let grant = introduction.grant.as_ref().map(|grant| pb::Grant {
            cluster_id: put_id(grant.cluster_id.0),
            proposer: grant.proposer.id.to_string(),
            proposer_incarnation: put_id(grant.proposer.incarnation.0),
            peer_address: grant.peer.clone(),
        });
        let cluster_id = introduction.cluster_id.map_or_default(|id| put_id(id.0));
        let known = introduction.known.clone();
        let boot_id = put_id(introduction.boot.0);
        Self { node: Some(put_node(&introduction.node)), grant, cluster_id, known, boot_id }
    }
}

impl TryFrom<pb::Introduction> for Introduction {
    type Error = WireError;

    fn try_from(introduction: pb::Introduction) -> Result<Self, WireError> {
        let grant = |grant: pb::Grant| {
            Ok(Grant {
                cluster_id: ClusterId(get_id(&grant.cluster_id, "grant.cluster_id")?),
                proposer: get_name(&grant.proposer, &grant.proposer_incarnation)?,
                peer: grant.peer_address,
            })
        };
        let cluster = introduction.cluster_id;
        let cluster_id =
            (!cluster.is_empty()).then(|| get_id(&cluster, "cluster_id").map(ClusterId));
        Ok(Self {
            node: get_node(introduction.node.ok_or(wrong("node"))?)?,
            boot: BootId(get_id(&introduction.boot_id, "boot_id")?),
            grant: introduction.grant.map(grant).transpose()?,
            cluster_id: cluster_id.transpose()?,
            known: introduction.known,
        })
    }
}

impl From<&FormationRequest> for pb::FormationMessage {
    fn from(request: &FormationRequest) -> Self {
        use pb::formation_message::What;
        let what = match &request.kind {
            RequestKind::Hello => What::Hello(pb::Nothing {}),
            RequestKind::Propose(record) => What::Propose(record.into()),
            RequestKind::Decided(record) => What::Decided(record.into()),
            RequestKind::Join(request) => What::Join(request.into()),
        };
        Self { from: Some((&request.from).into()), what: Some(what) }
    }
}

impl From<&FormationResponse> for pb::FormationMessage {
    fn from(response: &FormationResponse) -> Self {
        use pb::formation_message::What;
        let what = match &response.kind {
            ResponseKind::Hello => What::AnswerHello(pb::Nothing {}),
            ResponseKind::Granted(cluster_id) => What::AnswerGranted(put_id(cluster_id.0)),
            ResponseKind::Formed(record) => What::AnswerFormed(record.into()),
            ResponseKind::Joined(Admission { number, formation, catalog }) => {
                What::AnswerJoined(pb::Joined {
                    number: number.0.into(),
                    formation: Some(formation.into()),
                    catalog: catalog.clone(),
                })
            }
            ResponseKind::Refused(Refusal { code, reason }) => {
                let code = put_code(*code).into();
                What::AnswerRefused(pb::FormationRefusal { code, reason: reason.clone() })
            }
        };
        Self { from: Some((&response.from).into()), what: Some(what) }
    }
}

impl TryFrom<pb::FormationMessage> for FormationMessage {
    type Error = WireError;

    fn try_from(message: pb::FormationMessage) -> Result<Self, WireError> {
        use pb::formation_message::What;
        let from: Introduction = message.from.ok_or(wrong("from"))?.try_into()?;
        let request = |from, kind| Self::Request(FormationRequest { from, kind });
        let response = |from, kind| Self::Response(FormationResponse { from, kind });
        Ok(match message.what.ok_or(wrong("what"))? {
            What::Hello(_) => request(from, RequestKind::Hello),
            What::Propose(record) => request(from, RequestKind::Propose(record.try_into()?)),
            What::Decided(record) => request(from, RequestKind::Decided(record.try_into()?)),
            What::Join(join) => request(from, RequestKind::Join(join.try_into()?)),
            What::AnswerHello(_) => response(from, ResponseKind::Hello),
            What::AnswerJoined(pb::Joined { number, formation, catalog }) => {
                let number = node_number(number).ok_or(wrong("answer_joined.number"))?;
                let formation = formation.ok_or(wrong("answer_joined.formation"))?.try_into()?;
                response(from, ResponseKind::Joined(Admission { number, formation, catalog }))
            }
            What::AnswerGranted(id) => {
                response(from, ResponseKind::Granted(ClusterId(get_id(&id, "answer_granted")?)))
            }
            What::AnswerFormed(record) => response(from, ResponseKind::Formed(record.try_into()?)),
            What::AnswerRefused(pb::FormationRefusal { code, reason }) => {
                let code = get_code(code)?;
                response(from, ResponseKind::Refused(Refusal { code, reason }))
            }
        })
    }
}

fn decode<M: prost::Message + Default>(bytes: &[u8], field: &'static str) -> Result<M, WireError> {
    M::decode(bytes).map_err(|_| wrong(field))
}

pub(super) fn put_id(id: u128) -> Bytes {
    Bytes::copy_from_slice(&id.to_be_bytes())
}

pub(super) fn get_id(bytes: &[u8], field: &'static str) -> Result<u128, WireError> {
    bytes.try_into().map(u128::from_be_bytes).map_err(|_| wrong(field))
}

pub(super) fn put_reads(reads: ReadsBy) -> i32 {
    if reads == ReadsBy::Lease { pb::Reads::Lease } else { pb::Reads::ReadIndex }.into()
}

pub(super) fn get_reads(reads: i32) -> Option<ReadsBy> {
    match pb::Reads::try_from(reads).ok()? {
        pb::Reads::Lease => Some(ReadsBy::Lease),
        pb::Reads::ReadIndex => Some(ReadsBy::ReadIndex),
        pb::Reads::Unspecified => None,
    }
}

fn put_settings(settings: &ClusterSettings) -> pb::Settings {
    let micros = |duration: Duration| u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
    pb::Settings {
        shards: settings.shards,
        replication_factor: u32::try_from(settings.replication_factor.get()).unwrap_or(u32::MAX),
        heartbeat_us: micros(settings.heartbeat),
        election_timeout_us: micros(settings.election_timeout),
        reads: put_reads(settings.reads),
        feature_level: settings.feature_level.0.into(),
        balancer_paused: settings.balancer.is_paused,
        move_bytes_per_second: settings.balancer.bytes_per_second,
        moves_max: settings.balancer.moves_max,
        repair_after_ms: settings.balancer.repair_after_ms,
        keyspace_events: settings.keyspace_events.into(),
    }
}

/// A level that does not fit into 8 bits becomes the highest one. `ClusterSettings::check` refuses it.
pub(super) fn get_level(settings: &pb::Settings) -> FeatureLevel {
    FeatureLevel(u8::try_from(settings.feature_level).unwrap_or(u8::MAX))
}

fn get_settings(settings: &pb::Settings) -> Result<ClusterSettings, WireError> {
    let factor = u8::try_from(settings.replication_factor).ok();
    let factor = factor.and_then(|factor| ReplicationFactor::new(factor).ok());
    let reads = get_reads(settings.reads).ok_or(wrong("settings.reads"))?;
    Ok(ClusterSettings {
        shards: settings.shards,
        replication_factor: factor.ok_or(wrong("settings.replication_factor"))?,
        heartbeat: Duration::from_micros(settings.heartbeat_us),
        election_timeout: Duration::from_micros(settings.election_timeout_us),
        reads,
        feature_level: get_level(settings),
        balancer: BalancerSettings {
            is_paused: settings.balancer_paused,
            bytes_per_second: settings.move_bytes_per_second,
            moves_max: settings.moves_max,
            repair_after_ms: settings.repair_after_ms,
        },
        keyspace_events: settings
            .keyspace_events
            .try_into()
            .map_err(|_| wrong("settings.keyspace_events"))?,
    })
}

/// The caller adds the number and the state.
pub(super) fn put_node(info: &NodeInfo) -> pb::NodeRecord {
    pb::NodeRecord {
        node_id: info.name.id.to_string(),
        incarnation: put_id(info.name.incarnation.0),
        peer_address: info.peer.clone(),
        client_address: info.client.clone(),
        zone: info.zone.0.to_string(),
        capacity_hundredths: info.capacity.hundredths(),
        ..pb::NodeRecord::default()
    }
}

pub(super) fn get_node(node: pb::NodeRecord) -> Result<NodeInfo, WireError> {
    let capacity = Capacity::from_hundredths(node.capacity_hundredths);
    let info = NodeInfo {
        name: get_name(&node.node_id, &node.incarnation)?,
        peer: node.peer_address,
        client: node.client_address,
        zone: Zone(node.zone.into()),
        capacity: capacity.map_err(|_| wrong("node.capacity_hundredths"))?,
    };
    if info.has_valid_texts() { Ok(info) } else { Err(wrong("node.peer_address")) }
}

fn get_name(id: &str, incarnation: &[u8]) -> Result<NodeName, WireError> {
    let id = NodeId::parse(id).map_err(|_| wrong("node_id"))?;
    Ok(NodeName { id, incarnation: Incarnation(get_id(incarnation, "incarnation")?) })
}

fn put_state(state: NodeState) -> pb::NodeState {
    match state {
        NodeState::Member(MemberState::Active) => pb::NodeState::Active,
        NodeState::Member(MemberState::Down) => pb::NodeState::Down,
        NodeState::Member(MemberState::Draining) => pb::NodeState::Draining,
        NodeState::Joining => pb::NodeState::Joining,
        NodeState::Left => pb::NodeState::Left,
    }
}

fn get_state(state: i32) -> Result<NodeState, WireError> {
    Ok(match pb::NodeState::try_from(state) {
        Ok(pb::NodeState::Active) => NodeState::Member(MemberState::Active),
        Ok(pb::NodeState::Down) => NodeState::Member(MemberState::Down),
        Ok(pb::NodeState::Draining) => NodeState::Member(MemberState::Draining),
        Ok(pb::NodeState::Joining) => NodeState::Joining,
        Ok(pb::NodeState::Left) => NodeState::Left,
        _ => return Err(wrong("node.state")),
    })
}

fn put_group(group: &GroupRecord) -> pb::GroupRecord {
    let replica = |record: &ReplicaRecord| {
        let (role, replaces) = match record.role {
            Role::Voter => (pb::ReplicaRole::Voter, None),
            Role::Learner { replaces } => (pb::ReplicaRole::Learner, replaces),
        };
        pb::ReplicaRecord {
            id: record.id.0,
            role: role.into(),
            replaces: replaces.unwrap_or_default().0,
            quarantined: record.quarantined,
        }
    };
    let pending = |pending: PendingLearner| pb::PendingLearner {
        id: pending.id.0,
        replaces: pending.replaces.unwrap_or_default().0,
    };
    pb::GroupRecord {
        replicas: group.replicas.iter().map(replica).collect(),
        desired: group.desired.iter().map(|number| number.0.into()).collect(),
        highest_id: group.highest_id.0,
        pending: group.pending.map(pending),
    }
}

fn get_group(group: pb::GroupRecord) -> Result<GroupRecord, WireError> {
    let non_zero = |id: u64| Some(ReplicaId(id)).filter(|id| *id != ReplicaId(0));
    let replica = |record: pb::ReplicaRecord| {
        let role = match pb::ReplicaRole::try_from(record.role) {
            Ok(pb::ReplicaRole::Voter) => Role::Voter,
            Ok(pb::ReplicaRole::Learner) => Role::Learner { replaces: non_zero(record.replaces) },
            _ => return Err(wrong("group.replicas.role")),
        };
        let id = non_zero(record.id).ok_or(wrong("group.replicas.id"))?;
        Ok(ReplicaRecord { id, role, quarantined: record.quarantined })
    };
    let number = |number: u32| u16::try_from(number).map(NodeNumber).map_err(|_| wrong("desired"));
    let pending = |pending: pb::PendingLearner| {
        let id = non_zero(pending.id).ok_or(wrong("group.pending.id"))?;
        Ok(PendingLearner { id, replaces: non_zero(pending.replaces) })
    };
    Ok(GroupRecord {
        replicas: group.replicas.into_iter().map(replica).collect::<Result<_, _>>()?,
        desired: group.desired.into_iter().map(number).collect::<Result<_, _>>()?,
        highest_id: ReplicaId(group.highest_id),
        pending: group.pending.map(pending).transpose()?,
    })
}

fn put_code(code: RefusalCode) -> pb::FormationRefusalCode {
    match code {
        RefusalCode::Busy => pb::FormationRefusalCode::Busy,
        RefusalCode::Granted => pb::FormationRefusalCode::Granted,
        RefusalCode::OtherIncarnation => pb::FormationRefusalCode::OtherIncarnation,
        RefusalCode::DuplicateNode => pb::FormationRefusalCode::DuplicateNode,
        RefusalCode::WrongCluster => pb::FormationRefusalCode::WrongCluster,
        RefusalCode::Formed => pb::FormationRefusalCode::Formed,
        RefusalCode::NotAdmitted => pb::FormationRefusalCode::NotAdmitted,
        RefusalCode::Malformed => pb::FormationRefusalCode::Malformed,
    }
}

fn get_code(code: i32) -> Result<RefusalCode, WireError> {
    Ok(match pb::FormationRefusalCode::try_from(code) {
        Ok(pb::FormationRefusalCode::Busy) => RefusalCode::Busy,
        Ok(pb::FormationRefusalCode::Granted) => RefusalCode::Granted,
        Ok(pb::FormationRefusalCode::OtherIncarnation) => RefusalCode::OtherIncarnation,
        Ok(pb::FormationRefusalCode::DuplicateNode) => RefusalCode::DuplicateNode,
        Ok(pb::FormationRefusalCode::WrongCluster) => RefusalCode::WrongCluster,
        Ok(pb::FormationRefusalCode::Formed) => RefusalCode::Formed,
        Ok(pb::FormationRefusalCode::NotAdmitted) => RefusalCode::NotAdmitted,
        Ok(pb::FormationRefusalCode::Malformed) => RefusalCode::Malformed,
        _ => return Err(wrong("answer_refused.code")),
    })
}
