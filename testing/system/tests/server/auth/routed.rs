//! A secured node with a router. Clients and peers have different authorities.

use anyhow::Result;
use ringfort_testkit::certificates::{Authority, CertificateFiles};
use ringfort_testkit::http::HttpClient;
use ringfort_testkit::tls::ClientTls;
use ringfort_testkit::{Router, Server, ServerOptions};

use super::support::Setup;

pub(crate) struct Routed {
    pub(crate) node: Server,
    pub(crate) setup: Setup,
    pub(super) clients: Authority,
    pub(super) peers: Authority,
    /// The certificate of the router `r1`.
    pub(super) own: CertificateFiles,
    pub(crate) served: CertificateFiles,
}

impl Routed {
    /// Starts the node.
    pub(crate) fn start(change: fn(ServerOptions) -> ServerOptions) -> Result<Self> {
        let (setup, clients, peers) = (Setup::new()?, Authority::new()?, Authority::new()?);
        let (served, own) = (clients.sign_server()?, peers.sign_router("r1")?);
        std::fs::write(setup.file("crl"), peers.revocation_list(&[])?)?;
        let options = served
            .serve_clients(setup.apply(ServerOptions::new()))
            .client_tls(&ClientTls::new(&served.ca, None)?)
            .set("node.id", "a")
            .set("security.peer_crl", &setup.file("crl").to_string_lossy());
        let node = change(peers.sign_node("a")?.apply(options)).start()?;
        Ok(Self { node, setup, clients, peers, own, served })
    }

    /// Starts a router without waiting. It has no certificate of the peer CA, unless `change` adds one.
    pub(super) fn spawn(
        &self,
        change: impl FnOnce(ServerOptions) -> ServerOptions,
    ) -> Result<Router> {
        let tls = ClientTls::new(&self.served.ca, None)?;
        let mut router = Router::prepare(&[], |options| {
            let options = self
                .served
                .serve_clients(self.setup.apply(options))
                .client_tls(&tls)
                .unset("cluster.shards")
                .set("server.workers", "2")
                .set("router.nodes", &format!("https://127.0.0.1:{}", self.node.port()));
            change(options)
        })?;
        router.spawn()?;
        Ok(router)
    }

    /// Starts the router `r1`.
    pub(crate) fn router(&self) -> Result<Router> {
        let mut router = self.spawn(|options| self.own.apply(options))?;
        router.await_ready()?;
        Ok(router)
    }

    /// A client with no other credentials than this certificate.
    pub(super) fn certified(
        &self,
        server: &Server,
        own: Option<&CertificateFiles>,
    ) -> Result<HttpClient> {
        Ok(HttpClient::new(server.port()).with_tls(&ClientTls::new(&self.served.ca, own)?))
    }
}
