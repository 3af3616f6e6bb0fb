//! The generated code of the schemas in `proto/`, which document each field.

#![allow(unreachable_pub, clippy::all, clippy::pedantic)]

include!("ringfort.gateway.v1.rs");

pub use google::rpc;
pub use ringfort::v1;

/// The messages that a pipe carries.
mod ringfort {
    pub mod v1 {
        include!("ringfort.v1.rs");
    }
}

mod google {
    pub mod rpc {
        include!("google.rpc.rs");
    }
}
