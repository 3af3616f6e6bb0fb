//! A client for the HTTP API: typed calls to one or several endpoints, over a pool of keep-alive connections.
//!
//! Applications use a [`Store`]. It takes one URL, and strings or bytes as keys.
//!
//! Below it is the client of [`Client::builder`]. It sends each request to the leader of the key's shard, avoids nodes that fail,
//! and numbers writes in sessions, so that a retried write is applied once. An outdated shard map is harmless: a node that receives a
//! request for another node forwards it. A [`Gateway`] is the same client for programs that pass on the requests of others.
//!
//! [`Client::new`] gives a client for short-lived programs, which sends only what it is asked to. It tries its endpoints in the given order
//! and prefers the one that answered last. If an attempt fails and a retry is safe, the next endpoint follows, for two rounds or until the
//! deadline. An endpoint that does not respond gets an equal share of the remaining time. An idempotency key makes a write safe to retry.
//!
//! Clients of the builder gather concurrent calls in one pipe to each node, and speak HTTP/2. They find out by themselves which servers
//! can do so; see [`Protocol`].
//!
//! The crate `ringfort_retry` decides what is retried and whether a write may have been applied. All calls of a client share one retry
//! budget.
//!
//! # Invariants
//!
//! - **Outcomes.** Every error contains the outcome of the write ([`Error::outcome`]). It is `not_applied` only if no attempt can have been
//!   applied. After one ambiguous attempt, every later failure is `unknown`, except for responses that the write's identity ties to the
//!   first attempt (412, 422, and every refusal that names the key's version).
//! - **Sent is sent.** A request that was passed to a connection counts as sent, even if the connection fails. The exceptions are a
//!   server that refuses the TLS handshake, and one that declares over HTTP/2 or gRPC that it has not processed the request.
//! - **Deadlines.** A call ends by its deadline. The server receives a slightly earlier one, so that its response arrives in time.
//! - **The map.** No failure discards it. A map with an older epoch, or that of another cluster, never replaces it.
//! - **Connections.** A connection is reused only after its response was read completely.
//! - **No downgrade.** A client with `https` endpoints makes no connection without TLS, also not to the nodes of the map.
//!   Credentials reach another machine without TLS only if an endpoint says `http://`.
//! - **Secrets.** No password, token or private key appears in an error or in `Debug` output.
//!
//! Not included: hedged requests.

#![warn(missing_docs)]

// The layers, from the top. Each imports only from those below it.
//
//   testing     a server for the tests of applications
//   store       the interface for applications
//   builder     creates clients and gateways
//   gateway     the calls of routers
//   calls       the methods of `Client`, by topic
//   client      what calls share, and the way that each call takes
//   routing     the shard map and the health of nodes
//   execution   attempts and retries
//   encoding    requests and responses in HTTP, JSON, protobuf and pipes
//   transport   connections
//
// The other modules, such as `error`, `endpoint`, `options` and `tls`, import none of these.

mod builder;
mod calls;
mod client;
mod clock;
mod cluster;
mod encoding;
mod endpoint;
mod error;
mod execution;
mod gateway;
mod generated;
mod handshake;
mod hook;
mod last_reads;
mod options;
mod routing;
mod security;
mod sessions;
mod store;
#[cfg(target_os = "linux")]
pub mod testing;
mod tls;
mod transport;

pub use builder::Builder;
pub use calls::auth::{
    AccountChange, Confirmation, Grant, Identity, OldPassword, Receipt, Role, SigningKey, Token,
    User, UserChange, Users,
};
pub use calls::batch_error::BatchError;
pub use calls::batches::Op;
pub use calls::consumer::{Consumer, ConsumerWarning};
#[doc(hidden)]
pub use calls::consumer::{JobEnd, JobNote};
pub use calls::effect::Effect;
pub use calls::envelope::Envelope;
pub use calls::in_place::{Increment, Incremented, WriteOptions};
pub use calls::keys::{
    BatchResult, DeleteOptions, Deleted, PutOptions, Written, random_idempotency_key,
};
pub use calls::local_copy::LocalCopy;
pub use calls::lock::{Lock, LockError, LockOptions};
pub use calls::message_states::{FoundMessage, MessageCondition, MessageInGroup, RefusedMessage};
pub use calls::messages::{Claimed, Delivery, Message, MessageStream, Messages};
pub use calls::queues::{
    ConfiguredGroup, GroupMessage, GroupOptions, GroupPage, GroupStart, Trim, Trimmed,
};
pub use calls::quotas::{Quota, QuotaOptions, QuotaReceipt, Quotas};
pub use calls::range_delete::{DeletedPart, RangeDelete};
pub use calls::ranges::FolderPage;
pub use calls::scan::Scan;
pub use calls::stream_info::{GroupInfo, ListedStream, Retention, StreamInfo, StreamPage};
pub use calls::stream_reader::{StreamEvent, StreamReader};
pub use calls::transaction::Transaction;
pub use calls::txn::{Committed, Txn, TxnFault};
pub use calls::watch::{Change, Event, Watch, WatchOptions};
#[doc(hidden)]
pub use calls::watch_lines::WatchLines;
pub use client::Client;
pub use cluster::{Cluster, Readiness, Route};
pub use encoding::listing::{ListPage, ListQuery};
pub use encoding::trace::TraceContext;
pub use endpoint::{Endpoint, EndpointError};
pub use error::{ConnectError, Error, Failure, Rejection};
pub use gateway::Gateway;
pub use gateway::scan::GatewayScan;
pub use hook::CallReport;
pub use options::Options;
pub use ringfort_request::{MessageState, status};
pub use ringfort_types::{Cause, Code, Key, Outcome, Refusal, Version};
pub use routing::node_address::NodeAddress;
pub use routing::{Health, NodeHealth};
pub use security::{Credentials, Security};
#[doc(hidden)]
pub use store::Url;
pub use store::{
    Config, Entry, EntryPage, KeptKey, Listing, LockRequest, Request, Store, StoreTransaction,
    Update, kind,
};
pub use tls::Tls;
pub use transport::protocol::Protocol;
pub use transport::stream::Stream;

/// The requests and results of [`Client`] and [`Gateway`]. Nodes work with the same types, so these may gain variants and fields.
pub mod request {
    pub use ringfort_request::{
        Batch, BatchResults, ChangeOptions, ChangeOutcome, ClusterChange, ClusterSettingsChange,
        Condition, Consistency, Done, Found, Get, GetResult, Identity, Item, List, Operation,
        OperationResult, Page, SettingsUpdate, Step, Trace, Write,
    };
}

/// All that most applications need: `use ringfort_client::prelude::*`.
pub mod prelude {
    pub use ringfort_types::{Code, Outcome, Version};

    pub use crate::{Effect, Entry, Event, Store, Update, WatchOptions};
}
