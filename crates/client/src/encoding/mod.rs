//! How requests and responses are represented in HTTP, JSON, protobuf and pipes. Nothing here sends or waits.
//!
//! A request is encoded into a [`Call`](call::Call), and a result is decoded from an [`Answer`](answer::Answer). [`wire`] has what all routes
//! share, such as encoded keys and problem documents. Each of the other `*_wire` modules covers one kind of call.

pub(crate) mod answer;
pub(crate) mod batch_wire;
pub(crate) mod call;
pub(crate) mod list_wire;
pub(crate) mod listing;
mod pipe_wire;
pub(crate) mod protobuf;
pub(crate) mod single_wire;
pub(crate) mod trace;
pub(crate) mod wire;
pub(crate) mod write_wire;
