//! The executable from outside: what it prints, where, and how it ends. Against real servers where one is needed.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod auth;
mod backup;
mod certs;
mod changes;
mod cluster;
mod copying;
mod credentials;
mod deployed;
mod dev;
mod doctor;
mod guide;
mod kv;
mod library;
mod lock;
mod logs;
mod messages;
mod mirror;
mod monitoring;
mod offline;
mod pairs;
mod redis;
mod reference;
mod router;
mod secured;
mod server;
mod several;
mod support;
mod traces;
mod upgrade;
