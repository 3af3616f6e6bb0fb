//! What a process says about itself: to a client, or to another node that builds the overview of the cluster.

use bytes::Bytes;
use ringfort_status::diagnostics::DiagnosticsReport;

use super::{Diagnostics, locked};
use crate::Serving;
use crate::backend::Inquiry;
use crate::http::BuildInfo;

/// Another node gets at most this many slow requests, and as many failed ones.
pub(crate) const INQUIRED_REQUESTS: usize = 50;

impl Diagnostics {
    /// Answers another node. That one removes the keys which its caller may not read.
    pub async fn answer(
        &self,
        backend: &impl Serving,
        build: &BuildInfo,
        inquiry: Inquiry,
    ) -> Bytes {
        let document = if inquiry == Inquiry::Samples {
            serde_json::to_vec(&locked(&self.samples).view(backend.now()))
        } else {
            let mut report = self.report(backend, build).await;
            report.locks.oldest.truncate(1);
            report.requests.keep(if inquiry == Inquiry::Requests { INQUIRED_REQUESTS } else { 0 });
            serde_json::to_vec(&report)
        };
        // Maps have text or numbers as keys, so this cannot fail.
        document.unwrap_or_default().into()
    }

    /// The document with all keys, and without log and metrics.
    pub(crate) async fn report<B: Serving>(
        &self,
        backend: &B,
        build: &BuildInfo,
    ) -> DiagnosticsReport {
        let checks = backend.readiness().await;
        let failed = checks.iter().filter(|check| check.decides() && !check.ok);
        DiagnosticsReport {
            node: backend.own_name(),
            role: if backend.upstream().is_some() { "router" } else { "node" }.to_owned(),
            version: build.version.clone(),
            revision: build.revision.clone(),
            not_ready: ringfort_status::health::causes(
                failed.map(|check| (check.name, &*check.detail)),
            ),
            resources: backend.resources(),
            trace_warning: self.trace_status().and_then(|status| status.warning),
            settings: (*self.settings).clone(),
            traffic: self.traffic(backend.now()),
            requests: self.requests(backend.now()),
            locks: backend.locks().await,
            queues: backend.queues().await,
            old_passwords_idle_seconds: backend.authenticator().old_passwords_idle(),
            ..DiagnosticsReport::default()
        }
    }
}
