//! Finds out who the node is and which cluster it belongs to: its data directory says so, or it forms a cluster with other
//! nodes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ringfort_cluster::control::formation::FormationConfig;
use ringfort_cluster::control::{
    CreatedGroups, FormationRecord, Identity, IdentityContent, InitialGroups, NodeInfo, NodeName,
};
use ringfort_listener::certificates::Certificates;
use ringfort_listener::random;
use ringfort_node::host::Zone;
use ringfort_node::lineage::generated_id;
use ringfort_types::{BootId, ClusterId, Incarnation, NodeId, NodeNumber};
use tokio::sync::{mpsc, watch};

use crate::options::ServerOptions;
use crate::phase::Phase;
use crate::shell::cluster::formation::{FormationShell, Forming, FormingError, Init};
use crate::shell::cluster::formation_status::FormationStatus;
use crate::shell::cluster::recovery::rejoin;
use crate::shell::directory::identity::{self, IdentityError};
use crate::shell::directory::lineage_files::read_refusal;
use crate::shell::peers::{Directory, Own, PeerTls};
use crate::shell::settings::{capacity, cluster_settings, log_options};
use crate::shell::start::listeners::Listeners;
use crate::shell::start::start_error::{StartError, system};
use crate::shell::storage::disk::FileDisk;

/// Who this node is, and the cluster that it belongs to.
#[derive(Clone)]
pub(crate) struct Membership {
    pub(crate) identity: IdentityContent,
    pub(crate) record: FormationRecord,
    pub(crate) number: NodeNumber,
    /// What the node tells nodes that form a cluster.
    pub(crate) formation: FormationConfig,
    pub(crate) shell: FormationShell,
    pub(crate) boot: BootId,
    pub(crate) tls: Option<Arc<PeerTls>>,
}

impl Membership {
    /// What the node tells other nodes about itself.
    pub(crate) fn own(&self) -> Own {
        own(&self.identity, self.boot, Some(self.record.cluster_id), self.number)
    }

    /// How long a node that has just founded a cluster alone waits before it serves. The node may have lost its disk, and must not
    /// acknowledge writes before its former members have called. They dial every two seconds. Other machines cannot dial a loopback address.
    /// `is_marked`: an earlier start has ended during this pause.
    pub(crate) fn pause_before_serving(&self, is_marked: bool) -> Option<Duration> {
        let is_new = is_marked || self.identity.created_groups != CreatedGroups::All;
        let is_alone = self.identity.formation.joined.is_none() && self.record.founders.len() == 1;
        let is_local =
            self.formation.me.peer.parse().is_ok_and(|it: SocketAddr| it.ip().is_loopback());
        (is_new && is_alone && !is_local).then_some(Duration::from_secs(4))
    }

    /// The groups that the node has held since the cluster was formed. A node that joined later has none.
    pub(crate) fn initial_groups(&self) -> InitialGroups {
        match self.identity.formation.joined {
            Some(_) => InitialGroups::new(),
            None => self.record.initial_groups(self.number),
        }
    }
}

/// Finds out who the node is. Blocks until it has a cluster. `None` if the start was given up before.
pub(crate) fn bootstrap(
    disk: &mut FileDisk,
    options: &ServerOptions,
    certificates: &Certificates,
    listeners: &Listeners,
    (inits, status): (mpsc::Receiver<Init>, watch::Sender<FormationStatus>),
    phases: watch::Receiver<Phase>,
) -> Result<Option<Membership>, StartError> {
    if let Some(reason) = options.storage.engine.unavailable() {
        return Err(StartError::Setting { setting: "storage.engine", reason });
    }
    let data_dir = &options.node.data_dir;
    let rejoins_at = rejoin::prepare(data_dir, disk).map_err(StartError::Recovery)?;
    let identity = open_identity(disk, options, listeners)?;
    let refusal = read_refusal(disk, identity.name.incarnation).map_err(IdentityError::from)?;
    if let Some(refusal) = refusal {
        return Err(StartError::Refused(refusal.explain(&identity.name.id, data_dir)));
    }
    let me = node_info(identity.name.clone(), options, listeners)?;
    let settings = cluster_settings(options)?;
    let boot = BootId(random_128()?);
    let tls = match &options.peer_tls {
        Some(files) => {
            let tls = Arc::new(PeerTls::load(files.clone(), identity.name.id.clone())?);
            certificates.add(Some("peer"), Arc::clone(&tls.files), |configs| &configs.findings);
            Some(tls)
        }
        None => None,
    };
    let mut formation = FormationConfig {
        me,
        boot,
        seeds: options.cluster.seeds.clone(),
        bootstrap_expect: options.cluster.expected(),
        replaces: options.cluster.replace.clone(),
        settings,
        seed: random_128()?,
    };
    if let Some(seeds) = &rejoins_at {
        // Whatever its settings say, it forms no cluster of its own and replaces no node.
        formation.seeds.retain(|seed| !seeds.contains(seed));
        formation.seeds.extend_from_slice(seeds);
        (formation.bootstrap_expect, formation.replaces) = (0, None);
    }
    let shell =
        FormationShell { name_servers: options.cluster.name_servers.as_slice().into(), status };
    let identity = if identity.formation.formed.is_some() {
        identity
    } else {
        let own = own(&identity, boot, None, NodeNumber(0));
        let forming = Forming {
            config: formation.clone(),
            shell: shell.clone(),
            identity,
            disk: disk.clone(),
            directory: Directory { own, peers: BTreeMap::new() },
            tls: tls.clone(),
            socket: listeners.peer_socket().map_err(system("a socket"))?,
            inits,
            phases,
        };
        match forming.run() {
            Ok(Some(identity)) => identity,
            Ok(None) => return Ok(None),
            Err(FormingError::Identity(error)) => return Err(error.into()),
            Err(FormingError::System(error)) => return Err(system("a runtime")(error)),
        }
    };
    if rejoins_at.is_some() {
        rejoin::finish(data_dir).map_err(StartError::Recovery)?;
    }
    let record = identity.formation.formed.clone();
    let named =
        record.and_then(|record| Some((identity.formation.number(&identity.name)?, record)));
    let (number, record) = named.ok_or(IdentityError::NotNamed)?;
    let (node, cluster) = (&identity.name.id, record.cluster_id);
    tracing::info!(%node, %cluster, nodes = record.founders.len(), "this node has a cluster");
    Ok(Some(Membership { identity, record, number, formation, shell, boot, tls }))
}

fn own(
    identity: &IdentityContent,
    boot_id: BootId,
    cluster: Option<ClusterId>,
    number: NodeNumber,
) -> Own {
    let name = &identity.name;
    Own {
        recovery: identity.recovery,
        cluster,
        node_id: name.id.clone(),
        incarnation: name.incarnation,
        boot_id,
        number,
        version: crate::VERSION.to_owned(),
    }
}

/// Reads the identity of the data directory, or gives it a new one.
fn open_identity(
    disk: &mut FileDisk,
    options: &ServerOptions,
    listeners: &Listeners,
) -> Result<IdentityContent, StartError> {
    let found = identity::read(disk)?;
    let id = match &found {
        Some(Identity::Current(content)) => Some(content.name.id.clone()),
        Some(Identity::Earlier(node)) => Some(node.node_id.clone()),
        None => None,
    };
    if let (Some(found), Some(configured)) = (&id, &options.node.id)
        && found != configured
    {
        let (found, configured) = (found.to_string(), configured.to_string());
        return Err(IdentityError::OtherNode { found, configured }.into());
    }
    let content = match found {
        Some(Identity::Current(content)) => return Ok(content),
        Some(Identity::Earlier(node)) => {
            let incarnation = Incarnation(random_128()?);
            let name = NodeName { id: node.node_id.clone(), incarnation };
            node.upgrade(node_info(name, options, listeners)?, cluster_settings(options)?)
        }
        None => {
            // The number of shards is fixed from here on: refuse it now if the log's settings do not allow it.
            log_options(options, options.cluster.shards).check()?;
            let id = match &options.node.id {
                Some(node) => node.clone(),
                None => NodeId::parse(&generated_id(random_64()?))
                    .map_err(|_| system("a node id")(std::io::ErrorKind::Other.into()))?,
            };
            let incarnation = Incarnation(random_128()?);
            IdentityContent::new(NodeName { id, incarnation }, random_64()?)
        }
    };
    identity::write(disk, &content)?;
    Ok(content)
}

fn node_info(
    name: NodeName,
    options: &ServerOptions,
    listeners: &Listeners,
) -> Result<NodeInfo, StartError> {
    let advertised = |name: &Option<String>, address: SocketAddr| {
        name.clone().unwrap_or_else(|| address.to_string())
    };
    Ok(NodeInfo {
        name,
        peer: advertised(&options.listen.advertise_peer, listeners.peer_address()),
        client: advertised(&options.listen.advertise_client, listeners.clients.address()),
        zone: Zone(options.node.zone.as_str().into()),
        capacity: capacity(options.node.capacity)?,
    })
}

fn random_64() -> Result<u64, StartError> {
    random::u64().map_err(system("random bytes"))
}

fn random_128() -> Result<u128, StartError> {
    random::u128().map_err(system("random bytes"))
}
