//! The user of a client's certificate, for as long as its connection is open.

use std::fs;
use std::time::{Duration, SystemTime};

use anyhow::Result;
use rcgen::DnType;
use ringfort_testkit::certificates::{Authority, CertificateFiles, SanType};
use ringfort_testkit::tls::ClientTls;
use ringfort_tls::files::read_certificates;
use ringfort_tls::{
    Acceptor, ClientCertificate, ClientCertificates, HandshakeLimits, ListenerFiles,
};
use rustls::HandshakeKind::{Full, Resumed};
use rustls::pki_types::UnixTime;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::support::*;

fn listener_files(setup: &Setup) -> ListenerFiles {
    let CertificateFiles { ca, cert, key } = setup.files.clone();
    ListenerFiles { cert, key, ca: Some(ca), crl: None }
}

#[test]
fn exactly_one_uri_names_the_user() -> Result<()> {
    let setup = Setup::new()?;
    let tls = listener_files(&setup).load()?;
    let user = |uris: &[&str]| {
        let names = uris.iter().map(|uri| SanType::URI((*uri).try_into().unwrap())).collect();
        let files = setup.authority.sign(names, |params| {
            params.distinguished_name.push(DnType::CommonName, "root");
        });
        let chain = read_certificates(&files.unwrap().cert).unwrap();
        ClientCertificate::new(&chain, tls.subscribe()).user(UnixTime::now())
    };
    assert_eq!(user(&["spiffe://a", "user:j%C3%B6rg%40a"]).as_deref(), Ok("jörg@a"));
    assert_fails(user(&[]), "has no DNS or URI name; the common name does not count");
    assert_fails(user(&["users:a"]), "URI:user:NAME, and has URI:users:a;");
    assert_fails(user(&["user:a", "user:b"]), "names several users");
    for uri in ["user:", "user:%ff", "user:root%00"] {
        assert_fails(user(&[uri]), "empty or not printable");
    }
    Ok(())
}

#[tokio::test]
async fn trust_ends_on_open_and_on_resumed_connections() -> Result<()> {
    let setup = Setup::new()?;
    let ann = setup.authority.sign(vec![SanType::URI("user:ann".try_into()?)], |params| {
        params.not_after = (SystemTime::now() + Duration::from_hours(1)).into();
    })?;
    let crl = ann.ca.with_file_name("crl.pem");
    fs::write(&crl, setup.authority.revocation_list(&[])?)?;
    let tls = ListenerFiles { crl: Some(crl.clone()), ..listener_files(&setup) }.load()?;
    let limits = HandshakeLimits::for_connections(1);
    let acceptor = Acceptor::new(tls.subscribe(), ClientCertificates::Requested, limits);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let (port, client) = (listener.local_addr()?.port(), ClientTls::new(&ann.ca, Some(&ann))?);
    let visits = std::thread::spawn(move || [(); 2].map(|()| visit(port, &client).unwrap()));
    let mut open = Vec::new();
    for _ in 0..2 {
        let mut accepted = acceptor.accept(listener.accept().await?.0).await?;
        accepted.stream.read_u8().await?;
        accepted.stream.write_all(b"HTTP/1.1 200").await?;
        accepted.stream.shutdown().await?;
        open.push(accepted);
    }
    assert_eq!(visits.join().unwrap(), [Full, Resumed]);
    let users = |at| open.iter().map(move |one| one.certificate.as_ref().unwrap().user(at));
    let now = UnixTime::now();
    let changes = [
        (&crl, setup.authority.revocation_list(&[&ann])?, "is revoked"),
        (&ann.ca, Authority::new()?.pem(), "is not signed by a CA"),
    ];
    for (file, content, why) in changes {
        users(now).for_each(|user| assert_eq!(user.as_deref(), Ok("ann")));
        let before = fs::read(file)?;
        fs::write(file, content)?;
        tls.reload()?;
        users(now).for_each(|user| assert_fails(user, why));
        fs::write(file, before)?;
        tls.reload()?;
    }
    assert!(users(now).all(|user| user.is_ok()));
    let later = UnixTime::since_unix_epoch(Duration::from_secs(now.as_secs() + 3601));
    users(later).for_each(|user| assert_fails(user, "has expired"));
    Ok(())
}
