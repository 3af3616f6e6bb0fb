//! Nodes that prove with certificates who they are: they form a cluster and live through the loss of one, and a process that proves
//! nothing, or something else, is told so and gets nothing.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use prost::Message;
use ringfort_cluster::control::formation::{
    FormationRequest, Introduction, RequestKind, ResponseKind,
};
use ringfort_cluster::control::{FormationMessage, NodeInfo, NodeName};
use ringfort_node::host::{Capacity, Zone};
use ringfort_proto::peer::{Channel, Hello, HelloAnswer, Refused, hello_answer};
use ringfort_proto::{PROTOCOL, cluster, id_to_wire};
use ringfort_testkit::certificates::{Authority, CertificateFiles};
use ringfort_testkit::tls::ClientTls;
use ringfort_testkit::{Cluster, ServerOptions, node_id, wait_until};
use ringfort_types::{BootId, Incarnation, NodeId};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use super::misuse::{await_said, is_ready};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Longest wait for an answer, or for the end of a connection.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
/// Longest message that is read: a refusal has a sentence.
const ANSWER_BYTES_MAX: usize = 64 << 10;
/// Of eight shards, 24 keys miss none.
const KEYS: usize = 24;

/// Three nodes, each with its certificate.
fn three(authority: &Authority) -> Result<Cluster> {
    let files: Result<Vec<_>> = (0..3).map(|node| authority.sign_node(&node_id(node))).collect();
    let files = files?;
    let cluster = Cluster::start(3, 3, |node, options| files[node].apply(options.for_failover()))?;
    cluster.await_agreement()?;
    Ok(cluster)
}

/// Puts every key through one node until it is acknowledged.
fn fill(cluster: &Cluster, node: usize, word: &str) -> Result<()> {
    let mut http = cluster.node(node).client();
    for number in 0..KEYS {
        let value = format!("{word}-{number}");
        wait_until("a write to be acknowledged", TIMEOUT, || {
            let response = http.put(&format!("key-{number}"), value.as_bytes())?;
            let refused = matches!(response.status, 503 | 504);
            ensure!(response.status == 200 || refused, "{}", response.text());
            Ok((!refused).then_some(()))
        })?;
    }
    Ok(())
}

/// Every key has the value that was acknowledged last, through every node that runs.
fn holds(cluster: &Cluster, word: &str) -> Result<()> {
    for node in cluster.live() {
        let mut http = cluster.node(node).client();
        for number in 0..KEYS {
            let response = http.get(&format!("/v1/kv/key-{number}"))?;
            let (status, text) = (response.status, response.text());
            ensure!(status == 200 && text == format!("{word}-{number}"), "{status} {text}");
        }
    }
    Ok(())
}

/// The steps of "In a running cluster" in the manual.
#[test]
fn tls_is_turned_on_in_a_running_cluster() -> Result<()> {
    let authority = Authority::new()?;
    let mut cluster = Cluster::start(3, 3, |_, options| options.for_failover())?;
    fill(&cluster, 0, "plain")?;
    let files: Result<Vec<_>> = (0..3).map(|node| authority.sign_node(&node_id(node))).collect();
    let files = files?;
    for (node, files) in files.iter().enumerate() {
        cluster.node_mut(node).terminate()?;
        cluster.stopped(node);
        cluster.node_mut(node).set_options(|options| files.apply(options));
        cluster.spawn(node)?;
        if node == 0 {
            // The nodes without TLS are still a majority.
            fill(&cluster, 2, "mixed")?;
        }
    }
    (0..3).try_for_each(|node| cluster.await_ready(node))?;
    cluster.await_agreement()?;
    holds(&cluster, "mixed")?;

    let served = authority.sign_server()?;
    let tls = ClientTls::new(&served.ca, None)?;
    for node in 0..3 {
        cluster.node_mut(node).terminate()?;
        cluster.stopped(node);
        cluster
            .node_mut(node)
            .set_options(|options| served.serve_clients(options).client_tls(&tls));
        cluster.start_node(node)?;
        (0..3).try_for_each(|through| fill(&cluster, through, "clients"))?;
    }
    cluster.await_agreement()?;
    holds(&cluster, "clients")
}

#[test]
fn three_nodes_with_certificates_lose_one_and_nothing_else() -> Result<()> {
    let authority = Authority::new()?;
    let mut cluster = three(&authority)?;
    for node in 0..3 {
        let word = format!("by-{node}");
        fill(&cluster, node, &word)?;
        holds(&cluster, &word)?;
    }
    let killed = cluster.leads_most()?;
    cluster.kill(killed)?;
    // Acknowledged before the loss, read after it.
    let survivor = cluster.live()[0];
    cluster.await_agreement()?;
    holds(&cluster, "by-2")?;
    fill(&cluster, survivor, "without")?;
    cluster.start_all()?;
    cluster.await_agreement()?;
    holds(&cluster, "without")?;
    // Its own copies have what it missed.
    let mut http = cluster.node(killed).client();
    for number in 0..KEYS {
        wait_until("a copy to catch up", TIMEOUT, || {
            let response = http.get(&format!("/v1/kv/key-{number}?consistency=stale"))?;
            Ok((response.text() == format!("without-{number}")).then_some(()))
        })?;
    }
    Ok(())
}

/// Each of these comes to another node: about strangers a node says one line in a while.
#[test]
fn whoever_proves_nothing_or_something_else_is_refused() -> Result<()> {
    let (authority, foreign) = (Authority::new()?, Authority::new()?);
    let cluster = three(&authority)?;
    let place = |node| format!("127.0.0.1:{}", cluster.node(node).peer_port());
    let newcomer = |seeds: &str| {
        ServerOptions::new()
            .set("node.id", "n3")
            .set("cluster.seeds", seeds)
            .set("cluster.bootstrap_expect", "0")
    };

    let mut stranger = foreign.sign_node("n3")?.apply(newcomer(&place(0))).prepare()?;
    stranger.spawn()?;
    await_said(cluster.node(0), &["a connection to listen.peer was closed", "TLS failed"])?;
    ensure!(!is_ready(&stranger), "a node with a certificate of another authority is ready");
    stranger.kill()?;

    // A node limits its lines about strangers, and a connection that was dropped during the formation may have used up the limit.
    let logged = |node, attempt: &dyn Fn() -> Result<Refused>| {
        ringfort_testkit::wait_until_every(TIMEOUT / 300, "a logged refusal", 2 * TIMEOUT, || {
            let result = attempt()?;
            Ok(cluster.node(node).log_text().contains("was refused").then_some(result))
        })
    };

    // A node does not even start with the certificate of another one,
    let others = authority.sign_node("n9")?;
    let mut misnamed = others.apply(newcomer(&place(0))).prepare()?;
    misnamed.spawn()?;
    let status = misnamed.wait()?;
    ensure!(status.code() == Some(2), "it ended with {status}");
    await_said(&misnamed, &["does not name this node", "DNS:n3"])?;
    // and a process that claims with it to be one of the cluster's nodes is refused.
    let refused = logged(1, &|| impostor(&place(1), &others, "n2"))?;
    ensure!(refused.code == "wrong_certificate", "{refused:?}");
    await_said(cluster.node(1), &["n2 was refused", "wrong_certificate", "does not name n2"])?;

    let refused = logged(2, &|| plain(&place(2), "n0"))?;
    ensure!(refused.code == "tls_required", "{refused:?}");
    await_said(cluster.node(2), &["n0 was refused", "tls_required", "security.peer_ca"])?;

    fill(&cluster, 0, "after")?;
    holds(&cluster, "after")
}

/// With its own certificate a node asks for itself alone, also before there is a cluster.
#[test]
fn whoever_asks_in_the_name_of_another_node_is_refused() -> Result<()> {
    let authority = Authority::new()?;
    // There is no other node: it waits.
    let waits = ServerOptions::new()
        .set("node.id", "n0")
        .set("cluster.seeds", "127.0.0.1:1")
        .set("cluster.bootstrap_expect", "0");
    let mut server = authority.sign_node("n0")?.apply(waits).prepare()?;
    server.spawn()?;
    let address = format!("127.0.0.1:{}", server.peer_port());
    wait_until("the node to listen", TIMEOUT, || Ok(TcpStream::connect(&address).ok()))?;
    let files = authority.sign_node("n1")?;
    let ask_as = |id: &str| {
        let mut stream = secure(&address, &files, "n0")?;
        let accepted = HelloAnswer::decode(&*exchange(&mut stream, &hello("n1"))?)?.answer;
        ensure!(matches!(accepted, Some(hello_answer::Answer::Accepted(_))), "{accepted:?}");
        let name = NodeName { id: NodeId::parse(id)?, incarnation: Incarnation(1) };
        let node = NodeInfo {
            name,
            peer: "127.0.0.1:1".to_owned(),
            client: "127.0.0.1:2".to_owned(),
            zone: Zone::default(),
            capacity: Capacity::ONE,
        };
        let (boot, known) = (BootId(1), Vec::new());
        let asker = Introduction { node, boot, grant: None, cluster_id: None, known };
        let question = cluster::FormationMessage::from(&FormationRequest {
            from: asker,
            kind: RequestKind::Hello,
        });
        let answer = exchange(&mut stream, &question)?;
        let answer = cluster::FormationMessage::decode(&*answer)?;
        match FormationMessage::try_from(answer)? {
            FormationMessage::Response(response) => Ok(response.kind),
            other => anyhow::bail!("{other:?}"),
        }
    };
    let reply = ask_as("n2")?;
    ensure!(matches!(reply, ResponseKind::Refused(_)), "{reply:?}");
    await_said(&server, &["Node n1 sent a message", "in the name of another node"])?;
    let reply = ask_as("n1")?;
    ensure!(reply == ResponseKind::Hello, "{reply:?}");
    Ok(())
}

/// Says hello as a node of the cluster that has the answer to a question, over TLS.
fn impostor(address: &str, files: &CertificateFiles, as_node: &str) -> Result<Refused> {
    // The one that is dialled proves that it is n1.
    greet(secure(address, files, "n1")?, as_node)
}

/// A connection to a node that proves to have this name.
fn secure(
    address: &str,
    files: &CertificateFiles,
    to: &'static str,
) -> Result<StreamOwned<ClientConnection, TcpStream>> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(&files.ca)?)?;
    let chain = vec![CertificateDer::from_pem_file(&files.cert)?];
    let key = PrivateKeyDer::from_pem_file(&files.key)?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, key)?;
    let connection = ClientConnection::new(Arc::new(config), ServerName::try_from(to)?)?;
    Ok(StreamOwned::new(connection, connect(address)?))
}

/// The same, without TLS.
fn plain(address: &str, as_node: &str) -> Result<Refused> {
    greet(connect(address)?, as_node)
}

fn connect(address: &str) -> Result<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
    Ok(stream)
}

/// The hello before a question of formation. The question is answered to any process that proves a name, member or not.
fn hello(as_node: &str) -> Hello {
    Hello {
        protocol: PROTOCOL,
        node_id: as_node.to_owned(),
        incarnation: id_to_wire(1),
        boot_id: id_to_wire(2),
        channel: Channel::Formation.into(),
        version: "0.0.0".to_owned(),
        ..Hello::default()
    }
}

/// Says this and has the next message of the other side.
fn exchange(stream: &mut (impl Read + Write), said: &impl Message) -> Result<Vec<u8>> {
    let said = said.encode_to_vec();
    let mut message = u32::try_from(said.len())?.to_be_bytes().to_vec();
    message.extend(said);
    stream.write_all(&message)?;
    stream.flush()?;
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let length = usize::try_from(u32::from_be_bytes(length))?;
    ensure!(length <= ANSWER_BYTES_MAX, "an answer of {length} bytes");
    let mut answer = vec![0; length];
    stream.read_exact(&mut answer)?;
    Ok(answer)
}

/// Says hello and has the answer, which is a refusal, and the end of the connection.
fn greet(mut stream: impl Read + Write, as_node: &str) -> Result<Refused> {
    let answer = exchange(&mut stream, &hello(as_node))?;
    let answer = HelloAnswer::decode(&*answer)?.answer;
    let Some(hello_answer::Answer::Refused(refused)) = answer else {
        anyhow::bail!("{as_node} is not refused: {answer:?}");
    };
    let mut rest = Vec::new();
    stream.read_to_end(&mut rest).context("the connection stays open")?;
    ensure!(rest.is_empty(), "{} bytes behind the answer", rest.len());
    Ok(refused)
}
