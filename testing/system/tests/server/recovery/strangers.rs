//! Claims of a recovery that a node must not believe.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use anyhow::{Context, Result, ensure};
use prost::Message;
use ringfort_cluster::control::Identity;
use ringfort_proto::cluster::{
    Fate, FormationMessage, Introduction, NodeRecord, Nothing, RecoveryAnswer, RecoveryId,
    RecoveryMessage, RecoveryQuestion, formation_message::What,
};
use ringfort_proto::peer::{Channel, Hello, HelloAnswer, hello_answer::Answer};
use ringfort_proto::{PROTOCOL, id_to_wire};
use ringfort_testkit::{Cluster, wait_until};

use super::support::{TIMEOUT, get, put};
use crate::server::auth::support::await_log;
use crate::server::with_small_segments;

fn send(stream: &mut TcpStream, message: &impl Message) -> Result<()> {
    let bytes = message.encode_to_vec();
    Ok(stream.write_all(&[&u32::try_from(bytes.len())?.to_be_bytes()[..], &bytes].concat())?)
}

fn receive<M: Message + Default>(stream: &mut TcpStream) -> Result<M> {
    let mut length = [0; 4];
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.read_exact(&mut length)?;
    let mut bytes = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut bytes)?;
    Ok(M::decode(&*bytes)?)
}

fn hello(cluster_id: u128, channel: Channel) -> Hello {
    Hello {
        protocol: PROTOCOL,
        cluster_id: id_to_wire(cluster_id),
        node_id: "n2".to_owned(),
        incarnation: id_to_wire(1),
        boot_id: id_to_wire(2),
        number: 2,
        channel: channel.into(),
        recovery: Some(RecoveryId { number: 7, random: 7 }),
        ..Hello::default()
    }
}

/// Says hello to a node. Returns the connection and the answer.
fn greet(port: u16, hello: &Hello) -> Result<(TcpStream, Answer)> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    send(&mut stream, hello)?;
    let answer = receive::<HelloAnswer>(&mut stream)?.answer.context("an empty answer")?;
    Ok((stream, answer))
}

/// Tells nodes that ask at this address that they are lost, so many times.
fn answer_lost(listener: &TcpListener, hello: &Hello, times: usize) -> Result<()> {
    listener.set_nonblocking(true)?;
    let mut answered = 0;
    wait_until("questions about a recovery", TIMEOUT, || {
        let Ok((mut stream, _)) = listener.accept() else { return Ok(None) };
        let mut exchange = || {
            ensure!(receive::<Hello>(&mut stream)?.channel() == Channel::Formation);
            send(&mut stream, &HelloAnswer { answer: Some(Answer::Accepted(hello.clone())) })?;
            receive::<RecoveryMessage>(&mut stream)?.question.context("another question")?;
            let answer = RecoveryAnswer { fate: Fate::Lost.into(), seeds: Vec::new() };
            send(&mut stream, &RecoveryMessage { question: None, answer: Some(answer) })
        };
        answered += usize::from(exchange().is_ok());
        Ok((answered == times).then_some(()))
    })
}

#[test]
fn neither_a_hello_nor_another_cluster_makes_a_node_give_up_its_data() -> Result<()> {
    let mut cluster = Cluster::start(3, 3, |_, options| {
        with_small_segments(options.for_failover()).set("cluster.shards", "1")
    })?;
    put(cluster.node(0), "key", "kept")?;
    let id = cluster.document(0, "/v1/cluster")?["cluster_id"].take();
    let id = u128::from_str_radix(id.as_str().context("no id")?, 16)?;
    let port = cluster.node(0).peer_port();

    // A process that knows the cluster's id, at an address that no node knows.
    let elsewhere = TcpListener::bind("127.0.0.1:0")?;
    let (_, answer) = greet(port, &hello(id, Channel::Consensus))?;
    ensure!(matches!(&answer, Answer::Refused(why) if why.code == "other_recovery"), "{answer:?}");
    let (mut stream, _) = greet(port, &hello(id, Channel::Formation))?;
    let question = Some(RecoveryQuestion { peer_address: elsewhere.local_addr()?.to_string() });
    let answer = Some(RecoveryAnswer { fate: Fate::Lost.into(), seeds: Vec::new() });
    send(&mut stream, &RecoveryMessage { question, answer })?;
    receive::<RecoveryMessage>(&mut stream)?;
    await_log(cluster.node(0), "node n2 says that the cluster was recovered")?;

    // A node of another cluster, at the address of a member.
    cluster.kill(2)?;
    let member = TcpListener::bind(("127.0.0.1", cluster.node(2).peer_port()))?;
    answer_lost(&member, &hello(id ^ 1, Channel::Formation), 6)?;

    elsewhere.set_nonblocking(true)?;
    ensure!(elsewhere.accept().is_err(), "the node has asked at an address that a stranger gave");
    ensure!(get(cluster.node(0), "key")?.as_deref() == Some("kept"));
    for node in [0, 1] {
        ensure!(!cluster.node(node).data_dir().join("recovery.rejoin").try_exists()?);
    }
    // The same answer from its own cluster has an effect.
    answer_lost(&member, &hello(id, Channel::Formation), 2)?;
    await_log(cluster.node(0), "this node was lost in recovery 7")
}

/// What the sender of a hello says to the formation: it is at `address`, and knows a node there.
fn introduction(hello: &Hello, address: &str, what: What) -> FormationMessage {
    let node = NodeRecord {
        node_id: hello.node_id.clone(),
        incarnation: hello.incarnation.clone(),
        peer_address: address.to_owned(),
        client_address: address.to_owned(),
        capacity_hundredths: 100,
        ..NodeRecord::default()
    };
    let from = Introduction {
        node: Some(node),
        grant: None,
        cluster_id: hello.cluster_id.clone(),
        known: vec![address.to_owned()],
        boot_id: hello.boot_id.clone(),
    };
    FormationMessage { from: Some(from), what: Some(what) }
}

#[test]
fn a_node_asks_about_recoveries_at_no_address_that_was_passed_on() -> Result<()> {
    let mut cluster = Cluster::start(3, 3, |_, options| {
        with_small_segments(options.for_failover()).set("cluster.shards", "1")
    })?;
    put(cluster.node(0), "key", "kept")?;
    let id = cluster.document(0, "/v1/cluster")?["cluster_id"].take();
    let id = u128::from_str_radix(id.as_str().context("no id")?, 16)?;
    // While a member is missing, a node contacts the addresses that it hears of.
    cluster.kill(2)?;
    let identity = std::fs::read(cluster.node(2).data_dir().join("identity.json"))?;
    let Identity::Current(member) = Identity::decode(&identity)? else {
        anyhow::bail!("an identity of an earlier format");
    };
    let ahead = Hello {
        incarnation: id_to_wire(member.name.incarnation.0),
        ..hello(id, Channel::Formation)
    };
    let stranger = Hello {
        node_id: "stranger".to_owned(),
        number: 9,
        recovery: None,
        ..hello(id, Channel::Formation)
    };
    let (passed_on, moved) = (TcpListener::bind("127.0.0.1:0")?, TcpListener::bind("127.0.0.1:0")?);
    passed_on.set_nonblocking(true)?;
    moved.set_nonblocking(true)?;
    let moved_address = moved.local_addr()?.to_string();

    let mut greetings = 0;
    wait_until("greetings at the address that was passed on", TIMEOUT, || {
        for (from, listener) in [(&stranger, &passed_on), (&ahead, &moved)] {
            let (mut stream, _) = greet(cluster.node(0).peer_port(), from)?;
            let address = listener.local_addr()?.to_string();
            send(&mut stream, &introduction(from, &address, What::Hello(Nothing {})))?;
            let answer = receive::<FormationMessage>(&mut stream)?.what;
            ensure!(
                matches!(answer, Some(What::AnswerHello(_) | What::AnswerFormed(_))),
                "{answer:?}"
            );
        }
        ensure!(moved.accept().is_err(), "the node has taken an address from another recovery");
        let Ok((mut stream, _)) = passed_on.accept() else { return Ok(None) };
        receive::<Hello>(&mut stream)?;
        send(&mut stream, &HelloAnswer { answer: Some(Answer::Accepted(ahead.clone())) })?;
        let question = receive::<RecoveryMessage>(&mut stream)?.question;
        ensure!(question.is_none(), "the node has asked at an address that a stranger gave");
        send(&mut stream, &introduction(&ahead, &moved_address, What::AnswerHello(Nothing {})))?;
        greetings += 1;
        Ok((greetings == 5).then_some(()))
    })?;
    ensure!(get(cluster.node(0), "key")?.as_deref() == Some("kept"));
    Ok(())
}
