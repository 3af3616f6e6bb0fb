//! The protocol that forms a cluster, once. A set of seeds never forms two clusters.
//!
//! ```text
//!            all seeds responded, lowest id, enough nodes           all founders granted
//!   Waiting ─────────────────────────────────────────▶ Proposing ───────────────────────▶ Formed
//!      │   ▲                                            │  ▲ repeated until decided         ▲
//!      │   └──── the proposer gave it up ───────────┐   │  └──── nodes come and go          │
//!      │                                            │   │ a proposer with a lower id asks   │
//!      └── a proposer asks ─────────────────────▶ Granted ◀┘ ── the decision names this node ┘
//! ```
//!
//! Nodes without a cluster contact the addresses of their seeds periodically. One node, the *proposer*, makes a
//! [`FormationRecord`] and asks every node in it for a *grant*. When all of them have granted it, the proposer makes
//! the record durable. That is the decision, and only the proposer makes it. The other founders learn of it from the
//! proposer or from each other.
//!
//! The proposer is the seed with the lowest node id, according to the seeds in its own configuration, or the node that
//! received `init` from an operator. With `bootstrap_expect = 0` and without `init`, a node proposes nothing.
//!
//! # Invariants
//!
//! - **All seeds are founders.** A record contains the node that last responded at each seed of the proposer.
//! - **Proven identity.** A request or response counts for the node that its connection belongs to. With TLS, the
//!   certificate proves which node that is.
//! - **One grant at a time.** A node grants one formation at a time, including its own, and announces the grant when it
//!   is durable. It withdraws the grant only if the proposer itself says that it has given up, in response to a request
//!   that was sent after the grant became durable. Two formations that share a founder are therefore never both
//!   decided.
//! - **One proposer remains.** A proposer gives up its formation, durably, before it grants another one, and does so only
//!   for a proposer with a lower id. It never resumes a formation: each has its own cluster id.
//! - **Decisions are final.** A decided record never changes. A node is a founder if the record names its id *and* its
//!   incarnation.
//! - **No second cluster.** A node that knows of a cluster forms no other, and asks to join it.
//! - **Old directories.** A node joins only if it has no durable grant, and if the cluster knows of no voter on it. A copy of
//!   a data directory from before the node was a member can therefore not vote again.
//! - **Copied data directories.** A node that finds another process with its own name forms nothing.
//! - **Ambiguous ids.** If two incarnations use one node id, a disk was wiped or two nodes have the same id. Such an id is
//!   never part of a record, and neither node is accepted as the founder with that id.
//!
//! # Limits
//!
//! Grants protect as long as the disks that store them exist. If all seeds are wiped, they form a new cluster.
//!
//! "Seed" means a static seed here: the address of one node. Names in DNS only help to find nodes ([`discovery`]).

mod contacts;
mod discovery;
mod joining;
mod message;
mod proposer;
mod requests;
mod responses;
mod search;
mod warnings;

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use ringfort_types::{BootId, ClusterId, Monotonic, NodeId, NodeNumber};

use super::formation_record::{FormationRecord, NodeInfo, NodeName};
use super::random::Random;
use super::settings::ClusterSettings;
use contacts::Contacts;
use discovery::Discovery;

pub use contacts::RequestId;
pub use discovery::{RESOLVED_MAX, Resolution, is_dns_seed};
pub use message::{
    Admission, FormationRequest, FormationResponse, Grant, Introduction, JoinRequest, KNOWN_MAX,
    Refusal, RefusalCode, RequestKind, ResponseKind,
};

/// The configuration of a node, as far as the formation needs it.
#[derive(Clone, Debug)]
pub struct FormationConfig {
    pub me: NodeInfo,
    /// Identifies this process.
    pub boot: BootId,
    /// The static seeds, as `host:port`, and the seeds in DNS ([`is_dns_seed`]). They may include this node.
    pub seeds: Vec<String>,
    /// How many nodes form a cluster. 0: this node proposes none without `init`.
    pub bootstrap_expect: u32,
    /// The id of the dead node whose place this node takes if it joins a cluster.
    pub replaces: Option<NodeId>,
    /// The settings of the cluster, if this node proposes it.
    pub settings: ClusterSettings,
    /// Random bits, new at each start.
    pub seed: u128,
}

/// The durable state of the formation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FormationState {
    /// The formation that the node has granted.
    pub grant: Option<Grant>,
    /// The record of the node's cluster.
    pub formed: Option<FormationRecord>,
    /// The node's number, if it joined the cluster later. `None`: the record names it as a founder, or there is no cluster.
    pub joined: Option<NodeNumber>,
}

impl FormationState {
    /// The number of the node in its cluster.
    #[must_use]
    pub fn number(&self, name: &NodeName) -> Option<NodeNumber> {
        self.joined.or_else(|| self.formed.as_ref()?.number_of(name))
    }
}

/// Identifies an incoming request, so that the host knows where to send the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct IncomingId(pub u64);

/// What the host must do, in this order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FormationEffect {
    /// Send a request, then call [`Formation::handle_response`] once, whether or not there is a response. At most one
    /// request per address is open.
    SendRequest {
        /// Identifies the request.
        id: RequestId,
        /// The address, as `host:port`.
        address: String,
        request: FormationRequest,
    },
    /// Resolve a seed in DNS, then call [`Formation::handle_resolved`] once.
    Resolve {
        /// The seed, as in the configuration.
        seed: String,
    },
    /// Send the response to an incoming request.
    SendResponse { to: IncomingId, response: FormationResponse },
    /// Ask the cluster to admit a node, then call [`Formation::handle_admission`].
    Admit {
        /// The request of the node.
        to: IncomingId,
        node: NodeInfo,
        /// What the joining node asks for.
        request: JoinRequest,
    },
    /// Write this content to `catalog.bin`. It must be durable before the state that follows.
    SaveCatalog(Bytes),
    /// Make this state durable, then call [`Formation::handle_durable`].
    Persist(FormationState),
    /// The cluster is formed, and this node is a member. Emitted once per start, when the record is durable.
    Decided(FormationRecord),
    /// A node of this cluster was found. Its address may differ from the catalog's record.
    Discovered {
        /// The node, with its current addresses.
        node: NodeInfo,
        /// Identifies the node's process.
        boot: BootId,
    },
    /// A warning for the operator. Each warning is emitted once, or when it applies again.
    Warning(String),
    /// Tell the operator about an ordinary step.
    Notice(String),
}

/// Why `init` was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InitError {
    /// The node already has a cluster.
    #[error("this node already belongs to cluster {0}")]
    Formed(ClusterId),
    /// The node knows of another cluster.
    #[error("a cluster already exists: {0}")]
    OtherCluster(String),
    /// The node has granted the formation of another proposer.
    #[error("this node has agreed to form a cluster with node {proposer} at {peer}")]
    Granted {
        proposer: NodeId,
        /// The proposer's address.
        peer: String,
    },
}

/// The formation protocol on one node.
#[derive(Clone, Debug)]
pub struct Formation {
    config: FormationConfig,
    /// The durable state.
    state: FormationState,
    /// A state that is being made durable. Until then, no message depends on it and no other state follows.
    persisting: Option<Persisting>,
    contacts: Contacts,
    discovery: Discovery,
    /// The nodes that granted this node's own formation.
    granted: BTreeSet<NodeName>,
    /// The founders that know of the decision.
    informed: BTreeSet<NodeName>,
    /// The latest request at the time when the grant became durable.
    last_before_grant: RequestId,
    /// An operator requested a cluster.
    is_init_requested: bool,
    /// Describes a known cluster that does not contain this node.
    other_cluster: Option<String>,
    /// Why that cluster last refused to admit this node.
    refusal: Option<String>,
    /// When the current state began. `None` before the first input.
    since: Option<Monotonic>,
    now: Monotonic,
    random: Random,
    warned: BTreeSet<String>,
    effects: VecDeque<FormationEffect>,
}

#[derive(Clone, Debug)]
struct Persisting {
    state: FormationState,
    /// The request to respond to when the state is durable.
    respond_to: Option<IncomingId>,
}

impl Formation {
    /// Starts the protocol with the durable state.
    #[must_use]
    pub fn new(config: FormationConfig, state: FormationState) -> Self {
        let mut contacts = Contacts::default();
        for seed in config.seeds.iter().filter(|seed| !is_dns_seed(seed)) {
            contacts.add_seed(seed);
        }
        if let Some(grant) = &state.grant {
            contacts.add(&grant.peer, Monotonic::default());
        }
        let effects = state.formed.clone().map(FormationEffect::Decided).into_iter().collect();
        let random = Random::new(config.seed);
        Self {
            discovery: Discovery::new(&config.seeds),
            config,
            state,
            persisting: None,
            contacts,
            granted: BTreeSet::new(),
            informed: BTreeSet::new(),
            last_before_grant: RequestId::default(),
            is_init_requested: false,
            other_cluster: None,
            refusal: None,
            since: None,
            now: Monotonic::default(),
            random,
            warned: BTreeSet::new(),
            effects,
        }
    }

    /// Handles the passing of time. The next call is due at [`Formation::next_tick`].
    pub fn handle_tick(&mut self, now: Monotonic) {
        self.start(now);
        self.discover(now);
        self.advance();
        self.warn_of_delays(now);
        self.send_due_requests(now);
    }

    /// Handles `init`: an operator wants this node to propose a cluster. The cluster is formed when every seed has
    /// responded. The request is lost if the node restarts before that.
    ///
    /// # Errors
    /// A cluster already exists, or this node has granted another formation. Nothing has changed.
    pub fn handle_init(&mut self, now: Monotonic) -> Result<(), InitError> {
        if let Some(formed) = &self.state.formed {
            return Err(InitError::Formed(formed.cluster_id));
        }
        if let Some(cluster) = &self.other_cluster {
            return Err(InitError::OtherCluster(cluster.clone()));
        }
        let latest = self.persisting.as_ref().map_or(&self.state, |persisting| &persisting.state);
        if let Some(formed) = &latest.formed {
            return Err(InitError::Formed(formed.cluster_id));
        }
        if let Some(grant) = latest.grant.as_ref().filter(|grant| !self.is_own(grant)) {
            let (proposer, peer) = (grant.proposer.id.clone(), grant.peer.clone());
            return Err(InitError::Granted { proposer, peer });
        }
        self.is_init_requested = true;
        self.discovery.handle_init(now);
        self.handle_tick(now);
        Ok(())
    }

    /// Handles the completion of [`FormationEffect::Persist`].
    ///
    /// # Panics
    /// No state was being made durable. This is a bug of the host.
    pub fn handle_durable(&mut self, now: Monotonic) {
        let persisting = self.persisting.take().expect("a state was being made durable");
        self.now = now;
        if persisting.state.grant != self.state.grant {
            self.last_before_grant = self.contacts.last_request();
            self.granted.clear();
            self.is_init_requested = false;
        }
        self.state = persisting.state;
        self.since = Some(now);
        self.contacts.start(now);
        if let Some(grant) = &self.state.grant {
            self.contacts.add(&grant.peer, now);
        }
        if let Some(to) = persisting.respond_to {
            let kind = self.response_when_durable();
            self.respond(to, kind);
        }
        if let Some(record) = self.state.formed.clone() {
            // A node that joins has no say in the settings, and most of its own are defaults.
            let is_founder = self.state.joined.is_none();
            for warning in record.settings.warnings(&self.config.settings) {
                if is_founder {
                    self.warn(warning);
                }
            }
            self.effects.push_back(FormationEffect::Decided(record));
        }
        self.contacts.contact_all(now);
        self.handle_tick(now);
    }

    /// Returns the next effect.
    pub fn poll_effect(&mut self) -> Option<FormationEffect> {
        self.effects.pop_front()
    }

    /// Returns when [`Self::handle_tick`] is due.
    #[must_use]
    pub fn next_tick(&self) -> Option<Monotonic> {
        // While no cluster exists, known nodes expire and delays are reported.
        let forming = self.state.formed.is_none().then(|| self.now + Duration::from_secs(1));
        self.contacts.next_at().into_iter().chain(forming).chain(self.discovery.next_at()).min()
    }

    /// The cluster that this node belongs to.
    #[must_use]
    pub fn formed(&self) -> Option<&FormationRecord> {
        self.state.formed.as_ref()
    }

    fn me(&self) -> &NodeName {
        &self.config.me.name
    }

    /// Whether this node is the proposer of a formation.
    fn is_own(&self, grant: &Grant) -> bool {
        grant.proposer == *self.me()
    }

    /// The formation that this node proposes.
    fn own_formation(&self) -> Option<&Grant> {
        self.state.grant.as_ref().filter(|grant| self.is_own(grant))
    }

    fn introduction(&self) -> Introduction {
        Introduction {
            node: self.config.me.clone(),
            boot: self.config.boot,
            grant: self.state.grant.clone(),
            cluster_id: self.state.formed.as_ref().map(|formed| formed.cluster_id),
            known: match self.state.formed {
                Some(_) => self.discovery.connected_addresses(self.now),
                None => self.contacts.known_addresses(self.now),
            },
        }
    }

    fn start(&mut self, now: Monotonic) {
        self.now = now;
        if self.since.is_none() {
            self.since = Some(now);
            self.contacts.start(now);
        }
    }

    fn persist(&mut self, state: FormationState, respond_to: Option<IncomingId>) {
        assert!(self.persisting.is_none(), "one state at a time");
        assert!(self.state.formed.is_none(), "a cluster is formed once");
        self.effects.push_back(FormationEffect::Persist(state.clone()));
        self.persisting = Some(Persisting { state, respond_to });
    }

    fn send_due_requests(&mut self, now: Monotonic) {
        for address in self.contacts.due(now) {
            let Some(kind) = self.request_for(&address) else {
                self.contacts.suspend(&address);
                continue;
            };
            let request = FormationRequest { from: self.introduction(), kind };
            let id = self.contacts.begin_request(&address);
            self.effects.push_back(FormationEffect::SendRequest { id, address, request });
        }
    }
}
