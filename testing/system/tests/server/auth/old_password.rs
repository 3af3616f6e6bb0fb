//! An old password, with its tokens and connections, on a node and through a router.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use ringfort_testkit::command_line::finish;
use ringfort_testkit::tls::ClientTls;
use ringfort_testkit::{RedisClient, Server, ServerOptions, free_ports, wait_until};
use serde_json::{Value, json};

use super::routed::Routed;
use super::support::{
    Setup, TIMEOUT, add_user, add_user_with, await_whoami, basic, basic_with, client, manage, send,
    token, whoami,
};

/// The status of a gRPC call that gets the key `k`.
fn grpc_get(server: &Server, ca: &Path, login: &str) -> Result<String> {
    let mut curl = Command::new("curl");
    curl.args([
        "-s",
        "--noproxy",
        "*",
        "--http2",
        "-D",
        "-",
        "-o",
        "/dev/null",
        "--data-binary",
        "@-",
    ]);
    curl.args(["-H", "content-type: application/grpc", "-H", &format!("authorization: {login}")]);
    curl.arg("--cacert")
        .arg(ca)
        .arg(format!("https://127.0.0.1:{}/ringfort.v1.KV/Get", server.port()));
    let ran = finish(curl, b"\0\0\0\0\x03\x0a\x01k");
    let status = ran.text().lines().find_map(|line| line.strip_prefix("grpc-status:"));
    Ok(status.with_context(|| format!("{ran:?}"))?.trim().to_owned())
}

#[test]
fn an_old_password_works_in_every_protocol_until_its_time_ends() -> Result<()> {
    let mut routed = Routed::start(|options| options)?;
    let redis_port = free_ports(1)?[0];
    let address = format!("127.0.0.1:{redis_port}");
    routed.node.kill()?;
    routed.node.restart_with(|options| options.set("listen.redis", &address))?;
    let (node, router) = (&routed.node, routed.router()?);
    add_user_with(node, "app", &json!([{"prefix": "", "allow": ["read", "write"]}]))?;
    manage(node, "PUT", "users/app", &json!({"password": "old"}))?;
    let (old, new) = (basic_with("app", "old"), basic_with("app", "new"));
    let token_of = |login| -> Result<String> {
        let answer = client(node, login).call("POST", "/v1/auth/token")?.json();
        Ok(format!("Bearer {}", answer["token"].as_str().unwrap()))
    };
    let tls = ClientTls::new(&routed.served.ca, None)?;
    let redis = |password| -> Result<RedisClient> {
        let mut redis = RedisClient::connect(redis_port, Some(&tls))?;
        ensure!(redis.call(&format!("AUTH app {password}"))? == "+OK");
        Ok(redis)
    };
    let (earlier_token, mut open) = (token_of(&old)?, client(&router, &old));
    ensure!(open.put("k", b"v")?.status == 200);

    let change = json!({"password": "new", "keep_old_ms": 3_600_000});
    wait_until(
        "the feature level",
        TIMEOUT,
        || Ok(manage(node, "PUT", "users/app", &change).ok()),
    )?;
    let idle = || {
        Ok::<_, anyhow::Error>(
            manage(node, "GET", "users/app", &Value::Null)?["old_password"]["idle_seconds"].clone(),
        )
    };
    let mut current = [client(node, &new), client(&router, &new), client(node, &token_of(&new)?)];
    for client in &mut current {
        ensure!(client.get("/v1/kv/k")?.status == 200);
    }
    ensure!(idle()?.is_null());
    ensure!(open.get("/v1/kv/k")?.status == 200 && idle()?.is_u64());
    let metrics = client(node, &basic("root")).get("/metrics")?.text();
    ensure!(metrics.contains("ringfort_auth_old_passwords_in_use 1\n"));

    let logins = [old.clone(), earlier_token, token_of(&old)?];
    let mut ending = vec![open];
    ending.extend(logins.iter().flat_map(|login| [client(node, login), client(&router, login)]));
    for client in &mut ending {
        ensure!(client.get("/v1/kv/k")?.status == 200);
    }
    let expect_grpc = |status| {
        for (server, login) in logins.iter().flat_map(|login| [(node, login), (&*router, login)]) {
            ensure!(grpc_get(server, &routed.served.ca, login)? == status);
        }
        Ok(())
    };
    expect_grpc("0")?;
    let (mut old_redis, mut new_redis) = (redis("old")?, redis("new")?);
    ensure!(old_redis.call("SET k v")? == "+OK");

    // No change of the accounts marks the end, and callers that were found before it are remembered.
    manage(node, "PUT", "users/app", &json!({"keep_old_ms": 1000}))?;
    for client in &mut ending {
        whoami(client)?;
    }
    await_whoami(&mut client(node, &old), 401)?;
    for client in &mut ending {
        ensure!(client.get("/v1/kv/k")?.status == 401);
    }
    expect_grpc("16")?;
    ensure!(!old_redis.call("SET k v").is_ok_and(|reply| reply == "+OK") && redis("old").is_err());
    ensure!(new_redis.call("SET k v")? == "+OK");
    current.iter_mut().try_for_each(|client| await_whoami(client, 200))
}

#[test]
fn an_old_password_needs_a_finished_upgrade_and_a_change_of_its_own() -> Result<()> {
    let setup = Setup::new()?;
    let node = setup.apply(ServerOptions::new()).holding_upgrade().start()?;
    add_user(&node, "app")?;
    let put = |body| send(&mut client(&node, &basic("root")), "PUT", "/v1/auth/users/app", &body);
    ensure!(
        put(json!({"password": "new", "keep_old_ms": 1000}))?.json()["cause"] == "needs_upgrade"
    );
    for wrong in
        [json!({"keep_old_ms": 1, "roles": []}), json!({"keep_old_ms": 1, "password": null})]
    {
        ensure!(put(wrong)?.status == 400);
    }
    token(&node, "app").map(drop)
}
