//! Connects to servers of any kind.

use super::channel::{Caller, connect_channels};
use super::client::{Client, Failure, Servers};
use super::etcd::EtcdClient;
use super::grpc::GrpcClient;
use super::http::HttpCodec;
use super::resp::RespCodec;
use super::routed::RoutedClient;
use super::wire::WireClient;
use crate::arguments::{Arguments, Protocol, TargetKind};
use crate::workload::{Operation, Values};

/// A client for any kind of server.
pub(crate) enum AnyClient {
    Http(WireClient<HttpCodec>),
    Routed(RoutedClient),
    Redis(WireClient<RespCodec>),
    Etcd(EtcdClient),
    Grpc(GrpcClient),
}

/// Connects the given number of clients, spread over the endpoints.
///
/// # Errors
/// An endpoint cannot be reached.
pub(crate) async fn connect(
    arguments: &Arguments,
    servers: &Servers,
    count: usize,
) -> anyhow::Result<Vec<AnyClient>> {
    let connected = connect_all(arguments, servers, count).await;
    connected.map_err(|failure| {
        let listed = arguments.endpoints.join(", ");
        anyhow::anyhow!("cannot connect to {listed}: {}", failure.detail)
    })
}

async fn connect_all(
    arguments: &Arguments,
    servers: &Servers,
    count: usize,
) -> Result<Vec<AnyClient>, Failure> {
    let (timeout, allow_absent) = (arguments.timeout, arguments.allow_absent);
    let Servers { endpoints, security } = servers;
    let mut clients = Vec::with_capacity(count);
    match arguments.target {
        TargetKind::Ringfort if arguments.protocol == Protocol::Grpc => {
            let channels = connect_channels(endpoints, endpoints.len().min(count), timeout).await?;
            for channel in channels.iter().cycle().take(count) {
                let caller = Caller::new(channel.clone(), timeout, security.credentials.as_ref())?;
                clients.push(AnyClient::Grpc(GrpcClient { caller, allow_absent }));
            }
        }
        TargetKind::Ringfort if arguments.route || arguments.protocol == Protocol::Client => {
            let client = RoutedClient::new(servers, arguments)?;
            clients.resize_with(count, || AnyClient::Routed(client.clone()));
        }
        TargetKind::Ringfort => {
            for endpoint in endpoints.iter().cycle().take(count) {
                let codec = HttpCodec::new(endpoint, security.credentials.as_ref());
                let client = WireClient::new(codec, endpoint.clone(), timeout, allow_absent);
                clients.push(AnyClient::Http(client.with_tls(security.tls.clone())));
            }
        }
        TargetKind::Redis => {
            for endpoint in endpoints.iter().cycle().take(count) {
                let client = WireClient::new(RespCodec, endpoint.clone(), timeout, allow_absent);
                clients.push(AnyClient::Redis(client));
            }
        }
        TargetKind::Etcd => {
            let channels = arguments.etcd_channels.min(count);
            let channels = connect_channels(endpoints, channels, timeout).await?;
            for channel in channels.iter().cycle().take(count) {
                let client =
                    EtcdClient::new(Caller::new(channel.clone(), timeout, None)?, allow_absent);
                clients.push(AnyClient::Etcd(client));
            }
        }
    }
    for client in &mut clients {
        client.prepare().await?;
    }
    Ok(clients)
}

impl Client for AnyClient {
    async fn prepare(&mut self) -> Result<(), Failure> {
        match self {
            Self::Http(client) => client.prepare().await,
            Self::Routed(client) => client.prepare().await,
            Self::Redis(client) => client.prepare().await,
            Self::Etcd(client) => client.prepare().await,
            Self::Grpc(client) => client.prepare().await,
        }
    }

    async fn exchange(&mut self, operation: &Operation, values: &Values) -> Result<(), Failure> {
        match self {
            Self::Http(client) => client.exchange(operation, values).await,
            Self::Routed(client) => client.exchange(operation, values).await,
            Self::Redis(client) => client.exchange(operation, values).await,
            Self::Etcd(client) => client.exchange(operation, values).await,
            Self::Grpc(client) => client.exchange(operation, values).await,
        }
    }
}
