//! The thread that exports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::{Duration, Instant};

use opentelemetry::KeyValue;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkError;
use opentelemetry_sdk::resource::EnvResourceDetector;
use opentelemetry_sdk::trace::{SpanData, SpanExporter as _};
use ringfort_api::diagnostics::{TraceQueue, TracedRequest};

use crate::http_client::HttpClient;
use crate::options::{ExportOptions, OptionError, shown_endpoint};
use crate::rejections::{Rejection, Rejections};
use crate::spans;
use crate::transport::Transport;

/// A request waits at most this long for others to be exported with.
const BATCH_DELAY: Duration = Duration::from_millis(500);
/// After a failure, an export without spans finds out when the collector is back.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// A stop waits at most this long for the last exports.
const FLUSH_MAX: Duration = Duration::from_secs(2);

/// A running exporter.
pub struct Exporter {
    queue: Arc<TraceQueue>,
    /// Disconnected when the thread has ended.
    running: Receiver<()>,
}

impl Exporter {
    /// Starts to export what arrives in its queue. The collector need not be there. Not for use within an asynchronous runtime.
    ///
    /// # Errors
    /// An option cannot be used, or the system refused a thread.
    pub fn start(options: ExportOptions) -> Result<Self, OptionError> {
        let refused = |error| {
            OptionError::new(
                "tracing.endpoint",
                format_args!("the exporter cannot be started: {error}"),
            )
        };
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(refused)?;
        let transport = runtime.block_on(async { Transport::new(&options) })?;
        let (queue, (is_running, running)) = (Arc::<TraceQueue>::default(), sync_channel(0));
        let thread = Thread {
            options,
            transport,
            queue: Arc::clone(&queue),
            rejections: Rejections::new(),
            failed: None,
            has_remark: false,
            has_warned: false,
        };
        let work = move || {
            runtime.block_on(thread.run());
            drop(is_running);
            runtime.shutdown_background();
        };
        std::thread::Builder::new().name("traces".into()).spawn(work).map_err(refused)?;
        Ok(Self { queue, running })
    }

    #[must_use]
    pub fn queue(&self) -> Arc<TraceQueue> {
        Arc::clone(&self.queue)
    }

    /// Exports what waits, as far as that is possible within two seconds.
    pub fn stop(self) {
        self.queue.close();
        if self.running.recv_timeout(FLUSH_MAX) == Err(RecvTimeoutError::Timeout) {
            tracing::warn!(
                event = "traces_lost",
                "the collector did not take the last traces in time"
            );
        }
    }
}

struct Thread {
    options: ExportOptions,
    transport: Transport,
    queue: Arc<TraceQueue>,
    rejections: Rejections,
    /// When the last export has failed, if it has.
    failed: Option<Instant>,
    /// The collector has accepted the last spans, but has sent a warning with them.
    has_remark: bool,
    has_warned: bool,
}

impl Drop for Thread {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.queue.handle_export(
                0,
                Err("traces are lost, because their exporter has panicked: restart the process"
                    .into()),
            );
        }
    }
}

impl Thread {
    async fn run(mut self) {
        loop {
            // Meanwhile the runtime serves the connection, and notices if the collector closes it.
            let queue = Arc::clone(&self.queue);
            let taken = tokio::task::spawn_blocking(move || queue.take(BATCH_DELAY)).await;
            let Ok(Some(batch)) = taken else { return };
            self.export(&batch).await;
        }
    }

    /// Exports a batch, which may be empty, and logs when traces begin or cease to be lost.
    async fn export(&mut self, batch: &[TracedRequest]) {
        if !batch.is_empty() || self.failed.is_some_and(|at| at.elapsed() >= PROBE_INTERVAL) {
            // The library's timeout leaves out connecting, and the handshake of TLS.
            let rejections = self.rejections.clone();
            let sending = tokio::time::timeout(self.options.timeout * 2, self.send(batch));
            let (sent, rejection) = rejections.observe(sending).await;
            let mut result = sent
                .unwrap_or(Err(OTelSdkError::InternalFailure("no answer in time".into())))
                .map_err(|error| self.explain(error));
            self.failed = result.is_err().then(Instant::now);
            if result.is_err() {
                // The connection may be dead without a sign, and the certificates may have been renewed.
                match Transport::new(&self.options) {
                    Ok(transport) => self.transport = transport,
                    Err(error) => {
                        result =
                            Err(self.explain(OTelSdkError::InternalFailure(error.to_string())));
                    }
                }
            }
            match result {
                Ok(spans) => self.handle_answer(batch.len(), spans, &rejection),
                Err(warning) => self.queue.handle_export(batch.len(), Err(warning)),
            }
        }
        let warning = self.queue.status().warning;
        match (&warning, self.has_warned) {
            (Some(warning), false) => tracing::warn!(event = "traces_lost", "{warning}"),
            (None, true) => {
                tracing::info!(event = "traces_back", "traces are no longer lost");
            }
            _ => {}
        }
        self.has_warned = warning.is_some();
    }

    /// Counts a batch that the collector has answered, and logs the first of a series of warnings that cost no spans.
    fn handle_answer(&mut self, requests: usize, spans: usize, rejection: &Rejection) {
        let rejected = rejection.spans.min(spans as u64);
        let endpoint = shown_endpoint(&self.options.endpoint);
        let reason = rejection.reason.replace(&self.options.endpoint, &endpoint);
        let has_remark = rejected == 0 && !reason.is_empty();
        if has_remark && !self.has_remark {
            tracing::warn!("the collector at {endpoint} accepts traces, but warns: {reason}");
        }
        self.has_remark = has_remark;
        if rejected == 0 {
            return self.queue.handle_export(requests, Ok(()));
        }
        // The collector does not say which spans it has rejected, so the same share of the requests counts as lost.
        let lost = (requests as u64 * rejected).div_ceil(spans as u64);
        let reason = if reason.is_empty() { "it gives no reason" } else { reason.as_str() };
        let warning = format!(
            "traces are lost, because the collector at {endpoint} has rejected {rejected} of {spans} spans ({reason}): check the collector's limits and its log, or lower tracing.sample"
        );
        self.queue.handle_export(requests - usize::try_from(lost).unwrap_or(requests), Ok(()));
        self.queue.handle_rejection(lost, rejected, warning);
    }

    /// Returns the number of spans sent. The library has one resource for each export, so each node's spans are one.
    async fn send(&mut self, batch: &[TracedRequest]) -> Result<usize, OTelSdkError> {
        let mut by_node: BTreeMap<(bool, &str), Vec<SpanData>> = BTreeMap::new();
        for request in batch {
            for (node, span) in spans::of(request) {
                by_node.entry((node != request.record.node, node)).or_default().push(span);
            }
        }
        if batch.is_empty() {
            return self.transport.library.export(Vec::new()).await.map(|()| 0);
        }
        let count = by_node.values().map(Vec::len).sum();
        for ((is_other, node), spans) in by_node {
            self.transport.library.set_resource(&self.resource(node, is_other));
            self.transport.library.export(spans).await?;
        }
        Ok(count)
    }

    /// The attributes from `OTEL_RESOURCE_ATTRIBUTES` describe this process. Of them, another node gets only those of the whole service.
    fn resource(&self, node: &str, is_other: bool) -> Resource {
        let options = &self.options;
        let given =
            Resource::builder_empty().with_detector(Box::new(EnvResourceDetector::new())).build();
        let is_shared = |key: &str| key == "service.namespace" || key.starts_with("deployment.");
        let given = given.iter().filter(|(key, _)| !is_other || is_shared(key.as_str()));
        let instance = options.instance.as_deref().filter(|_| !is_other).unwrap_or(node);
        Resource::builder_empty()
            .with_attribute(KeyValue::new("service.instance.id", instance.to_owned()))
            .with_attributes(
                (!is_other).then(|| KeyValue::new("service.version", options.version.clone())),
            )
            .with_attributes(given.filter_map(|(key, value)| {
                Some(KeyValue::new(key.clone(), decoded(&value.as_str())?))
            }))
            .with_service_name(options.service.clone())
            .build()
    }

    fn explain(&self, error: OTelSdkError) -> String {
        let cause =
            self.transport.over_http.as_ref().and_then(HttpClient::last_error).unwrap_or_else(
                || match error {
                    OTelSdkError::InternalFailure(cause) => cause,
                    other => other.to_string(),
                },
            );
        let endpoint = shown_endpoint(&self.options.endpoint);
        let cause = without_layers(&cause.replace(&self.options.endpoint, &endpoint));
        format!(
            "traces are lost, because the collector at {endpoint} does not accept them ({cause:.300}): start the collector, or correct tracing.endpoint, tracing.protocol or the credentials in OTEL_EXPORTER_OTLP_HEADERS"
        )
    }
}

/// Shortens an error for people. The libraries offer only a text, to which each of their layers has added its own name.
fn without_layers(error: &str) -> String {
    const LAYERS: [&str; 4] = ["Unavailable", "transport error", "tcp connect error", "io"];
    let error = error.split_once(" failed with gRPC code: ").map_or(error, |(_, rest)| rest);
    let mut parts: Vec<_> = error.split(": ").filter(|part| !LAYERS.contains(part)).collect();
    parts.dedup();
    if parts.is_empty() { error.to_owned() } else { parts.join(": ") }
}

/// The library leaves values of `OTEL_RESOURCE_ATTRIBUTES` percent-encoded. `None`: the value is not UTF-8.
fn decoded(value: &str) -> Option<String> {
    Some(percent_encoding::percent_decode_str(value).decode_utf8().ok()?.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_keeps_only_its_cause() {
        let grpc = |rest| format!("TonicTracesClient export failed with gRPC code: {rest}");
        let refused = "Unavailable: transport error: tcp connect error: tcp connect error: refused";
        assert_eq!(without_layers(&grpc(refused)), "refused");
        assert_eq!(without_layers(&grpc("Unauthenticated")), "Unauthenticated");
        assert_eq!(without_layers(&grpc("Unavailable")), "Unavailable");
        assert_eq!(without_layers("io: bad certificate: expired"), "bad certificate: expired");
    }
}
