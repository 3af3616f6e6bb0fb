//! The generated code of the schemas in `crates/proto/proto`, which document each field.

#![allow(clippy::all, clippy::pedantic)]

// The modules are nested like the packages of the schemas, because the generated code refers to the other package by a relative path.

mod packages {
    pub(super) mod cluster {
        pub mod v1 {
            include!("ringfort.cluster.v1.rs");
        }
    }

    pub(super) mod peer {
        pub mod v1 {
            include!("ringfort.peer.v1.rs");
        }
    }
}

/// The records of the catalog, and the messages that form a cluster.
pub use packages::cluster::v1 as cluster;
/// The messages between nodes.
pub use packages::peer::v1 as peer;
