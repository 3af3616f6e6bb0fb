//! The arguments of `ringfort init`.

use std::path::PathBuf;

use clap::Args;
use ringfort_types::NodeId;
use ringfort_types::limits::SHARDS_MAX;

use super::cluster::node_id;
use crate::paths;

pub(super) const EXAMPLES: &str = "\
Prints what to copy to each machine. Starts nothing, and never overwrites a file.

Examples:
  ringfort init a b c
  ringfort init a=192.0.2.1 b=192.0.2.2 c=192.0.2.3 --zones x,y,z
  ringfort init a b c --redis --host redis.example.org
  ringfort init --add d=192.0.2.4 --zones y";

#[derive(Debug, Args)]
pub(crate) struct InitArguments {
    /// The id of each node, with the DNS name or IP address of its machine if that is not the id
    #[arg(value_name = "ID[=HOST]", required = true, num_args = 1..=64, value_parser = machine)]
    pub(crate) nodes: Vec<Machine>,
    /// The zone of each node, in the same order. A zone is a group of nodes that can fail together, such as a rack
    #[arg(long, value_name = "ZONE,…", value_delimiter = ',', value_parser = node_id)]
    pub(crate) zones: Vec<NodeId>,
    /// Write only the files of further nodes, which join the cluster of the directory and get the settings of its nodes
    #[arg(long, conflicts_with_all = ["redis", "port", "shards", "config_dir", "data_dir"])]
    pub(crate) add: bool,
    /// With --add: accept a zone that no node of the cluster has yet
    #[arg(long, requires = "add")]
    pub(crate) new_zone: bool,
    /// Serve the Redis protocol at this port [default: 6379], and health checks for a load balancer two ports above --port
    #[arg(long, value_name = "PORT", num_args = 0..=1, default_missing_value = "6379", value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) redis: Option<u16>,
    /// A further DNS name or IP address at which clients reach every node, such as that of a load balancer; repeatable
    #[arg(long = "host", value_name = "HOST", value_delimiter = ',')]
    pub(crate) hosts: Vec<String>,
    /// The port for clients. Nodes call each other at the next port
    #[arg(long, default_value_t = 7400, value_parser = clap::value_parser!(u16).range(1..=65_000))]
    pub(crate) port: u16,
    /// The number of shards, which you cannot change later [default: 64]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=i64::from(SHARDS_MAX)))]
    pub(crate) shards: Option<u32>,
    /// Where the files are written
    #[arg(long, value_name = "DIR", default_value = "cluster", value_parser = paths::parser())]
    pub(crate) dir: PathBuf,
    /// Where you will install a node's files on its machine
    #[arg(long, value_name = "DIR", default_value = "/etc/ringfort", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) config_dir: String,
    /// Where a node keeps its data on its machine
    #[arg(long, value_name = "DIR", default_value = "/var/lib/ringfort", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) data_dir: String,
}

/// A node, and where other machines reach it.
#[derive(Clone, Debug)]
pub(crate) struct Machine {
    pub(crate) id: NodeId,
    pub(crate) host: String,
}

fn machine(text: &str) -> Result<Machine, String> {
    let (id, host) = text.split_once('=').unwrap_or((text, text));
    Ok(Machine { id: node_id(id)?, host: host.to_owned() })
}
