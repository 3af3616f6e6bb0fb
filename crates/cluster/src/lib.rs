//! How nodes form and manage a cluster, as a pure core without clock, files, sockets or threads. It knows nothing about requests,
//! engines or workers. The crate `node` runs it on a node's first worker.
//!
//! | module | decides |
//! | --- | --- |
//! | [`control`] | which nodes and shards the cluster has, and who holds what |
//! | `gossip` | which nodes run |
//! | `health` | which nodes are slow or stuck |
//! | `links` | which links are bad, and which relays lead around them |
//! | `contact`, `conditions` | how this node reaches the others, and what operators are told about them |
//! | `room` | whether a node has room for another replica |
//!
//! # The path of a failure
//!
//! Gossip finds out which nodes run. It never decides which node holds which replica (`docs/rfd/0017-gossip-and-repair.md`). Paths are
//! relative to `crates/`.
//!
//! | step | file | function |
//! | --- | --- | --- |
//! | 1. Probe a node, suspect it, and declare it down | `cluster/src/gossip/detector.rs` | `Detector::handle_tick` |
//! | 2. Count how long the node is down, unless its whole zone is down. The catalog's leader marks the node as given up, so that its replicas are replaced, and clears the mark when the node returns | `cluster/src/control/repair.rs` | `Absences::record_updates` |
//! | 3. Treat the node as draining, and continue with step 3 of a membership change in [`control`] | `cluster/src/control/cluster_map.rs` | `ClusterMap::vacated` |

mod conditions;
mod contact;
pub mod control;
mod gossip;
mod health;
mod links;
mod probation;
mod room;
mod rules;
mod running_time;

pub use conditions::Conditions;
pub use contact::Contact;
pub use gossip::{Distances, GOSSIP_ROUND, GossipStats, Gossiper, Reported, RoundTrips};
pub use health::{CertificateFault, DiskWork, Health, Meter, Monitor, SlowNodes, Vitals};
pub use links::{
    BadLink, DialOutcome, Flaw, LinkFault, Links, LossyLink, Obstacle, ROUND_TRIPS_NEEDED, Relays,
    TcpCounters,
};
pub use room::{NodeRoom, Supply};
pub use rules::{Rule, Rules};
