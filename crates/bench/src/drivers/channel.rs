//! Unary gRPC calls on shared connections.

use std::time::Duration;

use http::uri::PathAndQuery;
use prost::Message;
use ringfort_client::Credentials;
use tonic::Request;
use tonic::client::Grpc;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Channel, Endpoint as TonicEndpoint};
use tonic_prost::ProstCodec;

use super::Endpoint;
use super::client::Failure;

/// The flow control windows. They are large enough to have no effect.
const WINDOW_BYTES: u32 = 4 << 20;

/// Opens the shared connections.
pub(crate) async fn connect_channels(
    endpoints: &[Endpoint],
    count: usize,
    timeout: Duration,
) -> Result<Vec<Channel>, Failure> {
    let mut channels = Vec::with_capacity(count);
    for endpoint in endpoints.iter().cycle().take(count) {
        let channel = TonicEndpoint::from_shared(endpoint.to_string())
            .map_err(|error| Failure::new("connection", error.to_string()))?
            .connect_timeout(timeout)
            .tcp_nodelay(true)
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .connect()
            .await
            .map_err(|error| Failure::new("connection", chain(error)))?;
        channels.push(channel);
    }
    Ok(channels)
}

/// The calls of one lane.
#[derive(Debug)]
pub(crate) struct Caller {
    grpc: Grpc<Channel>,
    timeout: Duration,
    authorization: Option<AsciiMetadataValue>,
}

impl Caller {
    pub(super) fn new(
        channel: Channel,
        timeout: Duration,
        credentials: Option<&Credentials>,
    ) -> Result<Self, Failure> {
        let authorization =
            credentials.map(|credentials| credentials.authorization().try_into()).transpose();
        let authorization =
            authorization.map_err(|error| Failure::new("unauthenticated", chain(error)))?;
        Ok(Self { grpc: Grpc::new(channel), timeout, authorization })
    }

    /// Makes a unary call.
    pub(super) async fn call<Q, A>(&mut self, path: &'static str, message: Q) -> Result<A, Failure>
    where
        Q: Message + Send + Sync + 'static,
        A: Message + Default + Send + Sync + 'static,
    {
        let path = PathAndQuery::from_static(path);
        let call = async {
            let not_ready = |error| Failure::new("connection", chain(error));
            self.grpc.ready().await.map_err(not_ready)?;
            let codec = ProstCodec::<Q, A>::default();
            let mut request = Request::new(message);
            if let Some(authorization) = &self.authorization {
                request.metadata_mut().insert("authorization", authorization.clone());
            }
            let answer = self.grpc.unary(request, path, codec).await;
            answer.map(tonic::Response::into_inner).map_err(|status| {
                let code = format!("grpc_{:?}", status.code()).to_lowercase();
                Failure::new(code, status.message())
            })
        };
        match tokio::time::timeout(self.timeout, call).await {
            Ok(result) => result,
            Err(_) => Err(Failure::new("timeout", "no response in time")),
        }
    }
}

/// Formats an error with its causes, because the text of tonic's errors is only `transport error`.
fn chain(error: impl std::error::Error + Send + Sync + 'static) -> String {
    format!("{:#}", anyhow::Error::new(error))
}
