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

mod exporter;
mod http_client;
mod options;
mod spans;

pub use exporter::Exporter;
pub use options::{ExportOptions, OptionError, Protocol, shown_endpoint};
