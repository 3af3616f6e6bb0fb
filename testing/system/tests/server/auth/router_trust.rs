//! Which certificates make a router, and when a router serves.

use anyhow::{Context, Result, ensure};
use ringfort_api::{ACCOUNTS_FOR_ROUTERS, CLUSTER_FOR_ROUTERS};
use ringfort_testkit::certificates::SanType;
use ringfort_testkit::{Router, ServerOptions, wait_until};
use serde_json::Value;

use super::routed::Routed;
use super::support::{TIMEOUT, await_log, await_whoami, manage, whoami};

/// `root`, with a certificate, from 192.0.2.7.
const FORWARDED_ROOT: &str = "Ringfort-Router cm9vdA.CAQ6CTE5Mi4wLjIuN0oIAQAAAAAAAAA";
/// The same without the id of the certificate, which a node needs for its revocation lists.
const WITHOUT_CERTIFICATE: &str = "Ringfort-Router cm9vdA.CAQ6CTE5Mi4wLjIuNw";

/// Waits until the router is not ready for a reason, and checks that it executes nothing.
fn await_refusal(router: &Router, reason: &str) -> Result<()> {
    let (mut client, mut last) = (router.client(), String::new());
    let found = wait_until(reason, TIMEOUT, || {
        last = client.get("/readyz").map_or_else(|error| error.to_string(), |answer| answer.text());
        Ok((last.contains(reason) && last.contains("\"ready\":false")).then_some(()))
    });
    found.context(last)?;
    let answer = client.put("a", b"1")?;
    ensure!(answer.status == 503 && answer.json()["outcome"] == "not_applied", "{}", answer.text());
    Ok(())
}

#[test]
fn only_a_router_of_the_peer_ca_forwards_users_and_reads_the_accounts() -> Result<()> {
    let changes: [fn(ServerOptions) -> _; 2] =
        [|options| options, |options| options.unset("security.client_ca")];
    for change in changes {
        let routed = Routed::start(change)?;
        let Routed { node, clients, peers, own, .. } = &routed;
        let strangers =
            [clients.sign_router("r1")?, peers.sign_user("root")?, peers.sign_node("a")?];
        let user = clients.sign_user("root")?;
        for files in strangers.iter().map(Some).chain([None, Some(&user)]) {
            // Some already fail the handshake.
            let mut client = routed.certified(node, files)?;
            ensure!(
                client.get(ACCOUNTS_FOR_ROUTERS).ok().is_none_or(|answer| answer.status == 404)
            );
            let mut client = client.with_header("Authorization", FORWARDED_ROOT);
            ensure!(matches!(whoami(&mut client), Ok(401) | Err(_)), "{files:?}");
        }
        for files in &strangers {
            ensure!(matches!(whoami(&mut routed.certified(node, Some(files))?), Ok(401) | Err(_)));
        }
        ensure!(routed.certified(node, Some(&user))?.get("/livez")?.status == 200);
        let mut itself = routed.certified(node, Some(own))?;
        ensure!(
            (itself.get(ACCOUNTS_FOR_ROUTERS)?.status, itself.put("a", b"1")?.status) == (200, 403)
        );
        let mut forwarding = itself.with_header("Authorization", FORWARDED_ROOT);
        ensure!(forwarding.call("POST", "/v1/auth/keys")?.status == 200);
        await_log(node, r#"user="root" address=192.0.2.7 router="r1""#)?;
        ensure!(
            whoami(&mut forwarding.with_header("Authorization", "Ringfort-Router cm9vdA.!"))?
                == 401
        );

        let older = routed.certified(node, Some(own))?;
        ensure!(whoami(&mut older.with_header("Authorization", WITHOUT_CERTIFICATE))? == 401);

        let router = routed.router()?;
        ensure!(whoami(&mut router.client().with_header("Authorization", FORWARDED_ROOT))? == 401);
        for path in [ACCOUNTS_FOR_ROUTERS, CLUSTER_FOR_ROUTERS] {
            ensure!(
                (router.client().get(path)?.status, node.client().get(path)?.status) == (404, 404)
            );
        }
    }
    Ok(())
}

#[test]
fn a_router_is_no_node_and_a_node_no_router() -> Result<()> {
    let routed = Routed::start(|options| options)?;
    let names = vec![SanType::DnsName("b".try_into()?), SanType::URI("router:b".try_into()?)];
    let as_node = routed.peers.sign(names, |_| {})?.apply(ServerOptions::new()).set("node.id", "b");
    ensure!(format!("{:#}", as_node.start().unwrap_err()).contains("does not name this node"));
    let of_node = routed.peers.sign_node("b")?;
    let mut router = routed.spawn(|options| of_node.apply(options))?;
    ensure!(router.wait()?.code() == Some(2) && router.log_text().contains("URI:router:NAME"));
    Ok(())
}

#[test]
fn without_a_certificate_it_serves_only_while_authentication_is_off() -> Result<()> {
    let routed = Routed::start(|options| options)?;
    let mut router = routed.spawn(|options| options)?;
    await_refusal(&router, "needs a certificate of the peer CA")?;
    manage(&routed.node, "POST", "disable", &Value::Null)?;
    router.await_ready()?;
    ensure!(router.client().put("a", b"1")?.status == 200);
    Ok(())
}

#[test]
fn a_revoked_router_is_cut_off_until_it_has_a_new_certificate() -> Result<()> {
    let routed = Routed::start(|options| options)?;
    let mut router = routed.router()?;
    let mut open = routed
        .certified(&routed.node, Some(&routed.own))?
        .with_header("Authorization", FORWARDED_ROOT);
    ensure!(whoami(&mut open)? == 200);
    std::fs::write(routed.setup.file("crl"), routed.peers.revocation_list(&[&routed.own])?)?;
    await_whoami(&mut open, 401)?;
    await_refusal(&router, "ertificate")?;
    let renewed = routed.peers.sign_router("r1")?;
    std::fs::copy(&renewed.key, &routed.own.key)?;
    std::fs::copy(&renewed.cert, &routed.own.cert)?;
    router.await_ready()?;
    ensure!(router.client().put("a", b"1")?.status == 200);
    Ok(())
}

#[test]
fn the_copy_of_the_accounts_is_trusted_for_a_limited_time() -> Result<()> {
    let mut routed = Routed::start(|options| options)?;
    let mut router =
        routed.spawn(|options| routed.own.apply(options).set("security.auth_staleness", "3s"))?;
    router.await_ready()?;
    routed.node.kill()?;
    await_refusal(&router, "security.auth_staleness")?;
    ensure!(router.client().get("/metrics")?.status == 503);
    Ok(())
}

#[test]
fn the_list_of_a_node_holds_behind_a_router_that_has_none() -> Result<()> {
    let mut routed = Routed::start(|options| options)?;
    let (crl, revoked) = (routed.setup.file("users.crl"), routed.clients.sign_user("root")?);
    std::fs::write(&crl, routed.clients.revocation_list(&[])?)?;
    routed.node.kill()?;
    routed
        .node
        .restart_with(|options| options.set("security.client_crl", &crl.to_string_lossy()))?;
    let router = routed.router()?;
    await_log(&router, "security.client_crl is not set")?;
    let mut open = routed.certified(&router, Some(&revoked))?;
    ensure!(open.put("a", b"1")?.status == 200);
    std::fs::write(&crl, routed.clients.revocation_list(&[&revoked])?)?;
    await_log(&routed.node, "the certificates were read again")?;
    for mut client in [open, routed.certified(&router, Some(&revoked))?] {
        for answer in
            [client.put("a", b"2")?, client.get("/v1/kv/a")?, client.get("/v1/auth/users")?]
        {
            ensure!(
                answer.status == 401 && answer.text().contains("is revoked"),
                "{}",
                answer.text()
            );
        }
    }
    let mut other = routed.certified(&router, Some(&routed.clients.sign_user("root")?))?;
    ensure!(other.get("/v1/kv/a")?.text() == "1");
    Ok(())
}

#[test]
fn a_router_says_which_nodes_it_cannot_verify() -> Result<()> {
    let mut routed = Routed::start(|options| options)?;
    let peer_ca = routed.own.ca.to_string_lossy().into_owned();
    let router =
        routed.spawn(|options| routed.own.apply(options).set("router.nodes_ca", &peer_ca))?;
    await_refusal(&router, "give the CA of the cluster (router.nodes_ca)")?;
    ensure!(!router.log_text().contains("--ca"));

    // The node advertises its IP address, and only the given name is in its certificate.
    let named = routed.clients.sign(vec![SanType::DnsName("localhost".try_into()?)], |_| {})?;
    let given = format!("https://localhost:{}", routed.node.port());
    let mut router =
        routed.spawn(|options| routed.own.apply(options).set("router.nodes", &given))?;
    router.await_ready()?;
    routed.node.kill()?;
    routed.node.set_options(|options| named.serve_clients(options));
    routed.node.spawn()?;
    let problem = "is not for 127.0.0.1, but for [localhost]";
    await_log(&router, problem)?;
    wait_until(problem, TIMEOUT, || Ok(router.client().get("/readyz")?.text().find(problem)))
        .map(drop)
}
