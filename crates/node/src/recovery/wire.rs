//! Converts the files of a recovery to and from protobuf (`cluster.proto`).

use bytes::Bytes;
use prost::Message;
use ringfort_cluster::control::{CatalogCopy, NodeName, node_number};
use ringfort_log::Base;
use ringfort_proto::cluster as pb;
use ringfort_proto::{id_of_wire, id_to_wire};
use ringfort_raft::Configuration;
use ringfort_types::{
    Applied, GroupId, Incarnation, Index, NodeId, NodeNumber, ReplicaId, Term, Version,
};

use super::fate::Rejoin;
use super::file::RecoveryFile;
use super::plan::{GroupOutcome, GroupPlan, Plan};
use super::rebuild::BuiltStores;
use super::report::{CopyHealth, ReplicaCopy, Report};

impl RecoveryFile for Report {
    const MAGIC: &[u8; 8] = b"RFREPRT\n";
    const KIND: &str = "a report of `ringfort cluster recover --write-report`";

    fn encode_body(&self) -> Vec<u8> {
        let copies = self.copies.iter().map(|(group, copy)| put_copy(*group, self.number, copy));
        let replicated = self.replicated_catalog.as_ref();
        let report = pb::RecoveryReport {
            node_id: self.name.id.to_string(),
            incarnation: id_to_wire(self.name.incarnation.0),
            number: self.number.0.into(),
            recovery: Some(self.recovery.into()),
            had_authentication: self.had_authentication,
            cached_catalog: self.cached_catalog.encode(),
            replicated_catalog: replicated.map_or_default(CatalogCopy::encode),
            copies: copies.collect(),
        };
        report.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, String> {
        let report = pb::RecoveryReport::decode(body).map_err(text)?;
        let incarnation = id_of_wire("incarnation", &report.incarnation).map_err(text)?;
        let id = NodeId::parse(&report.node_id).map_err(text)?;
        let replicated = Some(&*report.replicated_catalog).filter(|bytes| !bytes.is_empty());
        let copy = |copy: pb::ReplicaCopy| Ok((GroupId(copy.group), get_copy(copy)?));
        Ok(Self {
            name: NodeName { id, incarnation: Incarnation(incarnation) },
            number: get_node(report.number)?,
            recovery: report.recovery.unwrap_or_default().into(),
            had_authentication: report.had_authentication,
            cached_catalog: CatalogCopy::decode(&report.cached_catalog).map_err(text)?,
            replicated_catalog: replicated.map(CatalogCopy::decode).transpose().map_err(text)?,
            copies: report.copies.into_iter().map(copy).collect::<Result<_, String>>()?,
        })
    }
}

impl RecoveryFile for Plan {
    const MAGIC: &[u8; 8] = b"RFRPLAN\n";
    const KIND: &str = "the plan of a recovery";

    fn encode_body(&self) -> Vec<u8> {
        let groups = self.groups.iter().map(|(group, plan)| put_group(*group, plan)).collect();
        let role = put_optional(self.role.as_ref());
        pb::RecoveryPlan { catalog: self.catalog.encode(), term: self.term.0, groups, role }
            .encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, String> {
        let plan = pb::RecoveryPlan::decode(body).map_err(text)?;
        let catalog = CatalogCopy::decode(&plan.catalog).map_err(text)?;
        let record = catalog.recoveries().last().ok_or("its catalog has no recovery")?.clone();
        let groups = plan.groups.into_iter().map(get_group).collect::<Result<_, _>>()?;
        let role = get_optional(plan.role)?;
        let plan = Self { record, catalog, term: Term(plan.term), groups, role };
        let map = plan.catalog.map().map_err(text)?;
        match plan.groups.keys().copied().eq(map.groups().map(|(group, _)| group)) {
            true => Ok(plan),
            false => Err("it has other groups than its catalog".to_owned()),
        }
    }
}

impl RecoveryFile for BuiltStores {
    const MAGIC: &[u8; 8] = b"RFBUILT\n";
    const KIND: &str = "a list of rebuilt stores";

    fn encode_body(&self) -> Vec<u8> {
        let store = |(group, base): (&GroupId, &Base)| pb::BuiltStore {
            group: group.0,
            index: base.applied.index.0,
            term: base.applied.term.0,
            generation: base.generation,
        };
        let stores = self.bases.iter().map(store).collect();
        pb::BuiltStores { recovery: Some(self.recovery.into()), stores }.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, String> {
        let built = pb::BuiltStores::decode(body).map_err(text)?;
        let base = |pb::BuiltStore { group, index, term, generation }| {
            let applied = Applied { index: Index(index), term: Term(term) };
            (GroupId(group), Base { applied, generation })
        };
        let bases = built.stores.into_iter().map(base).collect();
        Ok(Self { recovery: built.recovery.unwrap_or_default().into(), bases })
    }
}

impl RecoveryFile for Rejoin {
    const MAGIC: &[u8; 8] = b"RFRJOIN\n";
    const KIND: &str = "the note of a node that rejoins";

    fn encode_body(&self) -> Vec<u8> {
        let rejoin = pb::Rejoin {
            directory: self.directory.clone(),
            incarnation: id_to_wire(self.incarnation.0),
            recovery: Some(self.recovery.into()),
            seeds: self.seeds.clone(),
        };
        rejoin.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, String> {
        let rejoin = pb::Rejoin::decode(body).map_err(text)?;
        Ok(Self {
            directory: rejoin.directory,
            incarnation: Incarnation(id_of_wire("incarnation", &rejoin.incarnation).map_err(text)?),
            recovery: rejoin.recovery.unwrap_or_default().into(),
            seeds: rejoin.seeds,
        })
    }
}

fn put_group(group: GroupId, plan: &GroupPlan) -> pb::GroupPlan {
    let outcome = match plan.outcome {
        GroupOutcome::Intact => pb::GroupOutcome::Intact,
        GroupOutcome::Rebuilt => pb::GroupOutcome::Rebuilt,
        GroupOutcome::Emptied => pb::GroupOutcome::Emptied,
    };
    pb::GroupPlan {
        group: group.0,
        outcome: outcome.into(),
        new_replica: plan.new_replica.unwrap_or_default().0,
        copies: plan.copies.iter().map(|(node, copy)| put_copy(group, *node, copy)).collect(),
        lost: plan.lost.iter().map(|node| node.0.into()).collect(),
    }
}

fn get_group(plan: pb::GroupPlan) -> Result<(GroupId, GroupPlan), String> {
    let outcome = match plan.outcome() {
        pb::GroupOutcome::Unspecified => return Err("a group has an unknown outcome".to_owned()),
        pb::GroupOutcome::Intact => GroupOutcome::Intact,
        pb::GroupOutcome::Rebuilt => GroupOutcome::Rebuilt,
        pb::GroupOutcome::Emptied => GroupOutcome::Emptied,
    };
    let copy = |copy: pb::ReplicaCopy| Ok((get_node(copy.node)?, get_copy(copy)?));
    let group = GroupPlan {
        outcome,
        new_replica: (plan.new_replica > 0).then_some(ReplicaId(plan.new_replica)),
        copies: plan.copies.into_iter().map(copy).collect::<Result<_, String>>()?,
        lost: plan.lost.into_iter().map(get_node).collect::<Result<_, _>>()?,
    };
    Ok((GroupId(plan.group), group))
}

fn put_copy(group: GroupId, node: NodeNumber, copy: &ReplicaCopy) -> pb::ReplicaCopy {
    let health = match copy.health {
        CopyHealth::Unusable => pb::CopyHealth::Unusable,
        CopyHealth::StoreDamaged => pb::CopyHealth::StoreDamaged,
        CopyHealth::LogDamaged => pb::CopyHealth::LogDamaged,
        CopyHealth::Whole => pb::CopyHealth::Whole,
    };
    let configuration = Some(&copy.configuration).filter(|of| !of.is_blank());
    pb::ReplicaCopy {
        group: group.0,
        node: node.0.into(),
        replica: copy.replica.0,
        health: health.into(),
        damage: copy.damage.clone(),
        last_index: copy.last.index.0,
        last_term: copy.last.term.0,
        term: copy.term.0,
        unconfirmed: copy.unconfirmed,
        revision: copy.revision.0,
        keys: copy.keys,
        is_empty: copy.is_empty,
        configuration: configuration.map_or_default(Configuration::encode),
        role: put_optional(copy.role.as_ref()),
    }
}

fn get_copy(copy: pb::ReplicaCopy) -> Result<ReplicaCopy, String> {
    let health = match copy.health() {
        pb::CopyHealth::Unspecified => return Err("a copy has an unknown health".to_owned()),
        pb::CopyHealth::Unusable => CopyHealth::Unusable,
        pb::CopyHealth::StoreDamaged => CopyHealth::StoreDamaged,
        pb::CopyHealth::LogDamaged => CopyHealth::LogDamaged,
        pb::CopyHealth::Whole => CopyHealth::Whole,
    };
    let configuration = Some(&*copy.configuration).filter(|bytes| !bytes.is_empty());
    let configuration = configuration.map(Configuration::decode).transpose().map_err(text)?;
    Ok(ReplicaCopy {
        replica: ReplicaId(copy.replica),
        health,
        damage: copy.damage,
        last: Applied { index: Index(copy.last_index), term: Term(copy.last_term) },
        term: Term(copy.term),
        unconfirmed: copy.unconfirmed,
        revision: Version(copy.revision),
        keys: copy.keys,
        is_empty: copy.is_empty,
        configuration: configuration.unwrap_or_default(),
        role: get_optional(copy.role)?,
    })
}

fn put_optional(message: Option<&impl Message>) -> Bytes {
    message.map_or_default(Message::encode_to_vec).into()
}

fn get_optional<M: Message + Default>(bytes: Bytes) -> Result<Option<M>, String> {
    (!bytes.is_empty()).then(|| M::decode(bytes)).transpose().map_err(text)
}

fn get_node(number: u32) -> Result<NodeNumber, String> {
    node_number(number).ok_or_else(|| format!("{number} is not the number of a node"))
}

fn text(error: impl std::error::Error) -> String {
    error.to_string()
}
