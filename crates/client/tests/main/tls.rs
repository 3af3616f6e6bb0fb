//! Tests of `https` endpoints.

use std::sync::Arc;

use rcgen::{BasicConstraints, Certificate, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use ringfort_client::{
    Client, Credentials, Endpoint, Error, Options, Protocol, PutOptions, Security, Tls,
};
use ringfort_types::{Key, Outcome};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use tokio::io::AsyncWriteExt;

use crate::fake::{Act, Fake};
use crate::routes::map;

const WRITTEN: Act = Act::Answer(200, "", r#"{"version":17}"#);
const HOST: &str = "127.0.0.1";

struct Authority(CertifiedIssuer<'static, KeyPair>);
type Leaf = (Certificate, KeyPair);

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    fn leaf(&self, name: &str, last_year: i32) -> Leaf {
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.not_after = rcgen::date_time_ymd(last_year, 1, 1);
        let key = KeyPair::generate().unwrap();
        (params.signed_by(&key, &self.0).unwrap(), key)
    }

    /// A server that requires client certificates of this authority.
    async fn server(&self, (certificate, key): Leaf, acts: Vec<Act>) -> Fake {
        let mut roots = RootCertStore::empty();
        roots.add(self.0.der().clone()).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let verifier =
            WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider));
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(verifier.build().unwrap())
            .with_single_cert(vec![certificate.der().clone()], key.into());
        Fake::start_with(acts, Some(Arc::new(config.unwrap()).into())).await
    }

    fn valid(&self) -> Leaf {
        self.leaf(HOST, 3000)
    }

    /// Settings that trust this authority.
    fn tls(&self, (certificate, key): Leaf) -> Result<Tls, Error> {
        let dir = tempfile::tempdir().unwrap();
        let (ca, own) = (dir.path().join("ca"), dir.path().join("own"));
        std::fs::write(&ca, self.0.pem()).unwrap();
        std::fs::write(&own, certificate.pem() + &key.serialize_pem()).unwrap();
        Tls::from_files(Some(&ca), Some((&own, &own)))
    }

    /// Writes a key with a routing client that trusts this authority.
    async fn put(&self, endpoints: &[Endpoint], leaf: Leaf) -> Result<(), Error> {
        let tls = self.tls(leaf)?;
        let security = Security::default().with_tls(tls).with_credentials(Credentials::token("t")?);
        let client = Client::with_security(
            endpoints,
            Options { route: true, ..Options::default() },
            security,
        )?;
        client.put(&Key::new("k").unwrap(), "v".into(), &PutOptions::default()).await.map(drop)
    }
}

#[track_caller]
fn fails_at_once(result: Result<(), Error>, text: &str) {
    let error = result.unwrap_err();
    assert!(error.to_string().contains(text), "{text}: {error}");
    assert_eq!((error.attempts, error.outcome), (1, Some(Outcome::NotApplied)), "{error}");
}

#[tokio::test]
async fn a_routed_request_has_tls_and_credentials() {
    let ca = Authority::new();
    let leader = ca.server(ca.valid(), vec![WRITTEN]).await;
    let first = ca.server(ca.valid(), vec![map(&[&leader.endpoint], 0, 1)]).await;
    ca.put(std::slice::from_ref(&first.endpoint), ca.valid()).await.unwrap();
    for fake in [first, leader] {
        assert_eq!(fake.seen()[0].header("authorization"), Some("Bearer t"));
    }
}

#[tokio::test]
async fn a_node_with_a_wrong_certificate_is_passed_over() {
    let ca = Authority::new();
    let wrong = ca.server(ca.leaf("other", 3000), vec![]).await.endpoint;
    let good = ca.server(ca.valid(), vec![map(&[&wrong], 0, 1), WRITTEN]).await.endpoint;
    ca.put(&[wrong, good], ca.valid()).await.unwrap();
}

#[tokio::test]
async fn a_self_signed_server_is_accepted_if_it_is_the_given_ca() {
    let (ca, key) = (Authority::new(), KeyPair::generate().unwrap());
    let mut params = CertificateParams::new([HOST.to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let own = Authority(CertifiedIssuer::self_signed(params, key).unwrap());
    let shown = (own.0.as_ref().clone(), KeyPair::from_pem(&own.0.key().serialize_pem()).unwrap());
    let server = [ca.server(shown, vec![WRITTEN]).await.endpoint];
    fails_at_once(ca.put(&server, ca.valid()).await, "if it is self-signed, trust it as the CA");
    let security = Security::default().with_tls(own.tls(ca.valid()).unwrap());
    let client = Client::with_security(&server, Options::default(), security).unwrap();
    crate::nodes::put(&client).await.unwrap();
}

#[tokio::test]
async fn a_refused_certificate_fails_at_once_with_its_cause() {
    let (ca, other) = (Authority::new(), Authority::new());
    for (server, client, text) in [
        (other.valid(), ca.valid(), "not from a CA that this client trusts"),
        (ca.leaf("other", 3000), ca.valid(), "is not for 127.0.0.1"),
        (ca.leaf(HOST, 2000), ca.valid(), "server's certificate has expired"),
        (ca.valid(), other.valid(), "not from a CA that the server trusts"),
        (ca.valid(), ca.leaf(HOST, 2000), "client certificate has expired"),
    ] {
        fails_at_once(ca.put(&[ca.server(server, vec![]).await.endpoint], client).await, text);
    }
    let error = ca.put(&[], (ca.valid().0, ca.valid().1)).await.unwrap_err();
    assert!(error.to_string().contains("is not the key of"), "{error}");
}

#[tokio::test]
async fn the_wrong_scheme_fails_at_once() {
    let ca = Authority::new();
    let secure = ca.server(ca.valid(), vec![]).await.endpoint;
    fails_at_once(ca.put(&[secure.clone().with_tls(false)], ca.valid()).await, "use https://");
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let plain = Endpoint::from(listener.local_addr().unwrap());
    tokio::spawn(async move {
        let mut open = Vec::new();
        while let Ok((mut stream, _)) = listener.accept().await {
            stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
            open.push(stream);
        }
    });
    fails_at_once(ca.put(&[plain.clone().with_tls(true)], ca.valid()).await, "use http://");
    assert_eq!(ca.put(&[secure, plain.with_tls(false)], ca.valid()).await.unwrap_err().attempts, 0);
}

#[tokio::test]
async fn new_tls_settings_also_replace_open_connections() {
    let (ca, other) = (Authority::new(), Authority::new());
    let server = ca.server(ca.valid(), vec![WRITTEN; 3]).await;
    let security = Security::default().with_tls(ca.tls(ca.valid()).unwrap());
    let client = Client::with_security(&[server.endpoint], Options::default(), security).unwrap();
    for (tls, text) in [
        (other.tls(ca.valid()), "this client trusts"),
        (ca.tls(other.valid()), "the server trusts"),
    ] {
        crate::nodes::put(&client).await.unwrap();
        client.set_tls(tls.unwrap());
        fails_at_once(crate::nodes::put(&client).await.map(drop), text);
        client.set_tls(ca.tls(ca.valid()).unwrap());
    }
}

#[tokio::test]
async fn a_server_that_does_not_choose_http2_never_gets_its_preface() {
    let authority = Authority::new();
    let server = authority.server(authority.valid(), vec![WRITTEN; 1000]).await;
    let security = Security::default().with_tls(authority.tls(authority.valid()).unwrap());
    let builder = Client::builder(std::slice::from_ref(&server.endpoint)).security(security);
    let builder = builder.protocol(Protocol::PreferHttp2).timeout(crate::nodes::TIMEOUT);
    let client = builder.route(false).sessions(false).build().unwrap();
    for _ in 0..50 {
        crate::nodes::put(&client).await.unwrap();
    }
    assert!(server.seen().iter().all(|seen| seen.line().ends_with("HTTP/1.1")));
}
