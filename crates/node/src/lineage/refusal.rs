//! Why a data directory must not be started, and the file that says so.

use std::path::Path;

use ringfort_cluster::control::{CatalogCopy, RecordKey};
use ringfort_types::{ClusterId, Incarnation, NodeId};

/// The file that keeps a directory from being started.
pub const REFUSAL_FILE: &str = "REFUSED";

/// Why a directory is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// Another copy of it has gone on as the node.
    Copy,
    /// The directory's node has founded a cluster alone, but is expected as a member of this other cluster.
    SecondCluster(ClusterId),
}

/// The content of [`REFUSAL_FILE`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredRefusal {
    pub cause: Cause,
    /// The evidence, for the operator.
    pub evidence: String,
    /// The member that the other cluster expects, if that member has another id than this node.
    pub member: Option<NodeId>,
}

impl StoredRefusal {
    /// Encodes the refusal of a directory.
    #[must_use]
    pub fn encode(&self, directory: Incarnation) -> String {
        let cause = match self.cause {
            Cause::Copy => "copy".to_owned(),
            Cause::SecondCluster(other) => format!("cluster {other}"),
        };
        let member = self.member.as_ref().map_or_default(|id| format!("{id}\n"));
        format!("{directory}\n{cause}\n{}\n{member}", self.evidence)
    }

    /// Decodes the file. `None` if it is about an earlier incarnation of the directory. A damaged file is a refusal too.
    #[must_use]
    pub fn decode(text: &str, directory: Incarnation) -> Option<Self> {
        let mut lines = text.lines();
        let mut line = || lines.next().unwrap_or_default();
        if line().parse::<Incarnation>().is_ok_and(|named| named != directory) {
            return None;
        }
        let other = line().strip_prefix("cluster ").and_then(|id| id.parse().ok());
        let cause = other.map_or(Cause::Copy, Cause::SecondCluster);
        Some(Self { cause, evidence: line().to_owned(), member: NodeId::parse(line()).ok() })
    }

    /// Says what has happened to a node in a directory, and what the operator can do.
    #[must_use]
    pub fn explain(&self, id: &NodeId, data_dir: &Path) -> String {
        let (evidence, directory) = (&self.evidence, data_dir.display());
        let member = self.member.as_ref().unwrap_or(id);
        let lift = format!("`ringfort cluster lift-refusal --data-dir {directory}`");
        match self.cause {
            Cause::Copy => format!(
                "{directory} is refused as an outdated copy: {evidence}. Its data is kept. Run {id} on its newest directory. If that directory is lost, \
                 start {id} on an empty directory with cluster.seeds and `--replace {id}`. To use this copy although acknowledged writes may be \
                 lost, run {lift}"
            ),
            Cause::SecondCluster(_) => format!(
                "{directory} is refused as a second cluster: {evidence}. Its data is kept. If the original directory of {member} still \
                 exists, start the node on that directory. Otherwise, to rejoin, move this directory away, and start the node \
                 with cluster.seeds set to the other nodes, cluster.bootstrap_expect = 0 and `--replace {member}`. To carry on as a separate \
                 cluster, run {lift}"
            ),
        }
    }
}

/// Whether a cluster has never had a second node. The catalog has to be complete. It keeps the records of removed nodes.
#[must_use]
pub fn has_always_been_alone(catalog: &CatalogCopy) -> bool {
    catalog.records().filter(|record| matches!(record.key, RecordKey::Node(_))).count() == 1
}
