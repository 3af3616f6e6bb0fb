//! The generated code of the schemas in `proto/`, which document each field.

/// The messages of the gRPC package `ringfort.v1`.
#[allow(clippy::all, clippy::pedantic)]
pub mod v1 {
    include!("ringfort.v1.rs");
}

/// The messages of `ringfort.gateway.v1`, which are bodies of HTTP.
#[allow(unreachable_pub, clippy::all, clippy::pedantic)]
pub(crate) mod gateway {
    include!("ringfort.gateway.v1.rs");
}

/// The schemas and their imports, as a `FileDescriptorSet`.
pub(crate) const DESCRIPTORS: &[u8] = include_bytes!("descriptors.binpb");
