//! Users and roles on several nodes: receipts, nodes that were away, identities on the way.

use std::process::Command;

use anyhow::{Result, ensure};
use ringfort_testkit::http::HttpClient;
use ringfort_testkit::{Cluster, wait_until};
use serde_json::{Value, json};

use super::support::{
    Setup, Step, TIMEOUT, add_user, await_log, await_whoami, basic, client, manage, password, send,
    token, under_load, whoami,
};
use crate::server::with_small_segments;

#[test]
fn a_receipt_means_that_every_node_refuses_on_its_open_connections() -> Result<()> {
    let setup = Setup::new()?;
    // One of four nodes has no replica of the catalog.
    let cluster =
        Cluster::start(4, 3, |_, options| setup.apply(options).set("server.workers", "2"))?;
    let jwt = setup.issuer.sign(&json!({"ringfort_roles": ["app"]}))?;
    for (through, revoked) in
        ["roles/app", "users/app", "users/jwt:ada", "keys"].into_iter().enumerate()
    {
        let server = cluster.node(through);
        add_user(server, "app")?;
        let bearer = token(server, "app")?;
        let (revoked, credentials, status) = match revoked {
            "roles/app" => (revoked.to_owned(), vec![basic("app"), bearer, jwt.clone()], 403),
            "users/app" => (revoked.to_owned(), vec![basic("app"), bearer], 401),
            "users/jwt:ada" => (revoked.to_owned(), vec![jwt.clone()], 401),
            _ => (
                format!("keys/{}", jsonwebtoken::decode_header(&bearer[7..])?.kid.unwrap()),
                vec![bearer],
                401,
            ),
        };
        let mut open = Vec::new();
        for node in 0..4 {
            open.extend(credentials.iter().map(|one| client(cluster.node(node), one)));
        }
        for client in &mut open {
            let response = client.get("/v1/kv/app")?;
            ensure!(response.status == 404, "{}", response.text());
        }
        let receipt = manage(server, "DELETE", &revoked, &Value::Null)?;
        ensure!(receipt["enforced"] == json!(["n0", "n1", "n2", "n3"]), "{receipt}");
        for client in &mut open {
            ensure!(client.get("/v1/kv/app")?.status == status, "{revoked}");
        }
    }
    Ok(())
}

#[test]
fn users_are_edited_on_all_nodes_at_once_and_others_notice_nothing() -> Result<()> {
    let setup = Setup::new()?;
    let cluster =
        &Cluster::start(3, 3, |_, options| setup.apply(options).set("raft.reads", "read_index"))?;
    add_user(cluster.node(0), "app")?;
    let credentials = [basic("app"), token(cluster.node(0), "app")?];
    let steps = credentials.iter().enumerate().map(|(node, credentials)| -> Step<'_> {
        let mut client = client(cluster.node(node), credentials);
        Box::new(move || Ok(client.put("app", b"1")?))
    });
    under_load(steps.collect(), |_| {
        let edit = |node| {
            (0..4).try_for_each(|user| {
                add_user(cluster.node(node), &format!("u{node}{user}")).map(drop)
            })
        };
        std::thread::scope(|scope| {
            let editors = [0, 1, 2].map(|node| scope.spawn(move || edit(node)));
            editors.into_iter().try_for_each(|editor| editor.join().unwrap())
        })
    })?;
    let users = manage(cluster.node(2), "GET", "users", &Value::Null)?;
    ensure!(users["users"].as_array().map(Vec::len) == Some(14), "{users}");
    Ok(())
}

#[test]
fn requests_keep_their_identity_through_any_node() -> Result<()> {
    let setup = Setup::new()?;
    let cluster = Cluster::start(3, 1, |_, options| setup.apply(options))?;
    add_user(cluster.node(0), "app")?;
    for node in 0..3 {
        let server = cluster.node(node);
        // The scope of an idempotency key has the user, on the leader of the key.
        for user in ["app", "root"] {
            let mut client = client(server, &basic(user)).with_header("Idempotency-Key", "once");
            let response = client.put("app", user.as_bytes())?;
            ensure!(response.status == 200, "{}", response.text());
            ensure!(response.header("ringfort-replayed").is_some() == (node > 0));
        }
        for (method, target, body, status) in [
            ("PATCH", "/v1/cluster/settings", json!({"moves_max": 7}), 200),
            ("POST", "/v1/cluster/nodes/n1/drain?dry_run=true", Value::Null, 200),
            ("DELETE", "/v1/cluster/nodes/n1/drain", Value::Null, 202),
            ("DELETE", "/v1/cluster/nodes/n1", Value::Null, 409),
            ("POST", "/v1/auth/keys", Value::Null, 200),
        ] {
            for (user, status) in [("app", 403), ("root", status)] {
                let response = send(&mut client(server, &basic(user)), method, target, &body)?;
                ensure!(response.status == status, "{user} {target}: {}", response.text());
            }
        }
        await_log(
            server,
            r#"user="root" address=127.0.0.1 action="set moves_max 7" result="done""#,
        )?;
    }
    Ok(())
}

/// Waits until a node refuses credentials, which it must never accept.
fn await_refusal(client: &mut HttpClient) -> Result<()> {
    wait_until("401", TIMEOUT, || {
        let status = whoami(client).unwrap_or(503);
        ensure!(status != 200, "a removed user is back");
        Ok((status == 401).then_some(()))
    })
}

#[test]
fn a_node_that_cannot_be_reached_is_named_and_stops_trusting_its_copy() -> Result<()> {
    let setup = Setup::new()?;
    let mut cluster = Cluster::start(3, 3, |node, options| {
        setup
            .apply(options.for_failover())
            .set("security.auth_staleness", if node == 2 { "5s" } else { "60s" })
    })?;
    add_user(cluster.node(0), "app")?;
    let mut open = client(cluster.node(2), &basic("app"));
    ensure!(whoami(&mut open)? == 200);
    (0..2).try_for_each(|node| cluster.node_mut(node).pause())?;
    await_whoami(&mut open, 503)?;
    ensure!(open.get("/readyz")?.text().contains("security.auth_staleness"));
    wait_until("the missing nodes to be named", TIMEOUT, || {
        Ok(open.get("/readyz")?.text().contains("no contact with n0 and n1").then_some(()))
    })?;
    cluster.node_mut(2).pause()?;
    (0..2).try_for_each(|node| cluster.node_mut(node).resume())?;
    let receipt = manage(cluster.node(0), "DELETE", "users/app", &Value::Null)?;
    ensure!(receipt["unreachable"] == json!(["n2"]), "{receipt}");
    // Signed with a key that the paused node does not know.
    let mut unknown = client(cluster.node(2), &token(cluster.node(0), "root")?);
    cluster.node_mut(2).resume()?;
    await_whoami(&mut unknown, 200)?;
    await_whoami(&mut open, 401)
}

/// Makes a change. Afterwards only node 2 runs, with a data directory from before it.
fn start_alone_without(
    cluster: &mut Cluster,
    method: &str,
    rest: &str,
    body: &Value,
) -> Result<()> {
    cluster.kill(2)?;
    let old = cluster.node(2).home().join("old");
    ensure!(
        Command::new("cp").arg("-a").arg(cluster.node(2).data_dir()).arg(&old).status()?.success()
    );
    cluster.start_all()?;
    // With this write missing, the node cannot be elected before it has the catalog.
    wait_until("a write", TIMEOUT, || {
        Ok((cluster.node(0).client().put("a", b"0")?.status == 200).then_some(()))
    })?;
    manage(cluster.node(0), method, rest, body)?;
    cluster.kill_all()?;
    // With the newest marks, the other nodes cannot tell that the directory is old.
    std::fs::copy(cluster.node(2).data_dir().join("lineage.json"), old.join("lineage.json"))?;
    std::fs::remove_dir_all(cluster.node(2).data_dir())?;
    std::fs::rename(old, cluster.node(2).data_dir())?;
    cluster.spawn(2)?;
    wait_until("the third start", TIMEOUT, || {
        Ok((cluster.node(2).log_text().matches("serving clients").count() == 3).then_some(()))
    })
}

#[test]
fn a_node_from_before_authentication_passes_no_anonymous_request_on() -> Result<()> {
    let mut cluster = Cluster::start(3, 3, |_, options| options.for_failover())?;
    add_user(cluster.node(0), "app")?;
    start_alone_without(&mut cluster, "POST", "enable", &json!({"password": password("root")}))?;
    // The other nodes have crashed before they saved their copies of the catalog.
    for node in 0..2 {
        std::fs::remove_file(cluster.node(node).data_dir().join("catalog.bin"))?;
    }
    let requests = [
        ("PUT", "/v1/auth/users/app", json!({"roles": ["root"]})),
        ("PATCH", "/v1/cluster/settings", json!({"moves_max": 7})),
        ("PUT", "/v1/kv/a", json!(1)),
    ];
    let waiting = requests.map(|(method, target, body)| {
        let mut client = client(cluster.node(2), "");
        std::thread::spawn(move || send(&mut client, method, target, &body))
    });
    (0..2).try_for_each(|node| cluster.spawn(node))?;
    for request in waiting {
        let response = request.join().unwrap()?;
        ensure!([401, 503].contains(&response.status), "{}", response.text());
    }
    cluster.await_ready(0)?;
    ensure!(
        client(cluster.node(0), &basic("root")).get("/v1/cluster/settings")?.json()["moves_max"]
            == 4
    );
    Ok(())
}

#[test]
fn changes_that_wait_do_not_bring_their_removed_sender_back() -> Result<()> {
    let setup = Setup::new()?;
    let cluster = Cluster::start(3, 3, |_, options| setup.apply(options))?;
    let admin = json!({"password": password("admin"), "roles": ["root"]});
    manage(cluster.node(0), "PUT", "users/admin", &admin)?;
    let insisting = [(); 8].map(|()| {
        let mut client = client(cluster.node(1), &basic("admin"));
        let mut put =
            move || send(&mut client, "PUT", "/v1/auth/users/admin", &json!({"roles": ["root"]}));
        std::thread::spawn(move || {
            wait_until("401", TIMEOUT, || Ok((put()?.status == 401).then_some(())))
        })
    });
    await_log(cluster.node(1), "put user admin")?;
    manage(cluster.node(0), "DELETE", "users/admin", &Value::Null)?;
    insisting.into_iter().try_for_each(|thread| thread.join().unwrap())?;
    ensure!(cluster.node(1).client().get("/v1/auth/users/admin")?.status == 404);
    Ok(())
}

#[test]
fn neither_an_old_data_directory_nor_a_snapshot_revives_a_user() -> Result<()> {
    let mut cluster = Cluster::start(3, 3, |_, options| {
        with_small_segments(options.for_failover()).client_authorization(&basic("root"))
    })?;
    manage(cluster.node(0), "POST", "enable", &json!({"password": password("root")}))?;
    add_user(cluster.node(0), "app")?;
    start_alone_without(&mut cluster, "DELETE", "users/app", &Value::Null)?;
    ensure!(whoami(&mut client(cluster.node(2), &basic("app")))? == 503);
    (0..2).try_for_each(|node| cluster.spawn(node))?;
    await_refusal(&mut client(cluster.node(2), &basic("app")))?;
    // A new node gets everything as snapshots, and has no setting about authentication.
    let new = cluster.add(|options| options)?;
    cluster.spawn(new)?;
    await_refusal(&mut client(cluster.node(new), &basic("app")))?;
    await_whoami(&mut client(cluster.node(new), &basic("root")), 200)
}

#[test]
fn authentication_is_turned_on_only_with_all_nodes() -> Result<()> {
    let mut cluster = Cluster::start(3, 3, |_, options| options.for_failover())?;
    add_user(cluster.node(0), "app")?;
    cluster.kill(2)?;
    let root = json!({"password": password("root")});
    let refused = send(&mut client(cluster.node(1), ""), "POST", "/v1/auth/enable", &root)?;
    ensure!(
        refused.status == 409 && refused.text().contains("start or remove n2"),
        "{}",
        refused.text()
    );
    cluster.start_all()?;
    for (route, body, status) in [("enable", &root, 401), ("disable", &Value::Null, 404)] {
        manage(cluster.node(1), "POST", route, body)?;
        for node in 0..3 {
            let response = cluster.node(node).client().get("/v1/kv/a")?;
            ensure!(response.status == status, "{route}: {}", response.text());
        }
    }
    Ok(())
}

#[test]
fn only_root_forms_a_cluster_that_has_a_password_file() -> Result<()> {
    let setup = Setup::new()?;
    let mut cluster = Cluster::prepare(1, 1, |_, options| {
        setup.apply(options).set("cluster.bootstrap_expect", "0")
    })?;
    cluster.spawn(0)?;
    let mut anonymous = HttpClient::new(cluster.node(0).port());
    wait_until("the node to listen", TIMEOUT, || Ok(anonymous.get("/livez").ok()))?;
    ensure!(anonymous.call("POST", "/v1/cluster/init")?.status == 401);
    wait_until("the formation", TIMEOUT, || {
        let formed = client(cluster.node(0), &basic("root")).call("POST", "/v1/cluster/init")?;
        Ok((formed.status == 200).then_some(()))
    })?;
    cluster.await_ready(0)
}

#[test]
fn a_node_without_its_password_file_forms_no_cluster_and_serves_only_with_authentication()
-> Result<()> {
    let missing = Setup::new()?.file("missing");
    let mut cluster =
        Cluster::prepare_growing(2, 1, |_, options| options.set("cluster.shards", "2"))?;
    cluster
        .node_mut(1)
        .set_options(|of| of.set("security.root_password_file", &missing.to_string_lossy()));
    cluster.spawn(1)?;
    let mut anonymous = HttpClient::new(cluster.node(1).port()).with_timeout(TIMEOUT);
    wait_until("the node to listen", TIMEOUT, || Ok(anonymous.get("/livez").ok()))?;
    let init = anonymous.call("POST", "/v1/cluster/init")?;
    ensure!(init.status == 503 && init.text().contains("create that file"), "{}", init.text());

    cluster.start_node(0)?;
    wait_until("the node to know its cluster", TIMEOUT, || {
        // The node can close a connection when it has joined.
        let Ok(answer) = anonymous.get("/v1/kv/key") else { return Ok(None) };
        ensure!(answer.status == 503, "{}", answer.text());
        Ok(answer.text().contains("never had authentication on").then_some(()))
    })?;
    manage(cluster.node(0), "POST", "enable", &json!({"password": password("root")}))?;
    await_whoami(&mut anonymous, 401)?;
    await_whoami(&mut client(cluster.node(1), &basic("root")), 200)
}
