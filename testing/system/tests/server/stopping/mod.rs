//! Signals to a node of a cluster: it hands its leadership over before it stops, and reads its certificates again.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use ringfort_testkit::http::HttpClient;
use ringfort_testkit::{Server, ServerOptions, Signal, free_ports, wait_until};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Without a leader for this long, and up to twice that, a group elects another one.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(4);
const SHARDS: usize = 8;
const NAMES: [&str; 3] = ["a", "b", "c"];

/// Three nodes that formed a cluster.
fn three() -> Result<Vec<Server>> {
    let peers: Vec<_> =
        free_ports(3)?.into_iter().map(|port| format!("127.0.0.1:{port}")).collect();
    let mut nodes = Vec::new();
    for (name, peer) in NAMES.into_iter().zip(&peers) {
        let options = ServerOptions::new()
            .set("node.id", name)
            .set("listen.peer", peer)
            .set("cluster.seeds", &peers.join(","))
            .set("cluster.bootstrap_expect", "3")
            .set("cluster.shards", &SHARDS.to_string())
            .set("raft.election_timeout", &format!("{}s", ELECTION_TIMEOUT.as_secs()));
        let mut node = options.prepare()?;
        node.spawn()?;
        nodes.push(node);
    }
    nodes.iter_mut().try_for_each(Server::await_ready)?;
    Ok(nodes)
}

/// How many shards each node leads, as one of them sees it.
fn leaders(node: &Server) -> Result<[usize; 3]> {
    let document = node.client().get("/v1/cluster")?.json();
    let shards = document["shards"].as_array().context("no shards")?;
    let led_by = |name| shards.iter().filter(|shard| shard["leader"] == name).count();
    Ok(NAMES.map(led_by))
}

/// The number of times that replicas on a node have missed their leader. A transfer of leadership needs no pre-vote.
fn pre_votes(node: &Server) -> Result<u64> {
    let metrics = node.client().get("/metrics")?.text();
    let count =
        metrics.lines().find_map(|line| line.strip_prefix("ringfort_raft_pre_votes_total "));
    Ok(count.context("no count of pre-votes")?.parse()?)
}

/// A client that puts a key again and again.
struct Writer {
    over: Arc<AtomicBool>,
    thread: JoinHandle<Result<()>>,
}

impl Writer {
    fn start(port: u16, key: String) -> Self {
        let over = Arc::new(AtomicBool::new(false));
        let until = Arc::clone(&over);
        let thread = std::thread::spawn(move || {
            let mut client = HttpClient::new(port);
            while !until.load(Ordering::Relaxed) {
                // The puts only keep the logs moving, so their outcome does not matter.
                client.put(&key, b"value")?;
            }
            Ok(())
        });
        Self { over, thread }
    }

    fn stop(self) -> Result<()> {
        self.over.store(true, Ordering::Relaxed);
        self.thread.join().map_err(|_| anyhow!("a writer panicked"))?
    }
}

/// The keys of a stopping node's shards do not wait for an election.
#[test]
fn a_node_that_stops_hands_its_leadership_over() -> Result<()> {
    let mut nodes = three()?;
    let led = leaders(&nodes[0])?;
    let (most, count) = led.into_iter().enumerate().max_by_key(|(_, count)| *count).unwrap();
    ensure!(count > 0, "no leader: {led:?}");
    let others: Vec<_> = (0..3).filter(|node| *node != most).collect();
    // Keys of all shards, most likely; which ones does not matter, as some belong to the node that leads most.
    let writers: Vec<_> = (0..4 * SHARDS)
        .map(|number| Writer::start(nodes[others[number % 2]].port(), format!("key-{number}")))
        .collect();
    let mut client = nodes[others[0]].client();
    wait_until("all keys to be written", TIMEOUT, || {
        for number in 0..4 * SHARDS {
            if client.get(&format!("/v1/kv/key-{number}"))?.status != 200 {
                return Ok(None);
            }
        }
        Ok(Some(()))
    })?;
    let before = [pre_votes(&nodes[others[0]])?, pre_votes(&nodes[others[1]])?];
    let status = nodes[most].terminate()?;
    ensure!(status.success(), "{status}\n{}", nodes[most].log_text());
    wait_until("the others to lead everything", TIMEOUT, || {
        let led = leaders(&nodes[others[0]])?;
        Ok((led[most] == 0 && led.iter().sum::<usize>() == SHARDS).then_some(()))
    })?;
    writers.into_iter().try_for_each(Writer::stop)?;
    let after = [pre_votes(&nodes[others[0]])?, pre_votes(&nodes[others[1]])?];
    ensure!(after == before, "a group had to elect a leader\n{}", nodes[most].log_text());
    Ok(())
}

/// A certificate for node `a` until this year, signed by itself, as certificate and key in PEM.
fn certificate(year: i32) -> Result<[String; 2]> {
    let key = rcgen::KeyPair::generate()?;
    let mut params = rcgen::CertificateParams::new(["a".to_owned()])?;
    params.not_after = rcgen::date_time_ymd(year, 1, 1);
    let certificate = params.self_signed(&key)?;
    Ok([certificate.pem(), key.serialize_pem()])
}

#[test]
fn sighup_reads_the_certificates_again() -> Result<()> {
    let home = tempfile::tempdir()?;
    let (cert, key) = (home.path().join("a.pem"), home.path().join("a.key"));
    let write = |certificate: [String; 2]| -> Result<()> {
        std::fs::write(&cert, &certificate[0])?;
        Ok(std::fs::write(&key, &certificate[1])?)
    };
    write(certificate(3000)?)?;
    let options = ServerOptions::new()
        .set("node.id", "a")
        .set("security.peer_ca", &cert.display().to_string())
        .set("security.peer_cert", &cert.display().to_string())
        .set("security.peer_key", &key.display().to_string());
    let mut node = options.start()?;
    let says = |node: &mut Server, what: &str| {
        node.signal(Signal::HUP)?;
        wait_until(what, TIMEOUT, || Ok(node.log_text().contains(what).then_some(())))
    };
    std::fs::write(&cert, "nonsense")?;
    says(&mut node, "SIGHUP: the certificates in use are kept: ")?;
    let again = "SIGHUP: the certificates were read again";
    // One that other nodes would refuse is no better.
    write(certificate(2021)?)?;
    says(&mut node, "days ago: have a new one signed")?;
    ensure!(!node.log_text().contains(again), "{}", node.log_text());
    // The rest of the configuration is read again all the same.
    ensure!(!node.log_text().contains("read again and is not valid"), "{}", node.log_text());
    write(certificate(3000)?)?;
    says(&mut node, again)?;
    ensure!(node.terminate()?.success());
    Ok(())
}
