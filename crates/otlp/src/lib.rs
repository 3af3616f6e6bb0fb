//! Exports requests as OpenTelemetry traces, on a thread of its own.
//!
//! ```text
//!   TraceQueue ──▶ spans, by the node on which they ran ──▶ opentelemetry-otlp ──▶ gRPC or HTTP ──▶ collector
//! ```
//!
//! The process that took a request exports all of its spans, also those of the node that it forwarded the request to. So a request that
//! turns out to be slow has a whole trace, although no other node knew that it would be wanted.
//!
//! Sources: RFD 24.
//!
//! # The path of a trace
//!
//! Every request collects the times of its stages. A request gets a record only if it is sampled, is slow or has failed
//! (`docs/rfd/0024-traces-and-diagnostics.md`). Paths are relative to `crates/`.
//!
//! | step | file | function |
//! | --- | --- | --- |
//! | 1. Note when a proposal is durable and committed, and the attempts of a forwarded request | `replica/src/replica/proposals/mod.rs`, `node/src/worker/peers/forwarding.rs` | `Proposals::note_milestones`, `Forwarding::stages` |
//! | 2. When the request ends, log it, remember it for diagnostics, and queue it for export | `api/src/recording.rs` | `Recording::finish` |
//! | 3. Build the request's spans and export them, on a thread of their own | `otlp/src/exporter.rs` | `Thread::export` |

mod exporter;
mod http_client;
mod options;
mod rejections;
mod spans;
mod transport;

pub use exporter::Exporter;
pub use options::{ExportOptions, OptionError, Protocol, shown_endpoint};
