use std::net::{Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use hickory_resolver::{Hosts, system_conf};
use ringfort_testkit::{Behavior, NameServer};

use super::*;

const ONE: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 1));
const TWO: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));
const SIX: IpAddr = IpAddr::V6(Ipv6Addr::LOCALHOST);

async fn ask(server: &NameServer, seed: &str) -> Resolution {
    resolve(seed, [server.address()].into()).await
}

/// Resolves a seed with these lines in `resolv.conf` and `hosts`.
async fn ask_with(
    servers: &[&NameServer],
    [file, hosts_file]: [&str; 2],
    seed: &str,
) -> Resolution {
    let file = format!("nameserver 127.0.0.1\n{file}\n");
    let (mut config, options) = system_conf::parse_resolv_conf(file).unwrap();
    // The file cannot name a port.
    config.name_servers =
        servers.iter().map(|server| name_servers::config_of(&server.address())).collect();
    let mut hosts = Hosts::default();
    hosts.read_hosts_conf(hosts_file.as_bytes()).unwrap();
    let servers = Arc::new(NameServers::with(&config, options, hosts).unwrap());
    resolve_at(&servers, seed.parse().unwrap(), Instant::now() + TIMEOUT).await
}

fn found(addresses: &[&str]) -> Resolution {
    let addresses = Some(addresses.iter().map(|address| (*address).to_owned()).collect());
    Resolution { addresses, ..Resolution::default() }
}

#[test]
fn malformed_seeds_are_refused_with_what_is_expected() {
    let long = format!("dns+srv://{}.test", "a".repeat(64));
    for (seed, expected) in [
        ("dns+a://db.test", "dns+a://name:port"),
        ("dns+a://db.test:0", "dns+a://name:port"),
        ("dns+a://db.test:7401/", "dns+a://name:port"),
        ("dns+srv://db.test:7401", "the records have the ports"),
        ("dns+txt://db.test", "a seed is host:port, dns+a"),
        ("dns+a://192.0.2.1:7401", "needs a name"),
        ("dns+a://[::1]:7401", "needs a name"),
        ("dns+a://:7401", "labels"),
        ("dns+srv://", "labels"),
        ("dns+srv://.", "labels"),
        ("dns+srv://a..test", "labels"),
        ("dns+srv://bücher.test", "labels"),
        (&long, "labels"),
    ] {
        let error = seed.parse::<DnsSeed>().expect_err(seed);
        assert!(error.contains(expected), "{seed}: {error}");
    }
    for seed in ["dns+a://db:1", "dns+a://my_db.Test.:7401", "dns+srv://_peer._tcp.db.test"] {
        assert!(seed.parse::<DnsSeed>().is_ok(), "{seed}");
    }
}

#[tokio::test]
async fn both_families_are_resolved_and_nothing_is_cached() {
    let server = NameServer::start().unwrap();
    server.set_addresses("db.test", &[TWO, SIX, ONE]).unwrap();
    let seed = "dns+a://db.test:7";
    assert_eq!(ask(&server, seed).await, found(&["127.0.0.1:7", "127.0.0.2:7", "[::1]:7"]));
    server.set_addresses("db.test", &[SIX]).unwrap();
    assert_eq!(ask(&server, seed).await, found(&["[::1]:7"]));
}

#[tokio::test]
async fn a_target_without_an_address_does_not_hide_the_others() {
    let server = NameServer::start().unwrap();
    server.set_addresses("a.test", &[ONE]).unwrap();
    let targets = [("a.test", 1), ("gone.test", 2), ("a.test", 3)];
    server.set_services("_peer._tcp.test", &targets).unwrap();
    let Resolution { addresses, is_partial, problem } =
        ask(&server, "dns+srv://_peer._tcp.test").await;
    assert!(!is_partial, "DNS says that there is no address");
    assert_eq!(addresses.unwrap(), ["127.0.0.1:1", "127.0.0.1:3"]);
    let expected = "lacks the addresses of 1 of its targets: gone.test. cannot be resolved: the name does not exist";
    assert!(problem.as_ref().unwrap().starts_with(expected), "{problem:?}");
    server.set_behavior(Behavior::FailsForUnknownNames);
    let partial = ask(&server, "dns+srv://_peer._tcp.test").await;
    assert_eq!((partial.addresses.unwrap().len(), partial.is_partial), (2, true));
    server.set_services("_peer._tcp.test", &[(".", 0)]).unwrap();
    let problem = ask(&server, "dns+srv://_peer._tcp.test").await.problem;
    assert_eq!(problem.unwrap(), "has no SRV record with a target");
}

#[tokio::test]
async fn answers_that_need_tcp_are_complete_up_to_the_limit() {
    let server = NameServer::start().unwrap();
    let ips: Vec<_> = (0..1000).map(|n| IpAddr::from(Ipv4Addr::from(0x7f00_0100 + n))).collect();
    let names: Vec<_> = (0..100).map(|n| format!("node-{n}.db.test")).collect();
    for (name, ip) in names.iter().zip(&ips) {
        server.set_addresses(name, &[*ip]).unwrap();
    }
    let targets: Vec<_> = names.iter().map(|name| (name.as_str(), 7)).collect();
    server.set_services("db.test", &targets).unwrap();
    let resolution = ask(&server, "dns+srv://db.test").await;
    assert_eq!((resolution.addresses.unwrap().len(), resolution.problem), (100, None));
    server.set_addresses("db.test", &ips).unwrap();
    let mut seen = BTreeSet::new();
    for _ in 0..5 {
        let addresses = ask(&server, "dns+a://db.test:7").await.addresses.unwrap();
        assert_eq!(addresses.len(), RESOLVED_MAX);
        seen.extend(addresses);
    }
    assert!(seen.len() > RESOLVED_MAX, "always the same addresses");
}

#[tokio::test]
async fn failures_name_their_cause_and_the_name_server() {
    let server = NameServer::start().unwrap();
    server.set_addresses("db.test", &[ONE]).unwrap();
    let resolver = Arc::new(NameServers::new(&[server.address()]).unwrap());
    for (behavior, seed, cause, is_empty) in [
        (Behavior::Answers, "dns+a://other.test:7", "the name does not exist", true),
        (Behavior::Answers, "dns+srv://db.test", "the name has no SRV record", true),
        (Behavior::Fails, "dns+a://db.test:7", "the answer is \"Server Failure\"", false),
        (Behavior::IsSilent, "dns+a://db.test:7", "there was no answer in time", false),
    ] {
        server.set_behavior(behavior);
        let time =
            if behavior == Behavior::IsSilent { Duration::from_millis(200) } else { TIMEOUT };
        let resolution = resolve_at(&resolver, seed.parse().unwrap(), Instant::now() + time).await;
        let problem = Some(format!("cannot be resolved: {cause} (asked {})", server.address()));
        let addresses = is_empty.then(Vec::new);
        assert_eq!(resolution, Resolution { addresses, is_partial: false, problem });
    }
}

#[tokio::test]
async fn the_first_name_server_decides_while_it_answers() {
    let [first, second] = [(); 2].map(|()| NameServer::start().unwrap());
    first.set_addresses("db.test", &[ONE]).unwrap();
    second.set_addresses("db.test", &[TWO]).unwrap();
    second.set_addresses("other.test", &[TWO]).unwrap();
    let ask = |seed| resolve(seed, [first.address(), second.address()].into());
    for _ in 0..20 {
        assert_eq!(ask("dns+a://db.test:7").await, found(&["127.0.0.1:7"]));
        assert_eq!(ask("dns+a://other.test:7").await.addresses, Some(Vec::new()));
    }
}

#[tokio::test]
async fn a_fallback_answers_for_a_failed_name_server_but_proves_no_absence() {
    let [first, second] = [(); 2].map(|()| NameServer::start().unwrap());
    second.set_addresses("db.test", &[ONE]).unwrap();
    let ask = |seed| resolve(seed, [first.address(), second.address()].into());
    for (behavior, cause) in [
        (Behavior::Fails, "the answer is \"Server Failure\""),
        (Behavior::Refuses, "the answer is \"Query Refused\""),
        (Behavior::IsSilent, "there was no answer in time"),
    ] {
        first.set_behavior(behavior);
        let cause = format!("{cause} (asked {})", first.address());
        let (known, unknown) = tokio::join!(ask("dns+a://db.test:7"), ask("dns+a://other.test:7"));
        let problem = Some(format!("was resolved, but a query failed: {cause}"));
        assert_eq!(known, Resolution { problem, ..found(&["127.0.0.1:7"]) });
        assert_eq!(unknown, failed(&format!("cannot be resolved: {cause}")));
    }
}

#[tokio::test]
async fn a_silent_name_server_is_waited_for_only_once() {
    let [silent, sound] = [(); 2].map(|()| NameServer::start().unwrap());
    silent.set_behavior(Behavior::IsSilent);
    sound.set_addresses("db.d19.test", &[ONE]).unwrap();
    // A second for each domain would exceed the time of a resolution.
    let domains: Vec<_> = (0..20).map(|n| format!("d{n}.test")).collect();
    let file = format!("search {}\noptions timeout:1", domains.join(" "));
    let resolution = ask_with(&[&silent, &sound], [&file, ""], "dns+a://db:7").await;
    assert_eq!(resolution.addresses.unwrap(), ["127.0.0.1:7"]);
}

#[tokio::test]
async fn a_failure_in_one_family_or_search_domain_keeps_the_earlier_addresses() {
    let server = NameServer::start().unwrap();
    server.set_addresses("six.a.test", &[SIX]).unwrap();
    server.set_addresses("both.b.test", &[ONE, SIX]).unwrap();
    server.set_services("_peer.a.test", &[("both.b.test", 7)]).unwrap();
    for (behavior, seed, addresses) in [
        (Behavior::FailsForIpv6, "dns+a://six.a.test.:7", None),
        (Behavior::FailsForIpv6, "dns+a://both.b.test.:7", Some(1)),
        (Behavior::FailsForIpv6, "dns+srv://_peer", Some(1)),
        (Behavior::FailsForKnownNames, "dns+a://six:7", None),
        (Behavior::FailsForKnownNames, "dns+srv://_peer", None),
        (Behavior::FailsForUnknownNames, "dns+a://both:7", Some(2)),
    ] {
        server.set_behavior(behavior);
        let got = ask_with(&[&server], ["search a.test b.test", ""], seed).await;
        let count = got.addresses.map(|addresses| addresses.len());
        assert_eq!((count, got.is_partial), (addresses, addresses.is_some()), "{seed}");
        assert!(got.problem.unwrap().contains("Server Failure"), "{seed}");
    }
}

/// The first server may have had the name in the first domain.
#[tokio::test]
async fn records_in_a_later_domain_are_partial_if_only_a_fallback_denies_the_earlier_one() {
    let [first, second] = [(); 2].map(|()| NameServer::start().unwrap());
    first.set_behavior(Behavior::Fails);
    second.set_addresses("db.b.test", &[ONE]).unwrap();
    let got = ask_with(&[&first, &second], ["search a.test b.test", ""], "dns+a://db:7").await;
    assert_eq!((got.addresses.unwrap().len(), got.is_partial), (1, true));
}

#[tokio::test]
async fn the_hosts_file_needs_no_name_server() {
    let server = NameServer::start().unwrap();
    server.set_behavior(Behavior::Fails);
    let files = ["search a.test", "127.0.0.2 db\n"];
    assert_eq!(ask_with(&[&server], files, "dns+a://db:7").await, found(&["127.0.0.2:7"]));
}

#[tokio::test]
async fn search_domains_apply_as_in_a_pod_of_kubernetes() {
    let server = NameServer::start().unwrap();
    let file = "search shop.svc.cluster.test svc.cluster.test cluster.test\noptions ndots:5";
    let pod = "db-0.db.shop.svc.cluster.test";
    server.set_addresses("db.shop.svc.cluster.test", &[ONE]).unwrap();
    server.set_addresses(pod, &[TWO]).unwrap();
    server.set_services("_peer._tcp.db.shop.svc.cluster.test", &[(pod, 9)]).unwrap();
    let ask = async |seed: &str| ask_with(&[&server], [file, ""], seed).await;
    for name in
        ["db", "db.shop", "db.shop.svc", "db.shop.svc.cluster.test", "db.shop.svc.cluster.test."]
    {
        assert_eq!(ask(&format!("dns+a://{name}:7")).await, found(&["127.0.0.1:7"]), "{name}");
    }
    assert_eq!(ask("dns+srv://_peer._tcp.db").await, found(&["127.0.0.2:9"]));
    assert_eq!(ask("dns+a://db.:7").await.addresses, Some(Vec::new()));
}
