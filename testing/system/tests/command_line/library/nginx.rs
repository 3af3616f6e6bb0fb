//! The client library and a router, with nginx's `proxy_pass` between them and a node.

use std::collections::BTreeSet;
use std::error::Error;
use std::net::TcpStream;
use std::process::Command;
use std::time::Instant;

use bytes::Bytes;
use ringfort_client::request::{Condition, Done, Operation};
use ringfort_client::{
    Client, Endpoint, Event, ListQuery, Protocol, PutOptions, Security, Tls, WatchOptions,
};
use ringfort_testkit::certificates::{Authority, CertificateFiles};
use ringfort_testkit::{Process, Router, Server, ServerOptions, free_ports, wait_until};
use ringfort_types::{Key, Version};

use super::{TIMEOUT, pipes, streams};

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

const PROTOBUF: &str = "application/vnd.ringfort.gateway.v1+protobuf";
const STREAM: &str = "application/vnd.ringfort.gateway.v1+stream";
const JSON: &str = "application/json";

/// A node whose only known address is that of nginx.
struct Proxied {
    nginx: Process,
    endpoint: Endpoint,
    certificate: CertificateFiles,
    _authority: Authority,
    _node: Server,
}

impl Proxied {
    /// Starts both, with these additions to nginx's `listen` and `location`, where `NODE` is the port.
    fn start(listen: &str, location: &str) -> Result<Self> {
        let is_installed = |program: &&str| Command::new(program).arg("-v").output().is_ok();
        let program = ["nginx", "/usr/sbin/nginx"]
            .into_iter()
            .find(is_installed)
            .ok_or("nginx is not installed")?;
        let (port, authority) = (free_ports(1)?[0], Authority::new()?);
        let options =
            ServerOptions::new().set("listen.advertise_client", &format!("127.0.0.1:{port}"));
        let (node, certificate) =
            (options.set("cluster.shards", "2").start()?, authority.sign_server()?);
        let (cert, key, node_port) =
            (certificate.cert.display(), certificate.key.display(), node.port());
        let location = location.replace("NODE", &node_port.to_string());
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|kind| format!("{kind}_temp_path nginx-{kind};"))
            .concat();
        let configuration = format!(
            "daemon off; master_process off; pid nginx.pid; error_log stderr; events {{}}
             http {{
                 {temporary}
                 log_format calls '$request_method $uri $server_protocol $status $content_type $sent_http_content_type';
                 access_log /dev/stdout calls;
                 server {{
                     listen 127.0.0.1:{port} {listen};
                     ssl_certificate {cert};
                     ssl_certificate_key {key};
                     location / {{ proxy_pass http://127.0.0.1:{node_port}; {location} }}
                 }}
             }}"
        );
        std::fs::write(node.home().join("nginx.conf"), configuration)?;
        let mut command = Command::new(program);
        command.arg("-p").arg(node.home()).args(["-c", "nginx.conf"]);
        let nginx = Process::start(command, &node.home().join("nginx.log"))?;
        wait_until("nginx", TIMEOUT, || Ok(TcpStream::connect(("127.0.0.1", port)).ok()))
            .map_err(|error| format!("{error}: {}", nginx.log_tail()))?;
        let endpoint = Endpoint::new("127.0.0.1", port).with_tls(listen.contains("ssl"));
        Ok(Self { nginx, endpoint, certificate, _authority: authority, _node: node })
    }

    /// The logged requests that begin with this text.
    fn calls(&self, start: &str) -> Vec<String> {
        self.nginx
            .log_text()
            .lines()
            .filter(|line| line.starts_with(start))
            .map(Into::into)
            .collect()
    }

    /// Calls through a client, at least ten times, until nginx has logged each of these lines. Returns the number of rounds.
    async fn call_until(&self, client: &Client, lines: &[String]) -> Result<usize> {
        let (begun, mut version, mut rounds) = (Instant::now(), Version::ABSENT, 0);
        while rounds < 10 || lines.iter().any(|line| self.calls(line).is_empty()) {
            assert!(begun.elapsed() < TIMEOUT, "{lines:?}: {}", self.nginx.log_tail());
            version = write_and_read(client, version).await?;
            rounds += 1;
        }
        Ok(rounds)
    }
}

/// Makes a put, a batch and a listing. A write that is repeated or lost fails a condition.
async fn write_and_read(client: &Client, version: Version) -> Result<Version> {
    let (key, value) = (Key::new(vec![255, 1])?, Bytes::from_iter(0..=255));
    let options = PutOptions { condition: Condition::version(version), ..PutOptions::default() };
    let condition = Condition::version(client.put(&key, "v".into(), &options).await?.version);
    let put = Operation::Put { key: key.clone(), value: value.clone(), ttl: None, condition };
    let Done::Put(version) = client.batch(&[put], false, None).await?.remove(0)? else {
        return Err("the result is not that of a put".into());
    };
    let items = client.list(&ListQuery::default()).await?.items;
    let items: Vec<_> =
        items.into_iter().map(|item| (item.key, item.value, item.version)).collect();
    assert_eq!(items, [(key, value, version)]);
    Ok(version)
}

#[tokio::test]
#[ignore = "needs nginx"]
async fn the_client_finds_the_protocol_of_nginx_and_sends_each_write_once() -> Result {
    for (listen, protocol) in [("", "HTTP/1.1"), ("ssl", "HTTP/1.1"), ("ssl http2", "HTTP/2.0")] {
        let proxied = Proxied::start(listen, "")?;
        let tls = Tls::from_files(Some(&proxied.certificate.ca), None)?;
        let builder = Client::builder(std::slice::from_ref(&proxied.endpoint)).timeout(TIMEOUT);
        let builder = builder.security(Security::default().with_tls(tls)).sessions(false);
        let client = builder.protocol(Protocol::PreferHttp2).build()?;
        let lines = ["POST /v1/batch", "GET /v1/kv"].map(|call| format!("{call} {protocol} 200"));
        let rounds = proxied.call_until(&client, &lines).await?;
        // The listing of the last round has been answered, so its batch is in the log.
        assert_eq!(proxied.calls("POST /v1/batch").len(), rounds, "{listen}");
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs nginx"]
async fn a_router_passes_bytes_through_nginx_or_else_json() -> Result {
    for (listen, location, protocol, format) in [
        ("", "", "HTTP/1.1", PROTOBUF),
        ("ssl http2", "", "HTTP/2.0", PROTOBUF),
        // The node then answers in JSON.
        ("", "proxy_set_header Accept */*;", "HTTP/1.1", JSON),
    ] {
        let proxied = Proxied::start(listen, location)?;
        let router = Router::start(&[], |options| {
            let options = options
                .set("router.nodes", &proxied.endpoint.to_string())
                .set("server.workers", "1");
            match proxied.endpoint.is_tls() {
                true => {
                    options.set("router.nodes_ca", &proxied.certificate.ca.display().to_string())
                }
                false => options,
            }
        })?;
        let client = super::builder(router.port()).sessions(false).build()?;
        let lines = [
            format!("POST /v1/batch {protocol} 200 {PROTOBUF} {format}"),
            format!("GET /v1/kv {protocol} 200 - {format}"),
        ];
        proxied.call_until(&client, &lines).await?;
        let calls = proxied.calls("POST /v1/batch");
        let statuses: BTreeSet<_> =
            calls.iter().filter_map(|call| call.split(' ').nth(3)).collect();
        assert_eq!(statuses, ["200"].into(), "{listen} {location}");
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs nginx"]
async fn concurrent_calls_take_a_pipe_only_if_nginx_passes_grpc() -> Result {
    let grpc = "location /ringfort.v1.KV/ { grpc_pass 127.0.0.1:NODE; }";
    for (listen, location) in [("", ""), ("ssl", ""), ("ssl http2", ""), ("ssl http2", grpc)] {
        let proxied = Proxied::start(listen, location)?;
        let tls = Tls::from_files(Some(&proxied.certificate.ca), None)?;
        let builder = Client::builder(std::slice::from_ref(&proxied.endpoint)).timeout(TIMEOUT);
        let client = std::sync::Arc::new(
            builder.security(Security::default().with_tls(tls)).sessions(false).build()?,
        );
        pipes::count_concurrently(&client).await?;
        match location {
            "" => assert_eq!(pipes::piped(&client), 0, "{listen}"),
            _ => pipes::open_pipe(&client).await?,
        }
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs nginx"]
async fn a_watch_passes_the_default_buffering_of_nginx() -> Result {
    let proxied = Proxied::start("", "")?;
    let client =
        Client::builder(std::slice::from_ref(&proxied.endpoint)).timeout(TIMEOUT).build()?;
    let mut watch = client.watch(WatchOptions::prefix("")).await?;
    let version = client.put(&Key::new("a")?, "v".into(), &PutOptions::default()).await?.version;
    while !matches!(tokio::time::timeout(TIMEOUT, watch.next()).await??, Event::Put(change) if change.version == version)
    {
    }
    // nginx logs a request at its end.
    assert_eq!(proxied.calls("GET /v1/watch"), [""; 0]);
    Ok(())
}

#[tokio::test]
#[ignore = "needs nginx"]
async fn a_scan_passes_nginx_as_one_stream_or_else_page_by_page() -> Result {
    for (location, format, requests) in [
        ("", STREAM, 1),
        ("proxy_http_version 1.1;", STREAM, 1),
        // The node then answers in JSON.
        ("proxy_set_header Accept */*;", JSON, 3),
    ] {
        let proxied = Proxied::start("", location)?;
        let builder = Client::builder(std::slice::from_ref(&proxied.endpoint)).timeout(TIMEOUT);
        let gateway = builder.sessions(false).build_gateway()?;
        streams::write(gateway.client(), 0..2500, Some(10)).await?;
        let keys = streams::rest(&mut streams::scan(&gateway, u64::MAX)).await?;
        assert!(keys.into_iter().eq(0..2500));
        let logged = || Ok(Some(proxied.calls("GET /v1/kv")).filter(|all| all.len() >= requests));
        let calls = wait_until("the log of nginx", TIMEOUT, logged)?;
        assert_eq!(calls, vec![format!("GET /v1/kv HTTP/1.1 200 - {format}"); requests]);
    }
    Ok(())
}
