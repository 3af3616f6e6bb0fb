//! Builds the library's exporter for the protocol that the options name.

use opentelemetry_otlp::tonic_types::transport::{Certificate, ClientTlsConfig, Identity};
use opentelemetry_otlp::{SpanExporter, WithExportConfig, WithHttpConfig, WithTonicConfig};

use crate::http_client::HttpClient;
use crate::options::{ExportOptions, Files, OptionError, Protocol};

/// The way to a collector.
pub(crate) struct Transport {
    pub(crate) library: SpanExporter,
    pub(crate) over_http: Option<HttpClient>,
}

impl Transport {
    /// Creates the library's exporter, within a runtime. It connects with its first export.
    pub(crate) fn new(options: &ExportOptions) -> Result<Self, OptionError> {
        // The library would log the content of variables that it cannot use, again for each new connection.
        let _silenced = tracing::dispatcher::set_default(&tracing::Dispatch::none());
        let (files, builder, mut over_http) = (options.files()?, SpanExporter::builder(), None);
        let built = match options.protocol {
            Protocol::Http => builder
                .with_http()
                .with_protocol(opentelemetry_otlp::Protocol::HttpBinary)
                .with_http_client(over_http.insert(HttpClient::new(options, &files)?).clone())
                .with_endpoint(&options.endpoint)
                .with_timeout(options.timeout)
                .build(),
            Protocol::Grpc => {
                let builder =
                    builder.with_tonic().with_protocol(opentelemetry_otlp::Protocol::Grpc);
                let builder =
                    builder.with_endpoint(&options.endpoint).with_timeout(options.timeout);
                if options.is_tls() { builder.with_tls_config(tls_of(files)) } else { builder }
                    .build()
            }
        };
        Ok(Self {
            library: built.map_err(|error| OptionError::new("tracing.endpoint", error))?,
            over_http,
        })
    }
}

fn tls_of(files: Files) -> ClientTlsConfig {
    let tls = match files.ca {
        Some(ca) => ClientTlsConfig::new().ca_certificate(Certificate::from_pem(ca)),
        None => ClientTlsConfig::new().with_native_roots(),
    };
    match files.identity {
        Some((cert, key)) => tls.identity(Identity::from_pem(cert, key)),
        None => tls,
    }
}
