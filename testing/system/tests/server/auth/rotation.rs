//! Certificates, their CA and the signing keys are replaced on three nodes under load.

use std::fs;

use anyhow::{Result, ensure};
use ringfort_testkit::certificates::{Authority, CertificateFiles};
use ringfort_testkit::node_id;
use ringfort_testkit::tls::ClientTls;
use ringfort_testkit::{Cluster, wait_until};
use serde_json::Value;

use super::support::{Setup, Step, TIMEOUT, add_user, client, manage, token, under_load};

/// The files of a node for `client` or `peer` connections.
fn files(setup: &Setup, node: usize, set: &str) -> CertificateFiles {
    let [ca, cert, key] =
        ["ca", "cert", "key"].map(|name| setup.file(&format!("{node}-{set}-{name}")));
    CertificateFiles { ca, cert, key }
}

/// Overwrites the files of a node with new certificates.
fn install(setup: &Setup, node: usize, signer: &Authority, trusted: &str) -> Result<()> {
    for (set, new) in
        [("client", signer.sign_server()?), ("peer", signer.sign_node(&node_id(node))?)]
    {
        let files = files(setup, node, set);
        fs::copy(new.cert, files.cert)?;
        fs::write(files.ca, trusted)?;
        fs::copy(new.key, files.key)?;
    }
    Ok(())
}

#[test]
fn certificates_and_keys_rotate_without_a_failed_request() -> Result<()> {
    let (setup, old, new) = (Setup::new()?, Authority::new()?, Authority::new()?);
    let both = old.pem() + &new.pem();
    let trusting = |pem: &str| {
        fs::write(setup.file("trusted"), pem)?;
        ClientTls::new(&setup.file("trusted"), None)
    };
    let tls = trusting(&both)?;
    (0..3).try_for_each(|node| install(&setup, node, &old, &old.pem()))?;
    let mut cluster = Cluster::start(3, 3, |node, options| {
        let options = files(&setup, node, "peer").apply(setup.apply(options.for_failover()));
        files(&setup, node, "client").serve_clients(options).client_tls(&tls)
    })?;
    add_user(cluster.node(0), "app")?;
    let mut steps: Vec<Step<'_>> = Vec::new();
    for node in 0..3 {
        let (server, next) = (cluster.node(node), cluster.node((node + 1) % 3));
        let mut kept = client(next, &token(server, "app")?);
        steps.push(Box::new(move || Ok(kept.put(&format!("app{node}"), b"1")?)));
        // New connections, and a new token that another node has to know at once.
        steps.push(Box::new(move || Ok(client(next, &token(server, "app")?).put("app", b"1")?)));
    }
    let reloads = |node| cluster.node(node).log_text().matches("were read again").count();
    let requests = under_load(steps, |progress| {
        for (signer, trusted) in [(&old, &both), (&new, &both), (&new, &new.pem())] {
            for node in 0..3 {
                let before = reloads(node);
                install(&setup, node, signer, trusted)?;
                wait_until("both reloads", TIMEOUT, || {
                    Ok((reloads(node) >= before + 2).then_some(()))
                })?;
            }
            manage(cluster.node(0), "POST", "keys", &Value::Null)?;
            progress()?;
        }
        Ok(())
    })?;
    println!("{requests} puts, none failed");
    let keys = manage(cluster.node(0), "GET", "keys", &Value::Null)?;
    ensure!(keys["keys"].as_array().map(Vec::len) == Some(12), "{keys}");
    // Its new connections to the other nodes need the new CA on both sides.
    cluster.kill(0)?;
    cluster.start_all()?;
    for node in 0..3 {
        let reaches = |tls| cluster.node(node).client().with_tls(&tls).get("/livez").is_ok();
        ensure!(reaches(trusting(&new.pem())?) && !reaches(trusting(&old.pem())?));
    }
    Ok(())
}
