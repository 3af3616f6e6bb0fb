//! How nodes form and manage a cluster, as a pure core without clock, files, sockets or threads. It knows nothing about requests,
//! engines or workers. The crate `node` runs it on a node's first worker.
//!
//! | module | decides |
//! | --- | --- |
//! | [`control`] | which nodes and shards the cluster has, and who holds what |
//! | `gossip` | which nodes run |
//! | `health` | which nodes are slow |
//! | `contact`, `conditions` | how this node reaches the others, and what operators are told about them |
//! | `room` | whether a node has room for another replica |

mod conditions;
mod contact;
pub mod control;
mod gossip;
mod health;
mod room;

pub use conditions::Conditions;
pub use contact::Contact;
pub use gossip::{Distances, GOSSIP_ROUND, GossipStats, Gossiper, RoundTrips};
pub use health::{Health, Meter, Monitor, SlowNodes, Vitals};
pub use room::{NodeRoom, Supply};
