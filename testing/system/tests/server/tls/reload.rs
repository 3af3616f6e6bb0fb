//! Files that change while a node runs.

use std::fs;
use std::os::unix::fs::symlink;

use anyhow::{Result, ensure};
use ringfort_testkit::certificates::{Authority, CertificateFiles};
use ringfort_testkit::tls::ClientTls;
use ringfort_testkit::{Signal, wait_until};
use rustls::HandshakeKind::{Full, Resumed};

use super::support::*;

#[test]
fn a_client_of_a_removed_ca_cannot_resume_its_session() -> Result<()> {
    for version in rustls::ALL_VERSIONS {
        let (setup, removed) = (Setup::new()?, Authority::new()?);
        let ca = &setup.files.ca;
        fs::write(ca, setup.authority.pem() + &removed.pem())?;
        let server = setup.options().start()?;
        let tls = ClientTls::with_versions(ca, Some(&removed.sign_user("ann")?), &[version])?;
        for kind in [Full, Resumed, Resumed] {
            assert_eq!(visit(server.port(), &tls)?, kind);
        }
        fs::write(ca, setup.authority.pem())?;
        await_log(&server, RELOADED)?;
        assert_fails(visit(server.port(), &tls), "UnknownCA");
        visit(server.port(), &ClientTls::new(ca, Some(&setup.authority.sign_user("bob")?))?)?;
    }
    Ok(())
}

#[test]
fn a_revoked_client_is_refused_and_audited_at_any_log_level() -> Result<()> {
    let setup = Setup::new()?;
    let (ann, bob) = (setup.authority.sign_user("ann")?, setup.authority.sign_user("bob")?);
    let crl = ann.ca.with_file_name("crl.pem");
    fs::write(&crl, setup.authority.revocation_list(&[])?)?;
    let options = setup.options().set("security.client_crl", &crl.to_string_lossy());
    let server = options.set("logging.level", "off").start()?;
    let tls = ClientTls::new(&ann.ca, Some(&ann))?;
    visit(server.port(), &tls)?;
    fs::write(&crl, setup.authority.revocation_list(&[&ann])?)?;
    wait_until("the revocation", TIMEOUT, || Ok(visit(server.port(), &tls).err()))?;
    assert_fails(visit(server.port(), &tls), "CertificateRevoked");
    visit(server.port(), &ClientTls::new(&bob.ca, Some(&bob))?)?;
    await_log(&server, "audit: a connection was refused: the client certificate is revoked")
}

#[test]
fn sighup_reloads_and_ends_sessions_also_without_a_change() -> Result<()> {
    let setup = Setup::new()?;
    let mut server = setup.options().start()?;
    assert_eq!(visit(server.port(), &setup.tls)?, Resumed);
    server.signal(Signal::HUP)?;
    await_log(&server, "SIGHUP: the certificates were read again")?;
    assert_eq!(visit(server.port(), &setup.tls)?, Full);
    Ok(())
}

#[test]
fn a_swapped_link_is_followed_and_open_connections_stay() -> Result<()> {
    let (old, new, dir) = (Setup::new()?, Setup::new()?, tempfile::tempdir()?);
    let (link, next) = (dir.path().join("..data"), dir.path().join("..next"));
    symlink(old.files.ca.parent().unwrap(), &link)?;
    symlink(new.files.ca.parent().unwrap(), &next)?;
    let paths = [&old.files.ca, &old.files.cert, &old.files.key];
    let [ca, cert, key] = paths.map(|path| link.join(path.file_name().unwrap()));
    let server = CertificateFiles { ca, cert, key }.serve_clients(old.options()).start()?;
    let mut open = server.client();
    ensure!(open.put("a", b"1")?.status == 200);
    fs::rename(next, link)?;
    await_log(&server, RELOADED)?;
    visit(server.port(), &new.tls)?;
    assert_fails(visit(server.port(), &old.tls), "UnknownIssuer");
    ensure!(open.put("a", b"2")?.status == 200);
    Ok(())
}

#[test]
fn an_incomplete_set_keeps_the_old_one() -> Result<()> {
    let (old, new) = (Setup::new()?, Setup::new()?);
    let server = old.options().start()?;
    let cert = fs::read(&new.files.cert)?;
    let steps =
        [(&cert[..200], "the file is incomplete"), (&cert, "belongs to another certificate")];
    for (content, why) in steps {
        fs::write(&old.files.cert, content)?;
        await_log(&server, why)?;
        ensure!(warnings(&server)?.contains(why));
        assert_eq!(visit(server.port(), &ClientTls::new(&old.files.ca, None)?)?, Full);
    }
    fs::copy(&new.files.key, &old.files.key)?;
    await_log(&server, RELOADED)?;
    ensure!(server.log_text().matches("are kept").count() == steps.len());
    ensure!(!server.client().with_tls(&new.tls).get("/v1/cluster")?.text().contains("are kept"));
    Ok(())
}
