//! The identity and the settings of this node, and what its start found out. None of them changes while the node runs.

use std::path::PathBuf;

use ringfort_api::diagnostics::Diagnostics;
use ringfort_cluster::control::Configured;
use ringfort_request::Limits;
use ringfort_types::{ClusterId, NodeId, NodeNumber};

use crate::options::EngineKind;

pub(crate) struct NodeInfo {
    pub(crate) node_id: NodeId,
    pub(crate) number: NodeNumber,
    pub(crate) cluster_id: ClusterId,
    pub(crate) data_dir: PathBuf,
    pub(crate) limits: Limits,
    pub(crate) shards: u32,
    pub(crate) inflight_bytes: usize,
    pub(crate) segment_bytes: u64,
    pub(crate) engine: EngineKind,
    /// Whether this node evicts keys when it is full.
    pub(crate) evicts: bool,
    pub(crate) has_backup_target: bool,
    pub(crate) has_backup_key: bool,
    pub(crate) has_health_listener: bool,
    /// Whether metrics have the names of streams and groups even if their reader may not read the streams.
    pub(crate) shows_stream_names: bool,
    pub(crate) warnings: Vec<String>,
    pub(crate) configured: Configured,
    pub(crate) diagnostics: Diagnostics,
}
