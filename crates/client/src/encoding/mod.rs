//! The representation of requests and responses.

pub(crate) mod batch_wire;
pub(crate) mod call;
pub(crate) mod protobuf;
pub(crate) mod trace;
pub(crate) mod wire;
pub(crate) mod write_wire;
