//! Seeds in DNS: `init`, joins, and clusters that return at other addresses. Each test has its own name server.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::time::Duration;

use anyhow::{Result, ensure};
use ringfort_cluster::control::{CATALOG_FILE, CatalogCopy};
use ringfort_testkit::http::Response;
use ringfort_testkit::{
    Behavior, Cluster, NameServer, ServerOptions, free_ports, node_id, wait_until,
};

use super::moves::peer_of;

const TIMEOUT: Duration = Duration::from_secs(60);
const SERVICE: &str = "_peer._tcp.db.test";
const SRV_SEED: &str = "dns+srv://_peer._tcp.db.test";

fn with_seeds(options: ServerOptions, dns: &NameServer, seeds: &str) -> ServerOptions {
    options.set("cluster.seeds", seeds).set("cluster.name_servers", &dns.address().to_string())
}

/// Makes the SRV records name these ports on loopback.
fn publish(dns: &NameServer, ports: &[u16]) -> Result<()> {
    dns.set_addresses("host.db.test", &[Ipv4Addr::LOCALHOST.into()])?;
    let targets: Vec<_> = ports.iter().map(|port| ("host.db.test", *port)).collect();
    dns.set_services(SERVICE, &targets)
}

fn peer_ports(cluster: &Cluster) -> Vec<u16> {
    (0..cluster.ports().len()).map(|node| cluster.node(node).peer_port()).collect()
}

fn await_log(cluster: &Cluster, node: usize, words: &str) -> Result<()> {
    wait_until(&format!("{} to log {words:?}", node_id(node)), TIMEOUT, || {
        Ok(cluster.node(node).log_text().contains(words).then_some(()))
    })
}

/// Waits until a document of a node contains the words, or no longer does.
fn await_shown(cluster: &Cluster, target: &str, words: &str, is_shown: bool) -> Result<()> {
    wait_until(&format!("{words:?} in {target} to be {is_shown}"), TIMEOUT, || {
        let text = cluster.node(0).client().get(target).map(|response| response.text());
        Ok(text.is_ok_and(|text| text.contains(words) == is_shown).then_some(()))
    })
}

fn init(cluster: &Cluster, timeout_ms: &str) -> Result<Response> {
    let mut http = cluster.node(0).client().with_header("Ringfort-Timeout-Ms", timeout_ms);
    Ok(http.call("POST", "/v1/cluster/init")?)
}

/// Waits until every node is ready and knows all nodes at these addresses.
fn await_addresses(cluster: &mut Cluster, addresses: &[SocketAddr]) -> Result<()> {
    for at in cluster.live() {
        cluster.await_ready(at)?;
        for (node, address) in addresses.iter().enumerate() {
            wait_until(&format!("{} to know {address}", node_id(at)), TIMEOUT, || {
                Ok((peer_of(cluster, at, node)? == address.to_string()).then_some(()))
            })?;
        }
    }
    Ok(())
}

fn await_ports(cluster: &mut Cluster) -> Result<()> {
    let address = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let addresses: Vec<_> = peer_ports(cluster).into_iter().map(address).collect();
    await_addresses(cluster, &addresses)
}

fn restart_at(cluster: &mut Cluster, ports: &[u16]) -> Result<()> {
    cluster.kill_all()?;
    for (node, port) in ports.iter().enumerate() {
        cluster.node_mut(node).set_options(|options| options.peer_port(*port));
        cluster.spawn(node)?;
    }
    Ok(())
}

/// Every node reads what was written, and can write.
fn check_data(cluster: &Cluster, value: &[u8]) -> Result<()> {
    for node in cluster.live() {
        let mut http = cluster.node(node).client();
        wait_until("a write and a read", TIMEOUT, || {
            let (put, got) = (http.put(&node_id(node), b"")?, http.get("/v1/kv/key")?);
            ensure!(
                got.status != 404 && (got.status != 200 || got.body == value),
                "{}",
                got.text()
            );
            Ok((put.status == 200 && got.status == 200).then_some(()))
        })?;
    }
    Ok(())
}

fn write(cluster: &Cluster, value: &[u8]) -> Result<()> {
    let mut http = cluster.node(0).client();
    wait_until("a write", TIMEOUT, || Ok((http.put("key", value)?.status == 200).then_some(())))
}

#[test]
fn nodes_wait_for_init_and_return_at_other_addresses_while_dns_is_wrong() -> Result<()> {
    let dns = NameServer::start()?;
    let mut cluster =
        Cluster::prepare(3, 3, |_, options| with_seeds(options.for_failover(), &dns, SRV_SEED))?;
    (0..3).try_for_each(|node| cluster.spawn(node))?;
    await_shown(&cluster, "/readyz", "the name does not exist", true)?;
    let refused = init(&cluster, "1000")?;
    ensure!(refused.status == 504 && refused.text().contains(SRV_SEED), "{}", refused.text());
    // The restart forgets the request. The name includes each node itself, and an address without a node.
    cluster.kill(0)?;
    publish(&dns, &[peer_ports(&cluster), free_ports(1)?].concat())?;
    cluster.spawn(0)?;
    await_log(&cluster, 0, "Waiting for `ringfort cluster init`: seeds in DNS")?;
    let formed = init(&cluster, "30000")?;
    ensure!(formed.status == 200, "{}", formed.text());
    await_ports(&mut cluster)?;
    write(&cluster, b"first")?;

    // DNS fails, then it has only the old addresses, then the new one of a single node.
    let ports = free_ports(3)?;
    dns.set_behavior(Behavior::Fails);
    restart_at(&mut cluster, &ports)?;
    await_log(&cluster, 0, "Server Failure")?;
    await_shown(&cluster, "/v1/cluster", "Server Failure", true)?;
    dns.set_behavior(Behavior::Answers);
    await_shown(&cluster, "/v1/cluster", "Server Failure", false)?;
    publish(&dns, &ports[2..])?;
    await_ports(&mut cluster)?;
    check_data(&cluster, b"first")
}

#[test]
fn nodes_that_joined_through_dns_return_with_the_addresses_of_each_other() -> Result<()> {
    let dns = NameServer::start()?;
    let mut cluster = Cluster::prepare(1, 3, |_, options| with_seeds(options, &dns, SRV_SEED))?;
    publish(&dns, &peer_ports(&cluster))?;
    cluster.spawn(0)?;
    await_shown(&cluster, "/readyz", "not joined a cluster yet", true)?;
    ensure!(init(&cluster, "30000")?.status == 200);
    for _ in 0..3 {
        cluster
            .add(|options| with_seeds(options, &dns, SRV_SEED).unset("cluster.bootstrap_expect"))?;
    }
    publish(&dns, &peer_ports(&cluster))?;
    cluster.start_all()?;
    await_ports(&mut cluster)?;
    write(&cluster, b"second")?;

    let mut ports = peer_ports(&cluster);
    ports.rotate_left(1);
    restart_at(&mut cluster, &ports)?;
    await_ports(&mut cluster)?;
    check_data(&cluster, b"second")?;
    // The catalog records the new addresses, although another node answers at each old one.
    dns.set_behavior(Behavior::IsSilent);
    wait_until("the catalog to have the new addresses", TIMEOUT, || {
        let file = std::fs::read(cluster.node(0).data_dir().join(CATALOG_FILE))?;
        let map = CatalogCopy::decode(&file)?.map()?;
        let is_recorded = |(node, port): (usize, &u16)| {
            let member = map.members().find(|member| member.info.name.id.as_str() == node_id(node));
            member.is_some_and(|member| member.info.peer == format!("127.0.0.1:{port}"))
        };
        Ok(ports.iter().enumerate().all(is_recorded).then_some(()))
    })?;
    check_data(&cluster, b"second")
}

#[test]
fn a_static_seed_forms_a_cluster_with_nodes_from_a_and_aaaa_records() -> Result<()> {
    let dns = NameServer::start()?;
    let port = free_ports(1)?[0];
    let v4 = |last| IpAddr::from([127, 0, 0, last]);
    let has_v6 = TcpListener::bind((Ipv6Addr::LOCALHOST, port)).is_ok();
    let mut ips = [v4(2), v4(3), if has_v6 { Ipv6Addr::LOCALHOST.into() } else { v4(4) }];
    let addresses = |ips: [IpAddr; 3]| ips.map(|ip| SocketAddr::new(ip, port));
    let seeds = format!("127.0.0.2:{port},dns+a://db.test:{port}");
    dns.set_addresses("db.test", &ips)?;
    let mut cluster = Cluster::start(3, 3, |node, options| {
        with_seeds(options.for_failover(), &dns, &seeds)
            .set("listen.peer", &addresses(ips)[node].to_string())
    })?;
    await_addresses(&mut cluster, &addresses(ips))?;
    write(&cluster, b"third")?;

    // The static seed is gone, and the nodes serve requests while the name server is silent.
    cluster.kill_all()?;
    dns.set_behavior(Behavior::IsSilent);
    ips = [v4(5), v4(6), v4(7)];
    for (node, address) in addresses(ips).into_iter().enumerate() {
        cluster
            .node_mut(node)
            .set_options(|options| options.set("listen.peer", &address.to_string()));
        cluster.spawn(node)?;
    }
    await_shown(&cluster, "/v1/cluster", "no answer in time", true)?;
    dns.set_addresses("db.test", &ips)?;
    dns.set_behavior(Behavior::Answers);
    await_addresses(&mut cluster, &addresses(ips))?;
    check_data(&cluster, b"third")
}
