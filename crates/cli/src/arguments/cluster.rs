//! The arguments of `ringfort cluster`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use ringfort_types::NodeId;
use ringfort_types::request::ChangeOptions;

use super::Connection;
use crate::output::Format;
use crate::paths;

const INIT_HELP: &str = "\
Only for nodes whose cluster.bootstrap_expect is 0; others form their cluster by themselves. Run it
once, against one node, when all founders are started: it proposes the cluster to those it has met.

Example:
  ringfort cluster init --endpoint http://db1.example.org:7400 --yes";

const SET_HELP: &str = "\
Settings:
  replication_factor=5       copies of each key
  balancer=paused            replicas stay where they are, also those of nodes that join or are
                             drained; only lost replicas are rebuilt. `on` resumes moves
  move_rate=50MiB            the maximum data per second that each node sends while replicas move;
                             `auto`: the cluster decides
  moves_max=8                the maximum number of replicas that each node receives at once
  repair_after=30m           how long a node may be down before other nodes rebuild its replicas;
                             `off`: never rebuild them
  leader_zones=a,b           the zones in which leaders should be, the best first; empty: any
  heartbeat=100ms            the interval between the heartbeats of a leader
  election_timeout=2s        how long followers wait for a leader; at least five heartbeats
  reads=lease                leaders answer reads without asking a majority, and trust their clocks;
                             `read_index`: they ask

Without a setting, the command shows the current values.

Examples:
  ringfort cluster set replication_factor=5
  ringfort cluster set move_rate=auto moves_max=8";

const SET_NODE_HELP: &str = "\
The cluster keeps the zone and the capacity with which a node joined, until this command changes
them. Replicas then move as after a join. Change node.zone and node.capacity in the node's
configuration as well, because the node warns while the values differ.

Example:
  ringfort cluster set-node b --zone rack-2 --capacity 2";

const FINISH_HELP: &str = "\
Only needed if a node has cluster.hold_upgrade = true. All nodes must run the new version. The
feature level rises, and no node can return to the earlier version afterwards.

Example:
  ringfort cluster upgrade finish --dry-run";

const CORDON_HELP: &str = "\
Use this for a node that is slow or about to be serviced. The node keeps its replicas and its votes,
so no spare node is needed. The command waits until other nodes lead, for 30s or for --timeout. It
exits 3 if the node still leads something, and says why. The cordon lasts until `uncordon`.

Example:
  ringfort cluster cordon b";

const UNCORDON_HELP: &str = "\
Leaders return to the node gradually, unless the balancer is paused.

Example:
  ringfort cluster uncordon b";

const DRAIN_HELP: &str = "\
Other nodes take over all data and leaderships of the node, and clients notice nothing. Afterwards
the node can be stopped, and removed with `ringfort cluster remove`.

Examples:
  ringfort cluster drain b --wait
  ringfort cluster drain b --cancel";

const REMOVE_HELP: &str = "\
For nodes that are drained, and for dead ones that will not return: other nodes create new copies of
their data. A removed node cannot return with its old data directory. To put a new node in the place
of a dead one, start it with `ringfort server --replace ID` instead.

Examples:
  ringfort cluster remove b --dry-run
  ringfort cluster remove b --yes --wait --timeout 10m";

const RETIRE_HELP: &str = "\
Checks that the other nodes keep the tolerance of a zone's loss and have space for the data, drains
the node, waits until you have stopped it, and removes it. A node that is down is removed at once.
If the command is interrupted, run it again. Without --timeout, the wait has no limit.

Examples:
  ringfort cluster retire b --dry-run
  ringfort cluster retire b";

const RECOVER_HELP: &str = "\
Stop all surviving nodes first, and give the data directory or the report of each. Every other node
counts as lost, and must stay off. The command lists what each shard may have lost, and asks. If it
is interrupted, run it again. It needs no endpoint and no credentials.

Examples:
  ringfort cluster recover --data-dir /var/lib/ringfort --dry-run

With survivors a and b on different machines:
  b$ ringfort cluster recover --data-dir /var/lib/ringfort --write-report b.report
  a$ ringfort cluster recover --data-dir /var/lib/ringfort --report b.report
  b$ ringfort cluster recover --data-dir /var/lib/ringfort --plan recovery.plan";

const LIFT_REFUSAL_HELP: &str = "\
A node refuses to start on an outdated copy of its data directory, and on that of a second cluster
that it has founded by accident. Usually the newest directory, or an empty one with `--replace ID`,
is the better fix. The command says what may be lost, and asks. It needs no endpoint and no
credentials.

Example:
  ringfort cluster lift-refusal --data-dir /var/lib/ringfort --dry-run";

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Show the state of the cluster: readiness, what is moving, nodes, shards, data, warnings; exits 3 if it is unavailable
    Status(ClusterArguments),
    /// List the nodes
    Nodes(ClusterArguments),
    /// List the shards, their tokens and replicas
    Shards {
        /// Only the shards with a replica on this node
        #[arg(long, value_name = "ID")]
        node: Option<String>,
        #[command(flatten)]
        arguments: ClusterArguments,
    },
    /// Show the token, shard, replicas and leader of a key
    Route {
        /// The key
        key: OsString,
        #[command(flatten)]
        arguments: ClusterArguments,
    },
    /// List the oldest locks of transactions
    Locks(ClusterArguments),
    /// Form a cluster from waiting nodes that have cluster.bootstrap_expect = 0 and know each other
    #[command(after_help = INIT_HELP)]
    Init(ChangeArguments),
    /// Change settings of the cluster, or show them
    #[command(after_help = SET_HELP)]
    Set(SetArguments),
    /// Change the zone or the capacity of a node
    #[command(after_help = SET_NODE_HELP)]
    SetNode(SetNodeArguments),
    /// Finish an upgrade that is held
    #[command(subcommand)]
    Upgrade(UpgradeCommand),
    /// Move all leaders off a node, which keeps its data
    #[command(after_help = CORDON_HELP)]
    Cordon(CordonArguments),
    /// Let a cordoned node lead again
    #[command(after_help = UNCORDON_HELP)]
    Uncordon(CordonArguments),
    /// Take a node out of the cluster: check, drain and remove it
    #[command(after_help = RETIRE_HELP)]
    Retire(RetireArguments),
    /// Move all data off a node, so that it can be stopped
    #[command(after_help = DRAIN_HELP)]
    Drain(DrainArguments),
    /// Remove a drained or dead node from the cluster
    #[command(after_help = REMOVE_HELP)]
    Remove(RemoveArguments),
    /// Continue with the surviving nodes after most nodes are permanently lost; works offline, and may lose writes
    #[command(after_help = RECOVER_HELP)]
    Recover(RecoverArguments),
    /// Let a refused data directory start again; works offline, and may lose writes
    #[command(after_help = LIFT_REFUSAL_HELP)]
    LiftRefusal(LiftRefusalArguments),
}

#[derive(Debug, Subcommand)]
pub(crate) enum UpgradeCommand {
    /// Raise the feature level; afterwards you cannot roll back to the earlier version
    #[command(after_help = FINISH_HELP)]
    Finish(ChangeArguments),
}

impl ClusterCommand {
    /// How the result is printed.
    pub(crate) fn output(&self) -> Format {
        let connection = match self {
            Self::Status(arguments)
            | Self::Nodes(arguments)
            | Self::Locks(arguments)
            | Self::Shards { arguments, .. }
            | Self::Route { arguments, .. } => &arguments.connection,
            Self::Init(arguments) | Self::Upgrade(UpgradeCommand::Finish(arguments)) => {
                &arguments.connection
            }
            Self::SetNode(arguments) => &arguments.change.connection,
            Self::Recover(arguments) => &arguments.change.connection,
            Self::LiftRefusal(arguments) => &arguments.change.connection,
            Self::Set(arguments) => &arguments.change.connection,
            Self::Cordon(arguments) | Self::Uncordon(arguments) => &arguments.change.connection,
            Self::Drain(arguments) => &arguments.change.connection,
            Self::Retire(arguments) => &arguments.change.connection,
            Self::Remove(arguments) => &arguments.change.connection,
        };
        connection.output
    }
}

#[derive(Debug, Args)]
pub(crate) struct ClusterArguments {
    #[command(flatten)]
    pub(crate) connection: Connection,
}

/// The arguments of commands that change a cluster.
#[derive(Clone, Debug, Args)]
pub(crate) struct ChangeArguments {
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(crate) yes: bool,
    /// Show what would be done, without changing anything
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) connection: Connection,
}

impl ChangeArguments {
    /// Whether the user sees what would be done: in a dry run, or to confirm it.
    pub(crate) fn shows_plan(&self) -> bool {
        self.dry_run || !self.yes
    }
}

#[derive(Debug, Args)]
pub(crate) struct ZoneArguments {
    /// Make the change even if the cluster then no longer survives the loss of a zone
    #[arg(long)]
    accept_zone_risk: bool,
}

impl ZoneArguments {
    pub(crate) fn options(&self, dry_run: bool) -> ChangeOptions {
        ChangeOptions::from(dry_run).accepting_zone_risk(self.accept_zone_risk)
    }
}

#[derive(Debug, Args)]
pub(crate) struct SetArguments {
    /// The settings to change
    #[arg(value_name = "SETTING=VALUE")]
    pub(crate) settings: Vec<String>,
    #[command(flatten)]
    pub(crate) zones: ZoneArguments,
    #[command(flatten)]
    pub(crate) change: ChangeArguments,
}

#[derive(Debug, Args)]
pub(crate) struct SetNodeArguments {
    /// The node's id
    #[arg(value_parser = node_id)]
    pub(crate) node: NodeId,
    /// The group of nodes that can fail together, such as a rack
    #[arg(long, required_unless_present = "capacity")]
    pub(crate) zone: Option<String>,
    /// The node's weight, 0.01 to 1000: twice the capacity gets twice the data
    #[arg(long, value_parser = capacity)]
    pub(crate) capacity: Option<f64>,
    #[command(flatten)]
    pub(crate) zones: ZoneArguments,
    #[command(flatten)]
    pub(crate) change: ChangeArguments,
}

fn capacity(text: &str) -> Result<f64, &'static str> {
    let capacity = text.parse().ok().filter(|capacity| (0.01..=1000.0).contains(capacity));
    capacity.ok_or("must be a number from 0.01 to 1000")
}

#[derive(Debug, Args)]
pub(crate) struct CordonArguments {
    /// The node's id
    #[arg(value_parser = node_id)]
    pub(crate) node: NodeId,
    #[command(flatten)]
    pub(crate) change: ChangeArguments,
}

#[derive(Debug, Args)]
pub(crate) struct DrainArguments {
    /// The node's id
    #[arg(value_parser = node_id)]
    pub(crate) node: NodeId,
    /// Cancel the drain, so that the node receives data again
    #[arg(long, conflicts_with_all = ["wait", "accept_zone_risk"])]
    pub(crate) cancel: bool,
    #[command(flatten)]
    pub(crate) zones: ZoneArguments,
    #[command(flatten)]
    pub(crate) wait: WaitArguments,
    #[command(flatten)]
    pub(crate) change: ChangeArguments,
}

#[derive(Debug, Args)]
pub(crate) struct RemoveArguments {
    /// The node's id
    #[arg(value_parser = node_id)]
    pub(crate) node: NodeId,
    #[command(flatten)]
    pub(crate) zones: ZoneArguments,
    #[command(flatten)]
    pub(crate) wait: WaitArguments,
    #[command(flatten)]
    pub(crate) change: ChangeArguments,
}

#[derive(Debug, Args)]
pub(crate) struct RetireArguments {
    /// The node's id
    #[arg(value_parser = node_id)]
    pub(crate) node: NodeId,
    #[command(flatten)]
    pub(crate) zones: ZoneArguments,
    #[command(flatten)]
    pub(crate) change: ChangeArguments,
}

#[derive(Debug, Args)]
pub(crate) struct RecoverArguments {
    /// The data directory of a surviving node; repeat it for others on this machine
    #[arg(long = "data-dir", value_name = "DIRECTORY", value_parser = paths::parser())]
    pub(crate) data_dirs: Vec<PathBuf>,
    /// Only describe the directory in this file, for a recovery on another machine
    #[arg(long, value_name = "FILE", value_parser = paths::parser(), requires = "data_dirs", conflicts_with_all = ["reports", "plan"])]
    pub(crate) write_report: Option<PathBuf>,
    /// The report of a surviving node on another machine; repeat it for each
    #[arg(long = "report", value_name = "FILE", value_parser = paths::parser(), requires = "data_dirs")]
    pub(crate) reports: Vec<PathBuf>,
    /// Take part in a recovery that was made on another machine: the file recovery.plan from a data directory there
    #[arg(long, value_name = "FILE", value_parser = paths::parser(), requires = "data_dirs", conflicts_with = "reports")]
    pub(crate) plan: Option<PathBuf>,
    /// What to do with a shard whose only copies have damaged tables; without this flag, such a recovery is refused
    #[arg(long, value_name = "CHOICE", requires = "data_dirs", conflicts_with_all = ["write_report", "plan"])]
    pub(crate) if_damaged: Option<DamageChoice>,
    #[command(flatten)]
    pub(crate) change: ChangeArguments,
}

#[derive(Debug, Args)]
pub(crate) struct LiftRefusalArguments {
    /// The refused data directory
    #[arg(long, value_name = "DIRECTORY", value_parser = paths::parser())]
    pub(crate) data_dir: PathBuf,
    #[command(flatten)]
    pub(crate) change: ChangeArguments,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(crate) enum DamageChoice {
    /// The shard serves until a read reaches the damage, and gets no other replicas
    Keep,
    /// The shard starts empty
    Empty,
}

#[derive(Debug, Args)]
pub(crate) struct WaitArguments {
    /// Show the progress until the change is done; exits 3 if --timeout passes first. There is no limit without --timeout, and the change continues
    /// if this command is interrupted
    #[arg(long, conflicts_with = "dry_run")]
    pub(crate) wait: bool,
}

pub(super) fn node_id(text: &str) -> Result<NodeId, String> {
    NodeId::parse(text).map_err(|error| error.to_string())
}
