//! Drivers for the protocols of the servers under test. A driver sends one request and checks the complete response.

pub(crate) mod channel;
mod client;
mod connect;
pub(crate) mod endpoint;
pub(crate) mod etcd;
mod grpc;
mod http;
mod resp;
mod routed;
mod wire;

pub(crate) use client::{Client, Failure, Servers};
pub(crate) use connect::{AnyClient, connect};
pub(crate) use http::fetch;
pub(crate) use ringfort_client::Endpoint;
