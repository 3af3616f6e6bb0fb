//! Nodes with certificates.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rcgen::{BasicConstraints, ExtendedKeyUsagePurpose, IsCa, KeyPair, date_time_ymd};
use ringfort_cluster::DialOutcome::Blocked;
use ringfort_cluster::{Flaw, Obstacle};
use ringfort_testkit::certificates::{Authority, CertificateFiles, CertificateParams, SanType};
use ringfort_types::{NodeId, NodeNumber};
use rustls::pki_types::UnixTime;

use super::support::*;
use crate::shell::peers::*;

/// A certificate with these names.
fn sign(
    authority: &Authority,
    names: Vec<SanType>,
    change: impl FnOnce(&mut CertificateParams),
) -> PeerTlsFiles {
    let CertificateFiles { ca, cert, key } = authority.sign(names, change).unwrap();
    PeerTlsFiles { ca, cert, key, crl: None }
}

fn tls_of(authority: &Authority, name: &str) -> PeerTls {
    PeerTls::load(sign(authority, vec![dns(name)], |_| {}), id(name)).unwrap()
}

fn id(text: &str) -> NodeId {
    NodeId::parse(text).unwrap()
}

fn dns(name: &str) -> SanType {
    SanType::DnsName(name.try_into().unwrap())
}

fn uri(name: &str) -> SanType {
    SanType::URI(format!("ringfort://node/{name}").try_into().unwrap())
}

fn secure(number: u16, tls: PeerTls) -> Node {
    Node::start_with(own(number), Some(tls), PeerOptions::default())
}

#[test]
fn nodes_of_one_authority_talk() {
    run(async {
        let authority = Authority::new().unwrap();
        let (one, two) =
            introduced(secure(1, tls_of(&authority, "n1")), secure(2, tls_of(&authority, "n2")));
        for number in 0..100 {
            one.links.send(TWO, Channel::Consensus, frame(number, 100)).unwrap();
        }
        one.links.send(TWO, Channel::Snapshots, frame(1, 16 << 20)).unwrap();
        two.host.until(|host| host.frames.borrow().len() == 101).await;
        assert_eq!(two.host.numbers(Channel::Consensus), (0..100).collect::<Vec<_>>());
        let answered = one.links.ask(&two.address.to_string(), b"?").await.unwrap();
        assert_eq!(answered.message.as_ref(), b"n1 asked ?");
    });
}

#[test]
fn a_certificate_of_another_authority_is_refused_on_both_sides() {
    run(async {
        let (ours, theirs) = (Authority::new().unwrap(), Authority::new().unwrap());
        let one = secure(1, tls_of(&ours, "n1"));
        let two = secure(2, tls_of(&theirs, "n2"));
        let error = one.links.ask(&two.address.to_string(), b"?").await.unwrap_err();
        assert!(error.to_string().contains("certificate is not accepted"), "{error}");
        assert_eq!(error.outcome(), Blocked(Obstacle::OtherCertificate(Flaw::UnknownAuthority)));
        // A node that trusts both is still not trusted by the other side, and learns it.
        let files = sign(&ours, vec![dns("n3")], |_| {});
        std::fs::write(&files.ca, ours.pem() + &theirs.pem()).unwrap();
        let three = secure(3, PeerTls::load(files, id("n3")).unwrap());
        let error = three.links.ask(&two.address.to_string(), b"?").await.unwrap_err();
        assert!(error.to_string().contains("does not accept this node's certificate"), "{error}");
        assert_eq!(error.outcome(), Blocked(Obstacle::OwnCertificate(Flaw::UnknownAuthority)));
        until(|| two.links.stats().accepted.handshakes_failed == 2).await;
    });
}

#[test]
fn a_certificate_counts_for_the_node_that_it_names() {
    let authority = Authority::new().unwrap();
    let names = |names: Vec<SanType>, node: &str| {
        PeerTls::load(sign(&authority, names, |_| {}), id(node)).is_ok()
    };
    assert!(names(vec![dns("other"), dns("n1")], "n1"));
    assert!(names(vec![dns("n1.example.org")], "n1.example.org"));
    assert!(names(vec![uri("db_1")], "db_1"));
    assert!(!names(vec![dns("n2")], "n1"));
    assert!(!names(vec![dns("*.example.org")], "n1.example.org"));
    assert!(!names(vec![uri("n11")], "n1"));
    assert!(!names(vec![SanType::URI("https://node/n1".try_into().unwrap())], "n1"));
    assert!(!names(vec![SanType::IpAddress([127, 0, 0, 1].into())], "127.0.0.1"));
    assert!(!names(vec![], "n1"));
}

#[test]
fn a_node_with_the_certificate_of_another_is_refused_on_both_sides() {
    run(async {
        let authority = Authority::new().unwrap();
        let two = secure(2, tls_of(&authority, "n2"));
        // It says that it is n1.
        let one = secure(1, tls_of(&authority, "n3"));
        let (one, two) = introduced(one, two);
        let error = one.links.ask(&two.address.to_string(), b"?").await.unwrap_err();
        assert!(
            matches!(&error, DialError::Refused(why) if why.code == "wrong_certificate"),
            "{error}"
        );
        one.links.send(TWO, Channel::Consensus, frame(1, 10)).unwrap();
        one.host.until_event(Event::Down(TWO, Channel::Consensus, Loss::NotSent)).await;
        assert!(one.stats(Channel::Consensus).refusals > 0);
        // A node that dials it finds the same.
        let error = two.links.ask(&one.address.to_string(), b"?").await.unwrap_err();
        assert!(
            matches!(&error, DialError::Unexpected(why) if why.code == "wrong_certificate"),
            "{error}"
        );
        two.links.send(NodeNumber(1), Channel::Consensus, frame(1, 10)).unwrap();
        let down = Event::Down(NodeNumber(1), Channel::Consensus, Loss::NotSent);
        two.host.until_event(down).await;
        assert!(one.host.frames.borrow().is_empty() && two.host.frames.borrow().is_empty());
    });
}

#[test]
fn an_expired_certificate_is_refused_on_both_sides() {
    run(async {
        let authority = Authority::new().unwrap();
        let expired = sign(&authority, vec![dns("n1")], |params| {
            params.not_before = date_time_ymd(2020, 1, 1);
            params.not_after = date_time_ymd(2021, 1, 1);
        });
        // It was valid when the node started.
        let then = || UnixTime::since_unix_epoch(Duration::from_secs(1_590_000_000));
        let one = secure(1, PeerTls::load_with_clock(expired, id("n1"), then).unwrap());
        let two = secure(2, tls_of(&authority, "n2"));
        let error = one.links.ask(&two.address.to_string(), b"?").await.unwrap_err();
        assert!(error.to_string().contains("the certificate has expired"), "{error}");
        let error = two.links.ask(&one.address.to_string(), b"?").await.unwrap_err();
        assert!(error.to_string().contains("expired"), "{error}");
    });
}

/// A node must not start with any of these, nor replace a valid one by it: all other nodes would refuse it.
#[test]
fn a_certificate_that_other_nodes_would_refuse_is_not_used() {
    use ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
    type Change = fn(&mut CertificateParams);
    let cases: [(Change, &str); 5] = [
        (|params| params.not_after = date_time_ymd(2021, 1, 1), "days ago: have a new one signed"),
        (|params| params.not_before = date_time_ymd(3000, 1, 1), "it becomes valid in "),
        (
            |params| params.extended_key_usages = vec![ServerAuth],
            "does not allow client authentication",
        ),
        (
            |params| params.extended_key_usages = vec![ClientAuth],
            "does not allow server authentication",
        ),
        (
            |params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained),
            "it is the certificate of a CA",
        ),
    ];
    let authority = Authority::new().unwrap();
    let good = sign(&authority, vec![dns("n1")], |_| {});
    let tls = PeerTls::load(good.clone(), id("n1")).unwrap();
    let in_use = |tls: &PeerTls| Arc::as_ptr(&tls.configs().server);
    let before = in_use(&tls);
    let refused = |files: &PeerTlsFiles, detail: &str| {
        for error in
            [files.check(None).unwrap_err(), PeerTls::load(files.clone(), id("n1")).unwrap_err()]
        {
            assert_eq!(error.setting(), "security.peer_cert");
            assert!(error.to_string().contains(detail), "{detail}: {error}");
        }
        // Nor does it take the place of the one in use.
        std::fs::copy(&files.cert, &good.cert).unwrap();
        std::fs::copy(&files.key, &good.key).unwrap();
        assert!(tls.files.reload().unwrap_err().to_string().contains(detail), "{detail}");
        assert_eq!(in_use(&tls), before);
    };
    for (change, detail) in cases {
        refused(&sign(&authority, vec![dns("n1")], change), detail);
    }
    let other = Authority::new().unwrap();
    let foreign = sign(&other, vec![dns("n1")], |_| {});
    refused(&PeerTlsFiles { ca: good.ca.clone(), ..foreign }, "no CA in ");
    // Without an extended key usage anything is allowed.
    let plain = sign(&authority, vec![dns("n1")], |params| params.extended_key_usages.clear());
    plain.check(Some(&id("n1"))).unwrap();
    assert!(matches!(plain.check(Some(&id("n2"))), Err(TlsError::Name { .. })));
}

#[test]
fn plain_and_tls_end_with_an_explanation() {
    run(async {
        let authority = Authority::new().unwrap();
        let plain = Node::start(own(1));
        let two = secure(2, tls_of(&authority, "n2"));
        let error = plain.links.ask(&two.address.to_string(), b"?").await.unwrap_err();
        assert!(matches!(&error, DialError::Refused(why) if why.code == "tls_required"), "{error}");
        let error = two.links.ask(&plain.address.to_string(), b"?").await.unwrap_err();
        assert!(error.to_string().contains("does not speak TLS"), "{error}");
        until(|| plain.links.stats().accepted.handshakes_failed == 1).await;
        until(|| two.links.stats().accepted.handshakes_failed == 1).await;
    });
}

#[test]
fn certificates_are_read_again() {
    run(async {
        let (old, new) = (Authority::new().unwrap(), Authority::new().unwrap());
        let files = sign(&old, vec![dns("n1")], |_| {});
        let tls = Arc::new(PeerTls::load(files.clone(), id("n1")).unwrap());
        let one = Node::start_shared(own(1), Arc::clone(&tls));
        let two = secure(2, tls_of(&new, "n2"));
        let address = two.address.to_string();
        assert!(one.links.ask(&address, b"?").await.is_err());
        // What cannot be used leaves things as they are.
        std::fs::write(&files.key, "nonsense").unwrap();
        assert_eq!(tls.files.reload().unwrap_err().setting(), "security.peer_key");
        let renewed = sign(&new, vec![dns("n1")], |_| {});
        for (from, to) in
            [(&renewed.ca, &files.ca), (&renewed.cert, &files.cert), (&renewed.key, &files.key)]
        {
            std::fs::copy(from, to).unwrap();
        }
        assert!(one.links.ask(&address, b"?").await.is_err());
        tls.files.reload().unwrap();
        one.links.ask(&address, b"?").await.unwrap();
    });
}

#[test]
fn files_that_do_not_fit_are_named() {
    let authority = Authority::new().unwrap();
    let files = sign(&authority, vec![dns("n1")], |_| {});
    let load = |files: PeerTlsFiles, setting: &str| {
        let error = PeerTls::load(files, id("n1")).unwrap_err();
        assert_eq!(error.setting(), setting, "{error}");
        error.to_string()
    };
    let [ca, cert, private] = ["security.peer_ca", "security.peer_cert", "security.peer_key"];
    let missing = Path::new("/no/such/file").to_owned();
    let error = load(PeerTlsFiles { ca: missing.clone(), ..files.clone() }, ca);
    assert!(error.starts_with("/no/such/file cannot be used"), "{error}");
    let error = load(PeerTlsFiles { key: files.cert.clone(), ..files.clone() }, private);
    assert!(error.starts_with(&format!("{} cannot be used", files.cert.display())), "{error}");
    let error = load(PeerTlsFiles { ca: files.key.clone(), ..files.clone() }, ca);
    assert!(error.contains("it contains no certificate"), "{error}");
    // The key of another certificate.
    let key = files.key.with_file_name("other.pem");
    std::fs::write(&key, KeyPair::generate().unwrap().serialize_pem()).unwrap();
    let error = load(PeerTlsFiles { key, ..files }, cert);
    assert!(error.contains("other.pem belongs to another certificate"), "{error}");
}
