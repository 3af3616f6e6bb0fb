//! gRPC on real servers, with a Python client that grpcio-tools generates from the schemas.

mod python;

use anyhow::{Context, Result, ensure};
use ringfort_api::METHODS;
use ringfort_testkit::{Cluster, Router, Server, binary, wait_until};

use self::python::Python;
use crate::server::auth::routed::Routed;
use crate::server::auth::support::{TIMEOUT, add_user, await_log, token};

const TOUR: &str = "examples/python/tour.py";

/// The block of the manual in this language.
fn documented(language: &str) -> Result<String> {
    let page = std::fs::read_to_string(binary::workspace_dir()?.join("docs/reference/grpc.md"))?;
    let (_, rest) = page.split_once(&format!("```{language}\n")).context("no such block")?;
    Ok(rest.split_once("```").context("the block has no end")?.0.to_owned())
}

fn address_of(server: &Server) -> String {
    format!("127.0.0.1:{}", server.port())
}

/// A new cluster opens sessions once it knows that all its nodes support them.
fn await_sessions(node: &Server) -> Result<()> {
    wait_until("a session", TIMEOUT, || {
        Ok((node.client().call("POST", "/v1/sessions")?.status == 200).then_some(()))
    })
}

#[test]
fn the_example_names_every_method() -> Result<()> {
    let source = std::fs::read_to_string(binary::workspace_dir()?.join(TOUR))?;
    for method in METHODS.iter().filter_map(|method| method.path.strip_prefix("/ringfort.v1.")) {
        let (service, name) = method.split_once('/').unwrap();
        ensure!(source.contains(&format!("{}.{name}", service.to_lowercase())), "{method}");
    }
    Ok(())
}

#[test]
#[ignore = "needs Python with the packages for gRPC"]
fn the_example_prints_what_the_manual_shows() -> Result<()> {
    let python = Python::with_client()?;
    let cluster = Cluster::start(3, 3, |_, options| options.set("cluster.shards", "64"))?;
    cluster.await_agreement()?;
    (0..3).try_for_each(|node| await_sessions(cluster.node(node)))?;
    let router = Router::start(&cluster.ports(), |options| options)?;
    for address in [cluster.node(0), &router].map(address_of) {
        assert_eq!(python.run(&[TOUR, &address])?, documented("text")?);
        let snippet = documented("python")?.replace("127.0.0.1:7400", &address);
        assert_eq!(python.run(&["-c", &snippet])?, "b'user/1' b'Ada'\n");
    }
    Ok(())
}

#[test]
#[ignore = "needs Python with the packages for gRPC"]
fn calls_over_tls_are_authenticated_audited_and_counted() -> Result<()> {
    let python = Python::with_client()?;
    let routed = Routed::start(|options| options)?;
    await_sessions(&routed.node)?;
    add_user(&routed.node, "app")?;
    let token_file = routed.setup.file("token");
    let [ca, token_file] = [&routed.served.ca, &token_file].map(|path| path.to_str().unwrap());
    for server in [&routed.node, &*routed.router()?] {
        let tour_as = |user| {
            std::fs::write(token_file, token(server, user)?.trim_start_matches("Bearer "))?;
            python.run(&[TOUR, &address_of(server), "--ca", ca, "--token-file", token_file])
        };
        ensure!(tour_as("root")?.contains("scanned and removed: 1002"));
        let denied = tour_as("app").unwrap_err().to_string();
        ensure!(denied.contains("PERMISSION_DENIED"), "{denied}");
        await_log(server, "POST /ringfort.v1.KV/Put")?;
        let metrics = server.client().get("/metrics")?.text();
        for labels in [r#"operation="put",status="403""#, r#"operation="count",status="200""#] {
            ensure!(
                metrics.contains(&format!("ringfort_requests_total{{{labels}}} 1\n")),
                "{labels}"
            );
        }
    }
    Ok(())
}

#[test]
#[ignore = "needs Python with the packages for gRPC"]
fn a_narrowed_role_ends_a_scan_on_a_node_and_on_a_router() -> Result<()> {
    let python = Python::with_client()?;
    let routed = Routed::start(|options| options)?;
    let (node, ca) = (&routed.node, routed.served.ca.to_str().unwrap());
    let mut client = node.client();
    for number in 0..24 {
        ensure!(client.put(&format!("app/{number}"), &vec![b'x'; 256 << 10])?.status == 200);
    }
    for server in [node, &*routed.router()?] {
        add_user(node, "app")?;
        let (app, root) = (token(node, "app")?, token(node, "root")?);
        let script = "testing/system/tests/server/grpc/narrowed_scan.py";
        let end = python.run(&[script, &address_of(server), &address_of(node), ca, &app, &root])?;
        assert_eq!(end, "PERMISSION_DENIED\n");
    }
    Ok(())
}
