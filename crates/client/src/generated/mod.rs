//! The generated code of `proto/ringfort/gateway/v1/gateway.proto`, which documents each field.

#![allow(unreachable_pub, clippy::all, clippy::pedantic)]

include!("ringfort.gateway.v1.rs");
