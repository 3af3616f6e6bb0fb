//! gRPC, with tonic as the client. Requests that tonic cannot send go through hyper's HTTP/2 client.

mod access;
mod client;
mod kv;
mod lifecycle;
mod malformed;
mod pipe;
mod raw;
mod reflection;
mod scan;
