//! The content and format of `identity.json`, which makes a data directory belong to a node.
//!
//! The host writes the file durably. Formats 1 and 2 belong to versions whose clusters were single nodes. They are
//! converted to a cluster with one founder. `docs/formats/README.md` describes the layout.

use ringfort_placement::{Capacity, ReplicationFactor, Zone};
use ringfort_types::request::ReadsBy;
use ringfort_types::{ClusterId, FeatureLevel, Incarnation, NODE_NUMBER_MAX, NodeId, NodeNumber};
use serde::{Deserialize, Serialize};

use super::catalog::RecoveryId;
use super::formation::{FormationState, Grant};
use super::formation_record::{FormationRecord, NodeInfo, NodeName, RecordError};
use super::settings::{BalancerSettings, ClusterSettings, millis};

/// The newest format of the file, which a node uses once its cluster was recovered.
pub const IDENTITY_FORMAT: u32 = 5;
/// The format of a node that joined an existing cluster.
const JOINED_FORMAT: u32 = 4;
/// The format of founders, and of nodes without a cluster.
const FOUNDER_FORMAT: u32 = 3;

/// Which of a node's initial groups were created in its log. A group that was created and that the log
/// does not contain is lost; any other missing group is created at the next start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CreatedGroups {
    #[default]
    #[serde(rename = "nothing")]
    None,
    /// The groups of all shards, but not the catalog's.
    #[serde(rename = "shards")]
    Shards,
    #[serde(rename = "everything")]
    All,
}

/// The content of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdentityContent {
    /// The node's id, and the incarnation of the data directory.
    pub name: NodeName,
    /// The secret in the log's checksums.
    pub log_salt: u64,
    /// The formation that the node has granted, and its cluster.
    pub formation: FormationState,
    /// The groups that were created in the log.
    pub created_groups: CreatedGroups,
    /// The latest recovery of the cluster that the node has taken part in, or that was before it joined.
    pub recovery: RecoveryId,
    /// The next start has to execute the plan of that recovery.
    pub is_plan_pending: bool,
}

/// The content of format 1 or 2: a single node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SingleNode {
    /// The format of the file.
    pub format: u32,
    pub node_id: NodeId,
    pub cluster_id: ClusterId,
    /// The number of shards.
    pub shards: u32,
    /// The configured replication factor.
    pub replication_factor: ReplicationFactor,
    /// The secret in the log's checksums.
    pub log_salt: u64,
    /// The groups of all shards were created.
    pub formed: bool,
}

/// A decoded identity.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "a process has one, while it starts")]
pub enum Identity {
    /// An identity in the current format.
    Current(IdentityContent),
    /// An identity in an earlier format. See [`SingleNode::upgrade`].
    Earlier(SingleNode),
}

/// Why an identity cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The file is not valid JSON, or a member is missing or unknown.
    #[error("line {line}, column {column}: {reason}", line = .0.line(), column = .0.column(), reason = .0)]
    Json(#[from] serde_json::Error),
    /// A member has an invalid value.
    #[error("{0} is malformed")]
    Field(&'static str),
    /// The formation record is invalid.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// The checksum is wrong: the file was damaged or edited.
    #[error("its checksum is {stored:?}, but its content requires {computed:?}")]
    Checksum {
        /// The checksum in the file.
        stored: String,
        /// The checksum of the other members.
        computed: String,
    },
    /// A newer version wrote the file.
    #[error(
        "it has format {0}, but this version of ringfort supports formats up to {IDENTITY_FORMAT}; start the version that wrote it"
    )]
    Newer(u32),
}

#[derive(Deserialize)]
struct FormatOnly {
    format: u32,
}

/// Formats 1 and 2.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct EarlierFile {
    format: u32,
    node_id: String,
    cluster_id: String,
    shards: u32,
    replication_factor: u32,
    log_salt: String,
    formed: bool,
    #[serde(default)]
    checksum: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    format: u32,
    node_id: String,
    incarnation: String,
    log_salt: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    grant: Option<GrantFile>,
    #[serde(skip_serializing_if = "Option::is_none")]
    formation: Option<FormationFile>,
    /// Since format 4: the node's number in a cluster that it joined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    number: Option<u16>,
    founded: CreatedGroups,
    /// The latest recovery that the node took part in. Present since format 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    recovery: Option<RecoveryFile>,
    #[serde(skip_serializing_if = "Option::is_none")]
    checksum: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct RecoveryFile {
    number: u32,
    random: String,
    pending: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct GrantFile {
    cluster_id: String,
    proposer: String,
    incarnation: String,
    peer: String,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct FormationFile {
    cluster_id: String,
    shards: u32,
    replication_factor: u8,
    heartbeat_ms: u64,
    election_timeout_ms: u64,
    reads: String,
    feature_level: u8,
    from_single_node: bool,
    founders: Vec<FounderFile>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct FounderFile {
    id: String,
    incarnation: String,
    peer: String,
    client: String,
    zone: String,
    capacity_hundredths: u32,
}

impl IdentityContent {
    /// The identity of a new data directory.
    #[must_use]
    pub fn new(name: NodeName, log_salt: u64) -> Self {
        let (formation, created_groups) = (FormationState::default(), CreatedGroups::default());
        let (recovery, is_plan_pending) = (RecoveryId::default(), false);
        Self { name, log_salt, formation, created_groups, recovery, is_plan_pending }
    }

    /// Encodes the content of the file.
    ///
    /// # Panics
    /// Never: the content is plain data.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut file = self.file();
        file.checksum = Some(checksum(&file));
        let mut text = serde_json::to_vec_pretty(&file).expect("plain data is JSON");
        text.push(b'\n');
        text
    }

    fn file(&self) -> File {
        let formation = &self.formation;
        let recovery = (self.recovery.number > 0).then(|| RecoveryFile {
            number: self.recovery.number,
            random: format!("{:016x}", self.recovery.random),
            pending: self.is_plan_pending,
        });
        File {
            format: match (&recovery, formation.joined) {
                (Some(_), _) => IDENTITY_FORMAT,
                (None, Some(_)) => JOINED_FORMAT,
                (None, None) => FOUNDER_FORMAT,
            },
            recovery,
            node_id: self.name.id.to_string(),
            incarnation: self.name.incarnation.to_string(),
            log_salt: format!("{:016x}", self.log_salt),
            grant: formation.grant.as_ref().map(|grant| GrantFile {
                cluster_id: grant.cluster_id.to_string(),
                proposer: grant.proposer.id.to_string(),
                incarnation: grant.proposer.incarnation.to_string(),
                peer: grant.peer.clone(),
            }),
            formation: formation.formed.as_ref().map(put_formation),
            number: formation.joined.map(|number| number.0),
            founded: self.created_groups,
            checksum: None,
        }
    }
}

impl Identity {
    /// Decodes an identity in any supported format.
    ///
    /// # Errors
    /// The content is damaged, or has a newer format.
    pub fn decode(bytes: &[u8]) -> Result<Self, IdentityError> {
        let FormatOnly { format } = serde_json::from_slice(bytes)?;
        match format {
            0 => Err(IdentityError::Field("format")),
            1 | 2 => decode_earlier(bytes).map(Self::Earlier),
            FOUNDER_FORMAT..=IDENTITY_FORMAT => decode_current(bytes).map(Self::Current),
            newer => Err(IdentityError::Newer(newer)),
        }
    }
}

impl SingleNode {
    /// Converts the node to the current format: it becomes the only founder of its cluster. `me` has a new incarnation and
    /// the configured addresses, zone and capacity. `settings` provides what the earlier version did not store.
    #[must_use]
    pub fn upgrade(&self, me: NodeInfo, settings: ClusterSettings) -> IdentityContent {
        let name = me.name.clone();
        let (shards, replication_factor) = (self.shards, self.replication_factor);
        let record = FormationRecord {
            cluster_id: self.cluster_id,
            settings: ClusterSettings { shards, replication_factor, ..settings },
            founders: vec![me],
            from_single_node: true,
        };
        let formation = FormationState { grant: None, formed: Some(record), joined: None };
        let created_groups = if self.formed { CreatedGroups::Shards } else { CreatedGroups::None };
        IdentityContent { formation, created_groups, ..IdentityContent::new(name, self.log_salt) }
    }
}

/// The checksum of all other members, as JSON without white space.
fn checksum(file: &File) -> String {
    let text = serde_json::to_vec(file).expect("plain data is JSON");
    format!("{:08x}", crc32c::crc32c(&text))
}

fn checked(stored: Option<String>, computed: Option<String>) -> Result<(), IdentityError> {
    if stored == computed {
        return Ok(());
    }
    let [stored, computed] = [stored, computed].map(Option::unwrap_or_default);
    Err(IdentityError::Checksum { stored, computed })
}

fn decode_earlier(bytes: &[u8]) -> Result<SingleNode, IdentityError> {
    let file: EarlierFile = serde_json::from_slice(bytes)?;
    let EarlierFile { format, node_id, cluster_id, shards, replication_factor, log_salt, .. } =
        &file;
    let formed = file.formed;
    let text = format!(
        "{format}\n{node_id}\n{cluster_id}\n{shards}\n{replication_factor}\n{log_salt}\n{formed}\n"
    );
    let computed = (*format > 1).then(|| format!("{:08x}", crc32c::crc32c(text.as_bytes())));
    checked(file.checksum.clone(), computed)?;
    if *shards == 0 || *shards > ringfort_types::limits::SHARDS_MAX {
        return Err(IdentityError::Field("shards"));
    }
    let factor = u8::try_from(*replication_factor).ok();
    let factor = factor.and_then(|factor| ReplicationFactor::new(factor).ok());
    Ok(SingleNode {
        format: *format,
        node_id: NodeId::parse(node_id).map_err(|_| IdentityError::Field("node_id"))?,
        cluster_id: cluster_id.parse().map_err(|_| IdentityError::Field("cluster_id"))?,
        shards: *shards,
        replication_factor: factor.ok_or(IdentityError::Field("replication_factor"))?,
        log_salt: get_salt(log_salt)?,
        formed,
    })
}

fn decode_current(bytes: &[u8]) -> Result<IdentityContent, IdentityError> {
    let mut file: File = serde_json::from_slice(bytes)?;
    let stored = file.checksum.take();
    checked(stored, Some(checksum(&file)))?;
    let grant = |grant: GrantFile| {
        let cluster_id = get_cluster(&grant.cluster_id)?;
        let proposer = get_name(&grant.proposer, &grant.incarnation)?;
        Ok::<_, IdentityError>(Grant { cluster_id, proposer, peer: grant.peer })
    };
    let grant = file.grant.map(grant).transpose()?;
    let formed = file.formation.map(get_formation).transpose()?;
    if file.number.is_some_and(|number| number > NODE_NUMBER_MAX) {
        return Err(IdentityError::Field("number"));
    }
    let joined = file.number.map(NodeNumber);
    let recovery = file.recovery.as_ref().map(get_recovery).transpose()?;
    Ok(IdentityContent {
        recovery: recovery.unwrap_or_default(),
        is_plan_pending: file.recovery.is_some_and(|recovery| recovery.pending),
        name: get_name(&file.node_id, &file.incarnation)?,
        log_salt: get_salt(&file.log_salt)?,
        formation: FormationState { grant, formed, joined },
        created_groups: file.founded,
    })
}

fn get_recovery(file: &RecoveryFile) -> Result<RecoveryId, IdentityError> {
    let random = u64::from_str_radix(&file.random, 16);
    Ok(RecoveryId {
        number: file.number,
        random: random.map_err(|_| IdentityError::Field("recovery"))?,
    })
}

fn get_salt(text: &str) -> Result<u64, IdentityError> {
    u64::from_str_radix(text, 16).map_err(|_| IdentityError::Field("log_salt"))
}

fn get_cluster(text: &str) -> Result<ClusterId, IdentityError> {
    text.parse().map_err(|_| IdentityError::Field("cluster_id"))
}

fn get_name(id: &str, incarnation: &str) -> Result<NodeName, IdentityError> {
    let incarnation: Incarnation =
        incarnation.parse().map_err(|_| IdentityError::Field("incarnation"))?;
    let id = NodeId::parse(id).map_err(|_| IdentityError::Field("node_id"))?;
    Ok(NodeName { id, incarnation })
}

fn put_formation(record: &FormationRecord) -> FormationFile {
    let founder = |info: &NodeInfo| FounderFile {
        id: info.name.id.to_string(),
        incarnation: info.name.incarnation.to_string(),
        peer: info.peer.clone(),
        client: info.client.clone(),
        zone: info.zone.0.to_string(),
        capacity_hundredths: info.capacity.hundredths(),
    };
    let settings = &record.settings;
    FormationFile {
        cluster_id: record.cluster_id.to_string(),
        shards: settings.shards,
        replication_factor: u8::try_from(settings.replication_factor.get()).unwrap_or(u8::MAX),
        heartbeat_ms: millis(settings.heartbeat),
        election_timeout_ms: millis(settings.election_timeout),
        reads: settings.reads.as_str().into(),
        feature_level: settings.feature_level.0,
        from_single_node: record.from_single_node,
        founders: record.founders.iter().map(founder).collect(),
    }
}

fn get_formation(file: FormationFile) -> Result<FormationRecord, IdentityError> {
    use std::time::Duration;
    let founder = |founder: FounderFile| {
        Ok(NodeInfo {
            name: get_name(&founder.id, &founder.incarnation)?,
            peer: founder.peer,
            client: founder.client,
            zone: Zone(founder.zone.into()),
            capacity: Capacity::from_hundredths(founder.capacity_hundredths)
                .map_err(|_| IdentityError::Field("capacity_hundredths"))?,
        })
    };
    let reads = ReadsBy::named(&file.reads).ok_or(IdentityError::Field("reads"))?;
    let settings = ClusterSettings {
        shards: file.shards,
        replication_factor: ReplicationFactor::new(file.replication_factor)
            .map_err(|_| IdentityError::Field("replication_factor"))?,
        heartbeat: Duration::from_millis(file.heartbeat_ms),
        election_timeout: Duration::from_millis(file.election_timeout_ms),
        reads,
        feature_level: FeatureLevel(file.feature_level),
        balancer: BalancerSettings::default(),
        keyspace_events: 0,
    };
    let founders = file.founders.into_iter().map(founder).collect::<Result<_, IdentityError>>()?;
    let record = FormationRecord {
        cluster_id: get_cluster(&file.cluster_id)?,
        settings,
        founders,
        from_single_node: file.from_single_node,
    };
    record.check()?;
    Ok(record)
}

#[cfg(test)]
#[path = "identity_tests.rs"]
mod tests;
