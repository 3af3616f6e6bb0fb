//! The certificates of nodes, their expiry, and the data directory.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use rcgen::DnType;
use ringfort_testkit::certificates::{Authority, SanType};
use ringfort_testkit::{Cluster, ServerOptions, wait_until};

use super::support::*;

#[test]
fn the_common_name_names_no_node() -> Result<()> {
    let authority = Authority::new()?;
    let files = authority.sign(vec![SanType::DnsName("other".try_into()?)], |params| {
        params.distinguished_name.push(DnType::CommonName, "n0");
    })?;
    let mut server = files.apply(ServerOptions::new().set("node.id", "n0")).prepare()?;
    server.spawn()?;
    ensure!(server.wait()?.code() == Some(2));
    await_log(&server, "DNS:n0 or URI:ringfort://node/n0, and has DNS:other; the common name")
}

#[test]
fn a_revoked_node_loses_its_connections_until_it_has_a_new_certificate() -> Result<()> {
    let authority = Authority::new()?;
    let files = [authority.sign_node("n0")?, authority.sign_node("n1")?];
    let crl = files[0].ca.with_file_name("crl.pem");
    fs::write(&crl, authority.revocation_list(&[])?)?;
    let cluster = Cluster::start(2, 2, |node, options| {
        files[node].apply(options).set("security.peer_crl", &crl.to_string_lossy())
    })?;
    cluster.await_agreement()?;
    fs::write(&crl, authority.revocation_list(&[&files[1]])?)?;
    await_log(cluster.node(0), "was closed: the node's certificate is revoked")?;
    await_log(cluster.node(0), "ended: the node's certificate is revoked")?;
    let address = format!("127.0.0.1:{}", cluster.node(1).peer_port());
    await_log(cluster.node(0), &format!("{address}: TLS failed: the other side's certificate"))?;
    await_log(cluster.node(1), "security.peer_crl revokes it")?;
    let renewed = authority.sign_node("n1")?;
    fs::copy(renewed.cert, &files[1].cert)?;
    fs::copy(renewed.key, &files[1].key)?;
    await_log(cluster.node(1), RELOADED)?;
    cluster.await_agreement().map(drop)
}

#[test]
fn an_expiry_is_a_metric_and_a_warning_on_every_node() -> Result<()> {
    let setup = Setup::new()?;
    let soon = setup.authority.sign(vec![SanType::IpAddress([127, 0, 0, 1].into())], |params| {
        params.not_after = (SystemTime::now() + Duration::from_hours(60)).into();
    })?;
    let cluster = Cluster::start(2, 2, |node, options| {
        [&soon, &setup.files][node].serve_clients(options).client_tls(&setup.tls)
    })?;
    let metrics = cluster.node(0).client().get("/metrics")?.text();
    let name = "ringfort_certificate_expiry_days{setting=\"security.client_cert\"} ";
    let days = metrics.lines().find_map(|line| line.strip_prefix(name)).context("no metric")?;
    ensure!((2.4..=2.5).contains(&days.parse::<f64>()?), "{days}");
    let warning = "security.client_cert expires within 3 days";
    await_log(cluster.node(0), warning)?;
    let await_shown = |expected| {
        (0..2).try_for_each(|node| {
            wait_until("the warning to change", TIMEOUT, || {
                Ok((warnings(cluster.node(node))?.contains(warning) == expected).then_some(()))
            })
        })
    };
    await_shown(true)?;
    fs::copy(&setup.files.cert, &soon.cert)?;
    fs::copy(&setup.files.key, &soon.key)?;
    await_shown(false)
}

#[test]
fn the_data_directory_is_private_unless_it_is_sticky() -> Result<()> {
    for (before, after) in [(None, 0o700), (Some(0o755), 0o700), (Some(0o1777), 0o1777)] {
        let mut server = ServerOptions::new().set("cluster.shards", "1").prepare()?;
        match before {
            Some(mode) => fs::set_permissions(server.data_dir(), Permissions::from_mode(mode))?,
            None => fs::remove_dir(server.data_dir())?,
        }
        server.restart()?;
        assert_eq!(server.data_dir().metadata()?.permissions().mode() & 0o1777, after);
        server.kill()?;
        for entry in fs::read_dir(server.data_dir())? {
            let (path, mode) =
                entry.and_then(|it| Ok((it.path(), it.metadata()?.permissions().mode())))?;
            assert_eq!(mode & 0o077, 0, "{path:?}");
        }
    }
    Ok(())
}
