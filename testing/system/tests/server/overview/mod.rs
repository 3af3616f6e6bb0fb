//! What one node gathers from all others: the overview, and the samples.

use std::io::{Read, Write};
use std::net::TcpStream;

use anyhow::Result;
use prost::Message;
use ringfort_proto::cluster::{Inquiry, InquiryMessage};
use ringfort_proto::peer::{Channel, Hello};
use ringfort_proto::{PROTOCOL, id_to_wire};
use ringfort_testkit::{Cluster, ServerOptions, wait_until};
use serde_json::{Value, json};

use crate::server::auth::support::{Setup, TIMEOUT, basic, client, manage, password};

#[test]
fn a_node_shows_the_requests_and_samples_of_others_within_the_rights_of_its_caller() -> Result<()> {
    let setup = Setup::new()?;
    let mut cluster = Cluster::start(3, 3, |_, options| setup.apply(options.for_failover()))?;
    let grants = json!([{"prefix": "open", "allow": ["read"]}, {"allow": ["cluster", "metrics"]}]);
    manage(cluster.node(0), "PUT", "roles/ops", &json!({"grants": grants}))?;
    manage(
        cluster.node(0),
        "PUT",
        "users/ops",
        &json!({"password": password("ops"), "roles": ["ops"]}),
    )?;
    let mut ops = client(cluster.node(0), &basic("ops"));
    let (mut second, mut third) =
        (client(cluster.node(1), &basic("root")), client(cluster.node(2), &basic("root")));
    assert_eq!([second.put("open", b"")?.status, third.put("secret", b"")?.status], [200; 2]);
    let overview = wait_until("all answers", TIMEOUT, || {
        let overview = ops.get("/v1/cluster/overview?requests=true")?.json();
        let is_whole = overview["resources"].as_object().is_some_and(|nodes| nodes.len() == 3);
        Ok((is_whole && overview["totals"]["keys"] == 2).then_some(overview))
    })?;
    let requests = overview["requests"]["slowest"].as_array().unwrap().iter();
    let mut keys: Vec<_> =
        requests.filter(|of| of["operation"] == "put").map(|of| of["key"].as_str()).collect();
    keys.sort_unstable();
    assert_eq!(keys, [None, Some("open")]);

    let last = ringfort_testkit::node_id(2);
    let has = |list: &Value| {
        list.as_array().is_some_and(|all| all.iter().any(|it| it.as_f64() > Some(0.0)))
    };
    wait_until("a sample with the put", TIMEOUT, || {
        let of = ops.get("/v1/cluster/samples")?.json()["nodes"][&last].take();
        let figures = ["requests", "p99_us", "memory_bytes", "disk_free_bytes"];
        Ok((figures.iter().all(|figure| has(&of[figure])) && !has(&of["errors"])).then_some(()))
    })?;
    cluster.kill(2)?;
    wait_until("the finding", TIMEOUT, || {
        let overview = ops.get("/v1/cluster/overview")?.json();
        let is_found = |of: &Value| of["check"] == "node_down" && of["node"] == last;
        let is_found = overview["findings"].as_array().is_some_and(|all| all.iter().any(is_found));
        Ok((is_found && overview["state"] == "degraded").then_some(()))
    })?;
    assert_eq!(ops.get("/v1/cluster/samples")?.json()["missing"][&last], "it is down");
    Ok(())
}

#[test]
fn a_node_of_no_cluster_gets_no_answer() -> Result<()> {
    let server = ServerOptions::new().start()?;
    let nodes = server.client().get("/v1/cluster/nodes")?.json();
    let mut stream = TcpStream::connect(nodes["nodes"][0]["peer"].as_str().unwrap())?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let hello = Hello {
        protocol: PROTOCOL,
        node_id: "stranger".into(),
        incarnation: id_to_wire(1),
        boot_id: id_to_wire(1),
        channel: Channel::Formation.into(),
        ..Hello::default()
    };
    let question =
        InquiryMessage { question: Inquiry::Requests.into(), ..InquiryMessage::default() };
    for message in [hello.encode_to_vec(), question.encode_to_vec()] {
        stream.write_all(&[&u32::try_from(message.len())?.to_be_bytes()[..], &message].concat())?;
    }
    let mut received = Vec::new();
    stream.read_to_end(&mut received)?;
    let (length, greeting) = received.split_first_chunk().unwrap();
    assert_eq!(u32::from_be_bytes(*length) as usize, greeting.len());
    Ok(())
}
